use std::io;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use strandline_tests::TestBroker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// Status and body of a page; `login` is the header Authorization, where it is not empty.
pub(super) async fn page(
    broker: &TestBroker,
    security: &ClientSecurity,
    login: &str,
    path: &str,
) -> io::Result<(u16, String)> {
    page_at(&broker.http_address(), security, login, path).await
}

pub(super) async fn page_at(
    address: &str,
    security: &ClientSecurity,
    login: &str,
    path: &str,
) -> io::Result<(u16, String)> {
    let stream = TcpStream::connect(address).await?;
    let mut stream = security.secure(stream, "127.0.0.1").await?;
    let login = if login.is_empty() {
        String::new()
    } else {
        format!("Authorization: {login}\r\n")
    };
    let request = format!("GET {path} HTTP/1.0\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .ok_or(io::ErrorKind::InvalidData)?;
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok());
    Ok((status.ok_or(io::ErrorKind::InvalidData)?, body.to_owned()))
}

pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_for_users_who_may_describe_the_cluster_and_health_is_for_everybody() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    let users =
        r#"a.PlainLoginModule required user_admin="admin-secret" user_alice="alice-secret";"#;
    let broker = TestBroker::start(&[
        ("strandline.http.security.protocol", "SASL_SSL"),
        ("listener.name.http.ssl.keystore.location", &key),
        ("listener.name.http.plain.sasl.jaas.config", users),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("connection.failed.authentication.delay.ms", "10"),
        AUTHORIZER,
        ("super.users", "User:ANONYMOUS;User:admin;User:carol"),
    ])
    .await;
    let tls = security(&[
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", &trusted),
    ]);
    let arguments = [
        "--bootstrap-server",
        &broker.address(),
        "--alter",
        "--entity-type",
        "users",
        "--entity-name",
        "carol",
        "--add-config",
        "SCRAM-SHA-512=[password=carol:secret]",
    ];
    let arguments = arguments.iter().map(Into::into).collect();
    strandline_tools::configs::run("kafka-configs", arguments)
        .await
        .unwrap();
    let cases = [
        (String::new(), 401),
        (basic("admin", "admin-secret"), 200),
        (basic("carol", "carol:secret"), 200),
        (basic("alice", "alice-secret"), 403),
        (basic("admin", "alice-secret"), 401),
        (basic("carol", "secret"), 401),
        (basic("nobody", "admin-secret"), 401),
        (basic("", ""), 401),
        ("Basic !".into(), 401),
        ("Bearer e30.e30.e30".into(), 401),
        ("Digest x".into(), 401),
    ];
    for (login, wanted) in cases {
        for path in ["/", "/metrics", "/tier/status", "/upgrade/status"] {
            let (status, body) = page(&broker, &tls, &login, path).await.unwrap();
            assert_eq!(status, wanted, "{login} {path}: {body}");
            assert_eq!(
                body.contains("strandline_"),
                wanted == 200 && path == "/metrics"
            );
        }
        for path in ["/livez", "/readyz"] {
            let (status, _) = page(&broker, &tls, &login, path).await.unwrap();
            assert_eq!(status, 200, "{login} {path}");
        }
    }
    let plain = ClientSecurity::default();
    assert!(page(&broker, &plain, "", "/livez").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_opens_the_pages_and_silent_clients_hold_up_nobody() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    let broker = TestBroker::start(&[
        ("strandline.http.security.protocol", "SSL"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &trusted),
        ("listener.name.http.ssl.client.auth", "requested"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        AUTHORIZER,
        ("super.users", "User:prometheus"),
    ])
    .await;
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(broker.http_address()).await.unwrap());
    }
    for (name, wanted) in [("prometheus", 200), ("alice", 403), ("", 403)] {
        let own = if name.is_empty() {
            String::new()
        } else {
            files.issue(name)
        };
        let tls = security(&[
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", &trusted),
            ("ssl.keystore.location", &own),
        ]);
        let asked = page(&broker, &tls, "", "/metrics");
        let asked = tokio::time::timeout(Duration::from_secs(5), asked).await;
        let (status, body) = asked.expect("others are answered").unwrap();
        assert_eq!(status, wanted, "{name}: {body}");
    }
}
