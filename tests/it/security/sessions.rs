//! The end of a login, and a second login on the same connection (KIP-368).

use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use strandline_tests::{PATIENCE, within};
use strandline_wire::{ApiKey, ErrorCode, text};
use tokio::sync::Mutex;

use super::*;

async fn handshake(connection: &mut Connection, mechanism: &str) -> i16 {
    let request = m::SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    let answer: m::SaslHandshakeResponse = connection
        .call(ApiKey::SaslHandshake, 1, &request)
        .await
        .unwrap();
    answer.error_code
}

async fn authenticate(
    connection: &mut Connection,
    version: i16,
    name: &str,
) -> m::SaslAuthenticateResponse {
    let request =
        m::SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{name}\0{name}").into());
    connection
        .call(ApiKey::SaslAuthenticate, version, &request)
        .await
        .unwrap()
}

async fn expect_closed(connection: Connection) {
    let connection = Mutex::new(connection);
    eventually("the broker closes the connection", || async {
        (!is_answered(&mut *connection.lock().await).await).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_survives_a_new_password_and_ends_with_its_user() {
    let users = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&users, USERS).unwrap();
    let reference = format!("${{file:{}}}", users.path().display());
    let broker = start_with_users(&[("sasl.jaas.config", &reference)]).await;
    alter_configs(
        &broker,
        "--user carol --add-config SCRAM-SHA-256=[password=one]",
    )
    .await;
    let mut carol =
        Connection::open_secured(&broker.address(), &sasl("SCRAM-SHA-256", "carol", "one"))
            .await
            .unwrap();
    alter_configs(
        &broker,
        "--user carol --add-config SCRAM-SHA-256=[password=two]",
    )
    .await;
    assert!(is_answered(&mut carol).await);
    alter_configs(&broker, "--user carol --delete-config SCRAM-SHA-256").await;
    assert!(!is_answered(&mut carol).await);
    expect_disconnect("the credential of User:carol was deleted").await;

    let (mut alice, bob) = (
        connection_of(&broker, "alice").await,
        connection_of(&broker, "bob").await,
    );
    std::fs::write(
        &users,
        USERS.replace(r#""alice" user_bob="bob""#, r#""new""#),
    )
    .unwrap();
    expect_closed(bob).await;
    assert!(is_answered(&mut alice).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_login_must_be_that_of_the_same_user() {
    let broker = start_with_users(&[(
        "listener.name.sasl_plaintext.plain.connections.max.reauth.ms",
        "600000",
    )])
    .await;
    let connection = Mutex::new(connection_of(&broker, "alice").await);
    for (name, code, lifetime_ms) in [
        ("alice", ErrorCode::None, 600_000),
        ("admin", ErrorCode::SaslAuthenticationFailed, 0),
    ] {
        eventually("another login may begin", || async {
            (handshake(&mut *connection.lock().await, "PLAIN").await == 0).then_some(())
        })
        .await;
        let mut connection = connection.lock().await;
        let answer = authenticate(&mut connection, 2, name).await;
        assert_eq!(
            (answer.error_code, answer.session_lifetime_ms),
            (code.code(), lifetime_ms)
        );
        assert_eq!(is_answered(&mut connection).await, name == "alice");
    }
    expect_disconnect("re-authentication as User:admin on a connection of User:alice").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_precedes_the_handshake_response_when_java_reauthenticates_over_tls() {
    let files = Certificates::new();
    let broker = start_with_users(&[
        ("listeners", "SASL_SSL://127.0.0.1:0"),
        ("ssl.keystore.location", &files.issue("broker")),
        ("ssl.truststore.location", &files.trusted()),
        ("connections.max.reauth.ms", "600000"),
    ])
    .await;
    let mut connection = Connection::open_secured(&broker.address(), &files.client(""))
        .await
        .unwrap();
    let java = m::ApiVersionsRequest::default()
        .with_client_software_name(text("apache-kafka-java"))
        .with_client_software_version(text("4.3.1"));
    let versions = connection.call::<m::ApiVersionsResponse>(ApiKey::ApiVersions, 3, &java);
    assert_eq!(versions.await.unwrap().error_code, 0);
    assert_eq!(handshake(&mut connection, "PLAIN").await, 0);
    assert_eq!(authenticate(&mut connection, 2, "bob").await.error_code, 0);
    let pause = within(PATIENCE, "the re-authentication", async || {
        let sent = Instant::now();
        (handshake(&mut connection, "PLAIN").await == 0).then(|| sent.elapsed())
    });
    assert!(pause.await.unwrap() >= Duration::from_millis(100));
    assert_eq!(authenticate(&mut connection, 2, "bob").await.error_code, 0);
    assert!(is_answered(&mut connection).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_version_of_the_request_gets_no_longer_session() {
    let broker = start_with_users(&[("connections.max.reauth.ms", "300")]).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    assert_eq!(handshake(&mut connection, "PLAIN").await, 0);
    assert_eq!(
        authenticate(&mut connection, 0, "alice").await.error_code,
        0
    );
    expect_closed(connection).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_logins_are_refused_slowly_and_logged_briefly() {
    let broker = start_with_users(&[("connection.failed.authentication.delay.ms", "500")]).await;
    let address = broker.address();
    let mut connection = Connection::open(&address).await.unwrap();
    assert_eq!(
        handshake(&mut connection, "GSSAPI").await,
        ErrorCode::UnsupportedSaslMechanism.code()
    );
    expect_disconnect("is not enabled (sasl.enabled.mechanisms)").await;
    assert!(!is_admitted(&address, &user(&"x".repeat(300_000))).await);
    expect_disconnect("sasl.server.max.receive.size = 524288").await;
    let began = Instant::now();
    assert!(!is_admitted(&address, &user(&"long".repeat(20_000))).await);
    assert!(began.elapsed() >= Duration::from_millis(500));
    expect_disconnect("longlong").await;
    assert!(logged(&["longlong"]).iter().all(|line| line.len() < 2000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_sends_nothing_on_an_idle_connection_whose_session_has_expired() {
    let users = r#"a.PlainLoginModule required username="idler" password="p" user_idler="p";"#;
    let properties = [
        (
            "listener.security.protocol.map",
            "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.jaas.config", users),
        ("connections.max.reauth.ms", "3000"),
        ("strandline.http.security.protocol", "PLAINTEXT"),
    ];
    let cluster = strandline_tests::TestCluster::start(2, &properties).await;
    let ask_the_other_broker = || {
        eventually("the other broker reports", || async {
            let (_, status) =
                crate::recovery::request(&cluster.http_address(1), "GET /cluster/status", "").await;
            status["brokers"][1]["local_bytes"].as_u64()
        })
    };
    ask_the_other_broker().await;
    // Only time ends a session.
    tokio::time::sleep(Duration::from_millis(3100)).await;
    ask_the_other_broker().await;
    assert_eq!(logged(&["session of User:idler has expired"]), [""; 0]);
}
