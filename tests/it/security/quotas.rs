//! Quotas of users, and limits of single listeners.

use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use strandline_tests::{produce_of, unlimited_fetch};
use strandline_wire::ApiKey;
use strandline_wire::ErrorCode;

use super::*;
use crate::coordinators::open_transactions::batch;
use crate::replica::log_starts::delete_records;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_is_throttled_by_the_most_specific_quota_and_named_in_the_metrics() {
    let broker = start_with_users(&[("allow.everyone.if.no.acl.found", "true")]).await;
    client_of(&broker, "admin")
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    alter_configs(
        &broker,
        "--entity-type users --entity-default --add-config producer_byte_rate=1000",
    )
    .await;
    alter_configs(
        &broker,
        "--entity-type users --entity-name bob --add-config producer_byte_rate=100000000",
    )
    .await;
    for (name, throttle_seconds) in [("alice", 90), ("bob", 0)] {
        let mut connection = connection_of(&broker, name).await;
        let answer: m::ProduceResponse = connection
            .call(ApiKey::Produce, 9, &produce_of("t", 100_000))
            .await
            .unwrap();
        assert_eq!(answer.throttle_time_ms / 1000, throttle_seconds, "{name}");
    }
    let page = broker.http_get("/metrics").await;
    let samples: Vec<_> = page
        .lines()
        .filter(|line| line.starts_with("strandline_quota_"))
        .filter_map(|line| line.split('.').next())
        .collect();
    assert_eq!(
        samples,
        [
            r#"strandline_quota_throttled_requests_total{quota="producer_byte_rate",user="alice"} 1"#,
            r#"strandline_quota_throttle_seconds_total{quota="producer_byte_rate",user="alice"} 90"#,
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_large_batches_nor_new_connections_escape_a_quota() {
    let broker = start_with_users(&[("allow.everyone.if.no.acl.found", "true")]).await;
    let mut admin = client_of(&broker, "admin").await;
    admin.create_topic("t", 1, &[]).await.unwrap();
    let quota = "--user alice --add-config producer_byte_rate=10000,consumer_byte_rate=10000";
    alter_configs(&broker, quota).await;
    for code in [ErrorCode::None, ErrorCode::RequestTimedOut] {
        let (mut connection, request) = (
            connection_of(&broker, "alice").await,
            produce_of("t", 900_000),
        );
        let answer: m::ProduceResponse =
            connection.call(ApiKey::Produce, 9, &request).await.unwrap();
        assert_eq!(
            answer.responses[0].partition_responses[0].error_code,
            code.code()
        );
        // The account held 100 kB.
        assert!(
            (60_000..81_000).contains(&answer.throttle_time_ms),
            "{answer:?}"
        );
    }
    assert_eq!(crate::read_all(&mut admin, "t", 0).await.len(), 1);
    crate::produce(&mut admin, "t", 100, 5000).await;
    let mut fetched = Vec::new();
    for _ in 0..3 {
        let (mut connection, request) = (
            connection_of(&broker, "alice").await,
            unlimited_fetch("t", 0),
        );
        let answer: m::FetchResponse = connection.call(ApiKey::Fetch, 12, &request).await.unwrap();
        assert!(answer.throttle_time_ms > 60_000);
        let records = &answer.responses[0].partitions[0].records;
        fetched.push(records.as_ref().map_or(0, bytes::Bytes::len) / 1000);
    }
    assert_eq!(fetched, [900, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_batch_overtakes_one_that_a_quota_has_rejected() {
    let broker = start_with_users(&[("allow.everyone.if.no.acl.found", "true")]).await;
    let mut admin = client_of(&broker, "admin").await;
    admin.create_topic("t", 1, &[]).await.unwrap();
    alter_configs(&broker, "--user alice --add-config producer_byte_rate=1000").await;
    let send = async |user: &str, request: m::ProduceRequest| {
        let mut connection = connection_of(&broker, user).await;
        let response: m::ProduceResponse =
            connection.call(ApiKey::Produce, 9, &request).await.unwrap();
        let result = &response.responses[0].partition_responses[0];
        (
            ErrorCode::from_code(result.error_code).unwrap(),
            result.base_offset,
        )
    };
    assert_eq!(
        send("alice", produce_of("t", 900_000)).await,
        (ErrorCode::None, 0)
    );
    // A log that starts above 0 accepts any sequence of an unknown producer.
    delete_records(&mut connection_of(&broker, "admin").await, "t", 0, 1).await;
    // Bob stands for the same producer after its throttle.
    for (user, sequence, expected) in [
        ("alice", 0, (ErrorCode::RequestTimedOut, -1)),
        ("bob", 1, (ErrorCode::RequestTimedOut, -1)),
        ("bob", 0, (ErrorCode::None, 1)),
        ("bob", 1, (ErrorCode::None, 2)),
    ] {
        let mut batch = batch(7, 0, sequence);
        batch.is_transactional = false;
        let mut request = produce_of("t", 0);
        request.topic_data[0].partition_data[0].records = Some(batch.build());
        assert_eq!(send(user, request).await, expected, "{user}, {sequence}");
    }
}

async fn start() -> TestBroker {
    start_with_users(&[
        (
            "listeners",
            "SASL_PLAINTEXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0",
        ),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ("quota.window.num", "2"),
    ])
    .await
}

async fn time_of_connections(address: &str, security: &ClientSecurity, count: usize) -> Duration {
    let began = Instant::now();
    for _ in 0..count {
        assert!(is_admitted(address, security).await);
    }
    began.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_beyond_a_creation_rate_wait_and_those_between_brokers_do_not() {
    for prefix in ["", "listener.name.plaintext."] {
        let broker = start().await;
        alter_configs(
            &broker,
            &format!("--broker 1 --add-config {prefix}max.connection.creation.rate=2"),
        )
        .await;
        let addresses = broker.addresses();
        // The first two connections are the allowance of one window.
        let limited = time_of_connections(&addresses[1], &ClientSecurity::default(), 5).await;
        assert!(
            limited >= Duration::from_millis(1400),
            "{prefix}: {limited:?}"
        );
        let spared = time_of_connections(&addresses[0], &user("admin"), 40).await;
        assert!(spared < Duration::from_secs(15), "{prefix}: {spared:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_that_has_its_connections_leaves_room_for_others() {
    let broker = start().await;
    alter_configs(
        &broker,
        "--broker 1 --add-config listener.name.plaintext.max.connections=10",
    )
    .await;
    let (address, plain) = (&broker.addresses()[1], ClientSecurity::default());
    let mut open = Vec::new();
    for _ in 0..10 {
        let mut connection = Connection::open(address).await.unwrap();
        assert!(is_answered(&mut connection).await);
        open.push(connection);
    }
    assert!(!is_admitted(address, &plain).await);
    alter_configs(
        &broker,
        "--broker 1 --delete-config listener.name.plaintext.max.connections",
    )
    .await;
    assert!(is_admitted(address, &plain).await);
}
