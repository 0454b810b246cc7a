//! The `AWS_…` variables and files beside the properties of an S3 store.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use rustls::pki_types::PrivatePkcs8KeyDer;
use strandline_tests::S3Server;
use tokio::runtime::Runtime;

use crate::node::{Node, eventually};

const TIERED: &str = "remote.log.storage.system.enable=true\nstrandline.remote.store.url=s3://bucket/prefix\n\
                      strandline.remote.store.create.bucket=true\nremote.log.manager.task.interval.ms=200\n\
                      strandline.remote.cache.bytes=0\nstrandline.remote.cache.memory.bytes=0\n";
const KEYS: &str =
    "strandline.remote.store.access.key.id=id\nstrandline.remote.store.secret.access.key=secret\n";

fn with_keys_at(endpoint: &str) -> String {
    format!("{TIERED}{KEYS}strandline.remote.store.endpoint={endpoint}\n")
}

/// Creates a topic and waits until the store has one of its segments.
fn upload(node: &Node, s3: &S3Server, topic: &str) {
    let segments = || s3.keys().iter().filter(|key| key.ends_with(".log")).count();
    let (before, server) = (segments(), format!("{}:9092", node.host));
    let tiered = [
        "--config",
        "remote.storage.enable=true",
        "--config",
        "segment.ms=100",
    ];
    node.run(
        &[
            &[
                "kafka-topics",
                "--bootstrap-server",
                &server,
                "--create",
                "--topic",
                topic,
            ],
            &tiered[..],
        ]
        .concat(),
    )
    .unwrap();
    eventually("an upload", || {
        let records = [
            "--num-records",
            "1",
            "--record-size",
            "10",
            "--throughput",
            "-1",
        ];
        node.run(
            &[
                &[
                    "kafka-producer-perf-test",
                    "--bootstrap-server",
                    &server,
                    "--topic",
                    topic,
                ],
                &records[..],
            ]
            .concat(),
        )
        .unwrap();
        (segments() > before).then_some(())
    });
}

#[test]
fn the_endpoint_property_wins_and_the_session_token_stays_out() {
    let runtime = Runtime::new().unwrap();
    let [of_property, of_variable] = [(); 2].map(|()| runtime.block_on(S3Server::start()));
    of_property.accept_only("id");
    let mut node = Node::new();
    node.configure(&with_keys_at(&of_property.endpoint()));
    node.set_variable("AWS_ENDPOINT_URL_S3", of_variable.endpoint());
    node.set_variable("AWS_SESSION_TOKEN", "of-other-keys");
    assert!(node.check().unwrap().contains(&of_property.endpoint()));
    node.start();
    upload(&node, &of_property, "t");
    node.stop();
    node.start();
    assert!(of_variable.keys().is_empty());
    node.stop();
}

#[test]
fn a_node_whose_data_is_at_the_variables_endpoint_stops_and_names_both() {
    let runtime = Runtime::new().unwrap();
    let [of_property, of_variable] = [(); 2].map(|()| runtime.block_on(S3Server::start()));
    let mut node = Node::new();
    node.configure(&format!("{TIERED}{KEYS}"));
    node.set_variable("AWS_ENDPOINT_URL_S3", of_variable.endpoint());
    node.start();
    upload(&node, &of_variable, "t");
    node.stop();
    // The property may well name a store that never existed.
    for property in [of_property.endpoint(), format!("http://{}:1", node.host)] {
        node.configure(&with_keys_at(&property));
        let checked = node.check();
        node.launch();
        for told in [checked.unwrap_err(), node.exit().unwrap_err()] {
            let last = told.lines().last().unwrap();
            for part in [&property, &of_variable.endpoint(), "AWS_ENDPOINT_URL_S3"] {
                assert!(last.contains(part), "{part}: {last}");
            }
        }
    }
    assert!(of_property.keys().is_empty());
    node.configure(&with_keys_at(&of_variable.endpoint()));
    node.start();
    node.stop();
}

#[test]
fn keys_in_the_shared_credentials_file_are_read_again() {
    let runtime = Runtime::new().unwrap();
    let s3 = runtime.block_on(S3Server::start());
    let mut node = Node::new();
    node.configure(TIERED);
    node.set_variable("AWS_ENDPOINT_URL", s3.endpoint());
    node.set_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI", container_role());
    fs::create_dir(node.path(".aws")).unwrap();
    for id in ["first", "second"] {
        s3.accept_only(id);
        let profile = format!("[default]\naws_access_key_id={id}\naws_secret_access_key=secret\n");
        fs::write(node.path(".aws/credentials"), profile).unwrap();
        if id == "first" {
            node.start();
        }
        upload(&node, &s3, id);
    }
    fs::write(node.path(".aws/credentials"), "").unwrap();
    node.wait_for_log("no longer hold credentials");
    upload(&node, &s3, "while-the-file-is-rewritten");
    node.stop();
}

/// The URL of a container's credential endpoint.
fn container_role() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let role = r#"{"AccessKeyId":"role","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let response = format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{role}",
        role.len()
    );
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(response.as_bytes());
        }
    });
    url
}

#[test]
fn check_fails_a_new_cluster_at_the_prefix_of_another() {
    let runtime = Runtime::new().unwrap();
    let s3 = runtime.block_on(S3Server::start());
    let (mut owner, mut other) = (Node::new(), Node::new());
    for node in [&owner, &other] {
        node.configure(&with_keys_at(&s3.endpoint()));
    }
    owner.start();
    upload(&owner, &s3, "t");
    let checked = other.check();
    other.launch();
    for told in [checked, other.exit()] {
        let told = told.unwrap_err();
        assert!(told.contains("belongs to cluster"), "{told}");
    }
    owner.stop();
}

/// An HTTPS server with a self-signed certificate that denies everything. Returns its URL and the certificate.
fn https_server() -> (String, String) {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = config
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key.into());
    let (config, listener) = (
        Arc::new(config.unwrap()),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let url = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut stream = rustls::StreamOwned::new(
                rustls::ServerConnection::new(config.clone()).unwrap(),
                socket,
            );
            if stream.read(&mut [0; 8192]).is_ok() {
                let body =
                    "<ErrorResponse><Error><Code>ReachedOverTls</Code></Error></ErrorResponse>";
                let _ = write!(
                    stream,
                    "HTTP/1.1 400 Bad\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                let _ = stream.read_to_end(&mut Vec::new());
            }
        }
    });
    (url, issued.cert.pem())
}

#[test]
fn the_ca_bundle_is_trusted_and_a_certificate_error_says_so() {
    let ((url, certificate), (_, unrelated)) = (https_server(), https_server());
    let mut node = Node::new();
    node.configure(&with_keys_at(&url));
    node.set_variable("SSL_CERT_FILE", "/dev/null");
    node.set_variable("AWS_CA_BUNDLE", "bundle.pem");
    let malformed = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    for (bundle, expected) in [
        (
            "",
            "AWS_CA_BUNDLE: bundle.pem: the file has no PEM certificate",
        ),
        (malformed, "AWS_CA_BUNDLE: bundle.pem: "),
        (&unrelated, "TLS certificate is not accepted"),
        (&format!("{unrelated}{certificate}"), "ReachedOverTls"),
    ] {
        fs::write(node.path("bundle.pem"), bundle).unwrap();
        let told = node.check().unwrap_err();
        assert!(told.lines().last().unwrap().contains(expected), "{told}");
    }

    // The credential chain trusts it too.
    node.configure(&format!("{TIERED}strandline.remote.store.endpoint={url}\n"));
    fs::write(node.path("token"), "token").unwrap();
    node.set_variable("AWS_WEB_IDENTITY_TOKEN_FILE", "token");
    node.set_variable("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/test");
    node.set_variable("AWS_REGION", "us-east-1");
    node.set_variable("AWS_ENDPOINT_URL_STS", &url);
    let told = node.check().unwrap_err();
    assert!(told.contains("ReachedOverTls"), "{told}");
}
