//! The binary reaches `gs://` and `az://`, and says what to change when a store rejects it.
//! `tests/run clouds` takes a topic through both.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

const AZURE_KEY: &str = "strandline.remote.store.access.key.id=account\n\
                         strandline.remote.store.secret.access.key=a2V5";

/// Runs `strandline check` on a system without CA certificates, in an environment that holds only
/// `variables`; returns the output of its failure.
fn failed_check(store: &str, variables: &[(&str, &str)]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.properties");
    let logs = directory.path().join("logs");
    let properties = format!(
        "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
         controller.quorum.voters=1@127.0.0.1:9093\nlog.dirs={}\n\
         remote.log.storage.system.enable=true\nstrandline.remote.store.url={store}\n",
        logs.display()
    );
    std::fs::write(&file, properties).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_strandline"))
        .arg("check")
        .arg(&file)
        .env_clear()
        .env("SSL_CERT_FILE", "/dev/null")
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{errors}");
    assert!(!errors.contains("panic"), "{errors}");
    errors
}

/// Starts a server that gives one response to every request; returns its host and port.
fn responding(status: &'static str, body: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let _ = stream.and_then(|stream| respond(&stream, status, &body));
        }
    });
    address
}

fn respond(mut stream: &TcpStream, status: &str, body: &str) -> std::io::Result<()> {
    let mut request = BufReader::new(stream);
    let (mut line, mut length) = (String::new(), 0);
    while request.read_line(&mut line)? > "\r\n".len() {
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        line.clear();
    }
    request.read_exact(&mut vec![0; length])?;
    let head = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}",
        body.len()
    );
    write!(stream, "{head}\r\n\r\n{body}")
}

/// The endpoint of a store that denies every request with this error code.
fn denying(code: &str) -> String {
    let error = format!("<Error><Code>{code}</Code></Error>");
    format!("http://{}", responding("403 Forbidden", error))
}

#[test]
fn a_denied_request_names_the_permission_of_its_cloud() {
    let endpoint = format!(
        "strandline.remote.store.endpoint={}",
        denying("AccessDenied")
    );
    let token = [("GOOGLE_BEARER_TOKEN", "token")];
    let error = failed_check(&format!("gs://bucket/prefix\n{endpoint}"), &token);
    assert!(
        error.contains("do not have storage.objects.create"),
        "{error}"
    );
    let endpoint = denying("AuthorizationPermissionMismatch");
    let store = format!("az://container\nstrandline.remote.store.endpoint={endpoint}\n{AZURE_KEY}");
    let error = failed_check(&store, &[]);
    assert!(error.contains("Storage Blob Data Contributor"), "{error}");
}

#[test]
fn https_without_ca_certificates_is_a_clear_error_in_every_cloud() {
    let endpoint = "strandline.remote.store.endpoint=https://127.0.0.1:1";
    for store in [
        format!("gs://bucket\n{endpoint}"),
        format!("az://container\n{endpoint}\n{AZURE_KEY}"),
    ] {
        let error = failed_check(&store, &[("GOOGLE_BEARER_TOKEN", "token")]);
        assert!(error.contains("no CA certificates"), "{error}");
    }
}

#[test]
fn an_http_endpoint_in_the_environment_needs_no_ca_certificates() {
    let endpoint = denying("AccessDenied");
    let credentials = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("GOOGLE_BEARER_TOKEN", "token"),
        ("AZURE_STORAGE_ACCOUNT", "account"),
        ("AZURE_STORAGE_KEY", "a2V5"),
    ];
    for (store, variable) in [
        ("s3://bucket", "AWS_ENDPOINT_URL"),
        ("s3://bucket", "AWS_ENDPOINT_URL_S3"),
        ("gs://bucket", "GOOGLE_BASE_URL"),
        ("az://container", "AZURE_STORAGE_ENDPOINT"),
    ] {
        let mut variables = credentials.to_vec();
        variables.push((variable, &endpoint));
        let error = failed_check(store, &variables);
        assert!(error.contains("AccessDenied"), "{variable}: {error}");
    }
}

#[test]
fn a_token_service_that_fails_or_sends_an_invalid_token_is_named() {
    let invalid = r#"{"access_token":"a\nb","expires_in":3600,"expires_on":"4102444800"}"#;
    let endpoint = "strandline.remote.store.endpoint=http://127.0.0.1:1/account";
    for (status, body) in [("400 Bad Request", "{}"), ("200 OK", invalid)] {
        let host = responding(status, body.to_owned());
        let url = format!("http://{host}/token");
        let variables = [
            ("GCE_METADATA_HOST", host.as_str()),
            ("GCE_METADATA_IP", &host),
            ("IDENTITY_ENDPOINT", &url),
        ];
        for (store, hint) in [
            ("gs://bucket", "GOOGLE_APPLICATION_CREDENTIALS"),
            ("az://container", "AZURE_CLIENT_ID"),
        ] {
            let error = failed_check(&format!("{store}\n{endpoint}"), &variables);
            assert!(error.contains(hint), "{error}");
            assert!(error.contains("there is no access token"), "{error}");
        }
    }
}
