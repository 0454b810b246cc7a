//! A start does not wait for a slow store: local logs are served while the store is checked.

use std::time::{Duration, Instant};

use strandline_tests::{Fault, logged};

use crate::admin::monitoring::sample;
use crate::recovery::{ON_REQUEST, request};
use crate::remote::rolled_back::{Snapshot, offload};
use crate::*;

const SLOW: Fault = Fault::SlowFirstByte(Duration::from_secs(3));

async fn owns_prefix(broker: &TestBroker) -> bool {
    let page = broker.http_get("/metrics").await;
    sample(&page, "strandline_remote_prefix_owned") == 1
}

/// With `--nocapture` the test prints the times.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_start_and_a_restart_serve_records_before_a_slow_store_is_checked() {
    expected_errors::allow_failing_store();
    let s3 = S3Server::start().await;
    s3.inject("*", "", u32::MAX, SLOW);
    let began = Instant::now();
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    assert!(!owns_prefix(&broker).await);
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let values = produce(&mut client, "t", 1000, 200).await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    println!("first start, until records are read: {:?}", began.elapsed());
    s3.heal();
    let local = offloaded(&mut client, "t").await;
    broker.stop().await;

    s3.inject("*", "", u32::MAX, SLOW);
    let began = Instant::now();
    broker.resume().await;
    assert!(!owns_prefix(&broker).await);
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "t", local).await, values[990..]);
    println!("restart, until records are read: {:?}", began.elapsed());
    s3.heal();
    let later = offload(&broker, "later").await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    assert_eq!(read_all(&mut client, "later", 0).await, later);
    broker.stop().await;
}

/// Each failure outlasts the retries of the store's client.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_start_outlasts_a_store_that_fails_after_the_probe() {
    expected_errors::allow_failing_store();
    let start = |part: &'static str| async move {
        let s3 = S3Server::start().await;
        s3.inject("GET", part, 6, Fault::SlowDown);
        let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
        let values = offload(&broker, "t").await;
        let mut requests = s3.requests();
        requests.retain(|(_, request)| request.contains(part));
        assert!(requests.len() > 6, "{requests:?}");
        assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
        broker.stop().await;
    };
    tokio::join!(start("strandline-store.json"), start("segments%2F"),);
}

/// The refusal comes after the start, so the broker runs with its old metadata.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_broker_that_serves_before_its_refusal_deletes_nothing() {
    expected_errors::allow_failing_store();
    expected_errors::allow_lost_prefix();
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    let values = offload(&broker, "t").await;
    broker.stop().await;
    let snapshot = Snapshot::of(&broker);
    broker.resume().await;
    let later = offload(&broker, "later").await;
    broker.stop().await;
    let newest = Snapshot::of(&broker);
    snapshot.restore();

    s3.inject("*", ".json", u32::MAX, Fault::Forbidden);
    broker.resume().await;
    s3.heal();
    let refusals = || logged(&["rolled back", &format!("({})", s3.endpoint())]).len();
    delete_topic(&broker.address(), "t").await;
    let before = refusals();
    eventually("the broker reports the rollback", || async {
        (refusals() > before).then_some(())
    })
    .await;
    assert!(!owns_prefix(&broker).await);
    let report = broker.http_get("/tier/orphans").await;
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["not_owned"].as_array().unwrap().len(), 1, "{report}");
    broker.stop().await;

    newest.restore();
    broker.resume().await;
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    assert_eq!(read_all(&mut client, "later", 0).await, later);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_during_an_outage_every_report_names_the_outage() {
    expected_errors::allow_failing_store();
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let values = offload(&broker, "t").await;
    broker.stop().await;
    s3.inject("*", "", u32::MAX, Fault::SlowDown);
    broker.resume().await;
    for line in [
        "GET /tier/status",
        "GET /tier/restore-points",
        "POST /tier/restore-points",
        "DELETE /tier/orphans",
    ] {
        eventually(line, || async {
            let body = request(&broker.http_address(), line, "").await.1;
            let body = body.to_string();
            assert!(!body.contains("not known"), "{line}: {body}");
            (body.contains("is unavailable") && body.contains("SlowDown")).then_some(())
        })
        .await;
    }
    s3.heal();
    eventually("the status has no error", || async {
        let status = broker.http_get("/tier/status").await;
        status.contains("\"last_error\":null").then_some(())
    })
    .await;
    assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
    broker.stop().await;
}
