//! Holes that were published in Kafka or its clients, tried here; each case names its CVE. Beside these:
//!
//! | | where |
//! |---|---|
//! | CVE-2024-27309, one of two entries is removed | `rights.rs` |
//! | CVE-2025-27817, a setting from afar reads a file | `src/node/src/config/secrets.rs` |
//! | CVE-2021-38153, the time of a comparison tells a password | `tests/tidy/comparisons.rs` |
//! | CVE-2026-33557, tokens that nobody has signed | `src/security/src/token/tests.rs` |
//! | CVE-2026-10143, a server asks a client for endless rounds | `src/security/src/sasl/tests.rs` |

use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages as m;
use strandline_client::Connection;
use strandline_tests::{TestBroker, frame, produce_of};
use strandline_wire::batch::crc32c;
use strandline_wire::{ApiKey, ErrorCode, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{administer, alter_configs, client_of, start_with_users};

const PLAIN: &str =
    r#"a.PlainLoginModule required username="admin" password="a" user_admin="a" user_alice="b";"#;

async fn start() -> TestBroker {
    TestBroker::start(&[
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", PLAIN),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("connection.failed.authentication.delay.ms", "10"),
    ])
    .await
}

/// The bytes that come back until the broker closes the connection.
async fn exchange(broker: &TestBroker, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(broker.address()).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut got = Vec::new();
    let reading = stream.read_to_end(&mut got);
    let ended = tokio::time::timeout(Duration::from_secs(20), reading).await;
    let _ = ended.expect("the broker closes the connection");
    got
}

/// CVE-2026-110985: without keys, Kafka took tokens that nobody had signed.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_110985_a_broker_that_cannot_check_tokens_does_not_start() {
    let mut broker = TestBroker::prepare(&[
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
    ]);
    let refused = broker.try_resume().await.unwrap_err();
    assert!(
        refused.contains("sasl.oauthbearer.jwks.endpoint.url: missing"),
        "{refused}"
    );
}

/// CVE-2022-34917, CVE-2026-111108, CVE-2026-111115: a few bytes made a broker take memory, before any login.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2022_34917_2026_111108_2026_111115_lengths_and_counts_before_a_login_take_no_memory() {
    let broker = start().await;
    let too_long = exchange(&broker, &(524_289_i32).to_be_bytes()).await;
    assert!(too_long.is_empty(), "the frame is refused by its length");
    let request = |fields: &[u8]| {
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        // ApiVersions 3, with tagged fields in its header.
        frame.put_slice(&[0, 18, 0, 3, 0, 0, 0, 1, 0xff, 0xff]);
        frame.put_slice(fields);
        let length = frame.len() as i32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame
    };
    let most = [0xff, 0xff, 0xff, 0xff, 0x0f];
    let tags: &[&[u8]] = &[
        &most,
        &[1, 0, 0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0, 0xff, 0xff, 0xff, 0xff, 0x0f],
    ];
    let began = Instant::now();
    for fields in tags {
        let answer = exchange(&broker, &request(fields)).await;
        assert!(answer.is_empty(), "{fields:?}: {answer:?}");
    }
    assert!(began.elapsed() < Duration::from_secs(10));
}

/// CVE-2017-12610: with PLAIN or SCRAM, a user could act as another.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2017_12610_a_user_acts_as_nobody_else() {
    let broker = start().await;
    let attempts: [(&str, &[u8]); 2] =
        [("PLAIN", b"admin\0alice\0b"), ("PLAIN", b"alice\0alice\0b")];
    let mut codes = Vec::new();
    for (mechanism, message) in attempts {
        let mut connection = Connection::open(&broker.address()).await.unwrap();
        let request =
            m::SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let begun = connection.call(ApiKey::SaslHandshake, 1, &request).await;
        let begun: m::SaslHandshakeResponse = begun.unwrap();
        assert_eq!(begun.error_code, 0);
        let request = m::SaslAuthenticateRequest::default()
            .with_auth_bytes(bytes::Bytes::copy_from_slice(message));
        let answer = connection.call(ApiKey::SaslAuthenticate, 2, &request);
        let answer: m::SaslAuthenticateResponse = answer.await.unwrap();
        codes.push(answer.error_code);
    }
    assert_eq!(codes, [ErrorCode::SaslAuthenticationFailed.code(), 0]);
}

/// CVE-2024-56128: the last message of SCRAM was not bound to its exchange.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2024_56128_the_last_message_of_scram_belongs_to_its_exchange() {
    let broker = start().await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let name = StrBytes::from_static_str("SCRAM-SHA-256");
    let request = m::SaslHandshakeRequest::default().with_mechanism(name);
    let begun = connection.call(ApiKey::SaslHandshake, 1, &request).await;
    let _: m::SaslHandshakeResponse = begun.unwrap();
    let mut say = async |message: &'static [u8]| {
        let request = m::SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let answer = connection.call(ApiKey::SaslAuthenticate, 2, &request).await;
        let answer: m::SaslAuthenticateResponse = answer.unwrap();
        answer.error_code
    };
    assert_eq!(say(b"n,,n=alice,r=mine").await, 0);
    // The nonce of the client alone, without the server's part.
    let refused = say(b"c=biws,r=mine,p=AAAA").await;
    assert_eq!(refused, ErrorCode::SaslAuthenticationFailed.code());
}

/// Nisshi 696: a handshake counted as a login.
#[tokio::test(flavor = "multi_thread")]
async fn nisshi_696_a_handshake_is_no_login() {
    let broker = start().await;
    let name = StrBytes::from_static_str("PLAIN");
    let handshake = m::SaslHandshakeRequest::default().with_mechanism(name);
    let handshake = frame(ApiKey::SaslHandshake, 1, &handshake);
    let metadata = frame(ApiKey::Metadata, 1, &m::MetadataRequest::default());
    let answers = exchange(&broker, &[handshake.clone(), metadata].concat()).await;
    let alone = exchange(&broker, &[handshake.clone(), handshake].concat()).await;
    assert_eq!(answers, alone, "only the handshake is answered");
}

/// CVE-2026-10142 was in a client of Python: a server's length made it take memory. This is ours.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_10142_our_client_takes_no_memory_for_a_length_alone() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap().to_string();
    let serving = tokio::spawn(async move {
        let (mut stream, _) = server.accept().await.unwrap();
        let _ = stream.write_all(&i32::MAX.to_be_bytes()).await;
        // Open until the client has closed the connection.
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let mut connection = Connection::open(&address).await.unwrap();
    let request = m::MetadataRequest::default();
    let asked = connection.call::<m::MetadataResponse>(ApiKey::Metadata, 1, &request);
    let refused = tokio::time::timeout(Duration::from_secs(10), asked).await;
    assert!(refused.expect("the length is refused at once").is_err());
    drop(connection);
    serving.await.unwrap();
}

/// CVE-2018-17196: a batch of a transaction passed without the right to its transactional id, because the request named none.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2018_17196_a_transactional_batch_needs_a_transactional_id() {
    let broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let mut request = produce_of("t", 10);
    let records = &mut request.topic_data[0].partition_data[0].records;
    let mut batch = records.take().unwrap().to_vec();
    batch[22] |= 0x10;
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    *records = Some(batch.into());
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let answer = connection.call(ApiKey::Produce, 9, &request);
    let answer: m::ProduceResponse = answer.await.unwrap();
    let code = answer.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::TransactionalIdAuthorizationFailed.code());
}

/// CVE-2025-27817, CVE-2023-25194: settings that a client can change made a server open URLs and load classes.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2025_27817_2023_25194_no_client_sets_a_url_or_a_class_under_any_prefix() {
    let broker = start_with_users(&[]).await;
    for prefix in [
        "",
        "listener.name.sasl_plaintext.",
        "listener.name.sasl_plaintext.oauthbearer.",
    ] {
        for setting in [
            "sasl.oauthbearer.jwks.endpoint.url=https://127.0.0.1/keys",
            "sasl.oauthbearer.token.endpoint.url=file:///etc/passwd",
            "sasl.server.callback.handler.class=com.example.Handler",
            "ssl.principal.mapping.rules=RULE:.*/admin/",
        ] {
            let arguments = format!("--alter --broker 1 --add-config {prefix}{setting}");
            assert!(
                !administer(&broker, "kafka-configs", &arguments).await,
                "{arguments}"
            );
        }
        alter_configs(
            &broker,
            &format!("--broker 1 --add-config {prefix}ssl.client.auth=none"),
        )
        .await;
    }
}

/// CVE-2026-111073: a broker decompressed telemetry without a limit.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2026_111073_telemetry_is_decompressed_only_up_to_its_limit() {
    let broker = TestBroker::start(&[]).await;
    // A frame of zstd whose blocks repeat one byte: 8 GiB.
    let bomb = [
        &b"\x28\xb5\x2f\xfd\0\x58"[..],
        &b"\x02\0\x10\0".repeat(1 << 16),
        b"\x01\0\0",
    ]
    .concat();
    let connection = &mut Connection::open(&broker.address()).await.unwrap();
    crate::cluster::three_brokers::set_configs(connection, 16, "all", &[("metrics", "*")]).await;
    let pushed = crate::admin::client_telemetry::push(connection, |request| {
        (request.compression_type, request.metrics) = (4, bomb.into());
    });
    assert_eq!(
        pushed.await,
        strandline_wire::ErrorCode::TelemetryTooLarge.code()
    );
}

/// Redpanda 29674: tiering that was switched on at run time let local retention delete records that were not uploaded.
#[tokio::test(flavor = "multi_thread")]
async fn redpanda_29674_a_cold_tier_that_is_switched_on_later_loses_no_record() {
    let tier = strandline_tests::SharedTier::default();
    let broker = start_with_users(&tier.properties(&[
        // Retention has many turns before the first copy.
        ("remote.log.manager.task.interval.ms", "1000"),
        ("log.retention.check.interval.ms", "10"),
    ]))
    .await;
    let mut client = client_of(&broker, "admin").await;
    client
        .create_topic("t", 1, &crate::TIERED[1..])
        .await
        .unwrap();
    let values = crate::produce(&mut client, "t", 1000, 200).await;
    alter_configs(&broker, "--topic t --add-config remote.storage.enable=true").await;
    assert!(crate::offloaded(&mut client, "t").await > 0);
    assert_eq!(crate::read_all(&mut client, "t", 0).await, values);
}
