use std::time::Duration;

use kafka_protocol::messages as m;
use strandline_client::{ClientError, Connection};
use strandline_tests::{TestBroker, eventually, frame};
use strandline_wire::{ApiKey, ErrorCode, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::{produce, read_all};

const PLAIN: &str = r#"a.PlainLoginModule required username="admin" password="admin-secret" user_alice="alice-secret" user_admin="admin-secret";"#;
const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

async fn start(more: &[(&str, &str)]) -> TestBroker {
    let mut all = vec![
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        (
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        ),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", PLAIN),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("connection.failed.authentication.delay.ms", "10"),
    ];
    all.extend_from_slice(more);
    TestBroker::start(&all).await
}

async fn log_in(
    broker: &TestBroker,
    mechanism: &str,
    user: &str,
    password: &str,
) -> Result<Client, ClientError> {
    let jaas = login("a.Module", user, password);
    let properties = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", mechanism),
        ("sasl.jaas.config", &jaas),
    ];
    connect(broker, &properties).await
}

/// Gives a user credentials as `kafka-configs` does.
async fn add_user(broker: &TestBroker, user: &str, password: &str) {
    let properties = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        (
            "sasl.jaas.config",
            &login("a.Module", "admin", "admin-secret"),
        ),
    ];
    let config = broker.path().join("admin.properties");
    let lines = properties.map(|(key, value)| format!("{key}={value}\n"));
    std::fs::write(&config, lines.concat()).unwrap();
    let added = format!(
        "SCRAM-SHA-256=[password={password}],SCRAM-SHA-512=[iterations=8192,password={password}]"
    );
    let arguments = [
        "--bootstrap-server",
        &broker.address(),
        "--command-config",
        &config.display().to_string(),
        "--alter",
        "--entity-type",
        "users",
        "--entity-name",
        user,
        "--add-config",
        &added,
    ];
    let arguments = arguments.iter().map(Into::into).collect();
    strandline_tools::configs::run("kafka-configs", arguments)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_logs_in_by_every_mechanism_and_nobody_else_does() {
    let broker = start(&[]).await;
    add_user(&broker, "alice", "alice-secret").await;
    for (number, mechanism) in MECHANISMS.into_iter().enumerate() {
        let mut client = log_in(&broker, mechanism, "alice", "alice-secret")
            .await
            .unwrap();
        let topic = format!("t{number}");
        client.create_topic(&topic, 1, &[]).await.unwrap();
        let values = produce(&mut client, &topic, 20, 100).await;
        assert_eq!(read_all(&mut client, &topic, 0).await, values);
        let mut reasons = Vec::new();
        for (user, password) in [("alice", "wrong"), ("nobody", "alice-secret")] {
            let refused = log_in(&broker, mechanism, user, password)
                .await
                .err()
                .unwrap();
            assert!(
                matches!(refused, ClientError::Authentication { .. }),
                "{refused:?}"
            );
            reasons.push(refused.to_string());
        }
        assert_eq!(
            reasons[0], reasons[1],
            "the reason does not tell who exists"
        );
    }
    let unknown = connect(&broker, &[]).await;
    let mut unknown = unknown.expect("the connection itself is accepted");
    unknown.create_topic("x", 1, &[]).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_answered_before_a_login_but_the_versions() {
    let broker = start(&[]).await;
    let name = StrBytes::from_static_str("SCRAM-SHA-256");
    let handshake = m::SaslHandshakeRequest::default().with_mechanism(name);
    let metadata = frame(ApiKey::Metadata, 1, &m::MetadataRequest::default());
    let versions = frame(ApiKey::ApiVersions, 0, &m::ApiVersionsRequest::default());
    let begun = frame(ApiKey::SaslHandshake, 1, &handshake);
    let cases: [(&[&[u8]], usize); 4] = [
        (&[&metadata], 0),
        (&[&versions, &metadata], 1),
        (&[&versions, &begun, &metadata], 2),
        (&[&begun, &begun], 1),
    ];
    for (number, (frames, answers)) in cases.into_iter().enumerate() {
        let mut stream = TcpStream::connect(broker.address()).await.unwrap();
        stream.write_all(&frames.concat()).await.unwrap();
        let mut got = Vec::new();
        let reading = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut got));
        let _ = reading.await.expect("the broker closes the connection");
        let mut count = 0;
        let mut rest = got.as_slice();
        while let Some((length, behind)) = rest.split_first_chunk::<4>() {
            rest = &behind[u32::from_be_bytes(*length) as usize..];
            count += 1;
        }
        assert_eq!(count, answers, "case {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_client_sends_its_messages_without_headers() {
    let broker = start(&[]).await;
    let name = StrBytes::from_static_str("PLAIN");
    let handshake = m::SaslHandshakeRequest::default().with_mechanism(name);
    let mut stream = TcpStream::connect(broker.address()).await.unwrap();
    stream
        .write_all(&frame(ApiKey::SaslHandshake, 0, &handshake))
        .await
        .unwrap();
    let length = stream.read_u32().await.unwrap();
    let mut answer = vec![0; length as usize];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer[4..6], [0, 0], "no error");
    let message = b"\0alice\0alice-secret";
    stream.write_u32(message.len() as u32).await.unwrap();
    stream.write_all(message).await.unwrap();
    assert_eq!(
        stream.read_u32().await.unwrap(),
        0,
        "an empty message ends PLAIN"
    );
    let metadata = frame(ApiKey::Metadata, 1, &m::MetadataRequest::default());
    stream.write_all(&metadata).await.unwrap();
    assert!(stream.read_u32().await.unwrap() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_ends_and_another_one_of_the_same_user_takes_its_place() {
    let broker = start(&[("connections.max.reauth.ms", "1500")]).await;
    let jaas = login("a.Module", "alice", "alice-secret");
    let security = security(&[
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &jaas),
    ]);
    let address = broker.address();
    let mut connection = Connection::open_secured(&address, &security).await.unwrap();
    let request = m::MetadataRequest::default();
    let ask = async |connection: &mut Connection| {
        let answer = connection.call::<m::MetadataResponse>(ApiKey::Metadata, 1, &request);
        answer.await.map(drop)
    };
    ask(&mut connection).await.unwrap();
    assert!(!connection.is_old());
    eventually("our client replaces the connection in time", || async {
        connection.is_old().then_some(())
    })
    .await;
    ask(&mut connection).await.expect("the login still counts");
    let connection = tokio::sync::Mutex::new(connection);
    eventually("the broker closes the connection", || async {
        ask(&mut *connection.lock().await)
            .await
            .is_err()
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_without_sasl_says_so() {
    let broker = TestBroker::start(&[]).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let request = m::SaslHandshakeRequest::default();
    let answer = connection.call(ApiKey::SaslHandshake, 1, &request);
    let answer: m::SaslHandshakeResponse = answer.await.unwrap();
    assert_eq!(answer.error_code, ErrorCode::IllegalSaslState.code());
}
