//! A source that compacts while its mirror is paused, and one that starts or stops compacting.

use strandline_tests::{TestCluster, allow_error};

use super::*;

const CLEANS_OFTEN: (&str, &str) = ("log.cleaner.backoff.ms", "50");
const COMPACT: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "50"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1"),
];

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

async fn write(source: &TestBroker, key: &'static str, value: Option<&'static str>) {
    let keyed = RecordToWrite {
        key: Some(key.into()),
        value: value.map(Into::into),
        timestamp: now_ms(),
        ..record("")
    };
    let mut client = source.client().await;
    client
        .produce("t", 0, Compression::None, &[keyed])
        .await
        .unwrap();
}

async fn wait_until_removed(source: &TestBroker, offset: i64) {
    eventually("compaction removes the record", || async {
        write(source, "other", Some("stays")).await;
        let records = consume(&source.address(), "t", false).await?;
        records
            .iter()
            .all(|record| record.offset != offset)
            .then_some(())
    })
    .await;
}

/// The mirror has the source's records up to `end_offset`.
async fn paused_mirror(source: &TestBroker, end_offset: i64) -> TestBroker {
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, end_offset).await;
    act(&target, "pause").await;
    target
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_pause_that_may_miss_a_tombstone_fails_the_mirror_and_verify_finds_the_key() {
    allow_error("a mirror has failed");
    let source = start_source(&[CLEANS_OFTEN]).await;
    filled(&source, "t", &COMPACT, 0).await;
    write(&source, "gone", Some("secret")).await;
    let target = paused_mirror(&source, 1).await;
    write(&source, "gone", None).await;
    wait_until_removed(&source, 1).await;
    let verified = post(&target, "/links/verify?name=old").await;
    assert_eq!(
        verified[0]["faults"],
        json!(["t-0: the last value of the key at offset 0 differs"])
    );
    act(&target, "resume").await;
    shows(
        &target.http_address(),
        "/mirrors/0/problem",
        "longer than delete.retention.ms",
    )
    .await;
    post(&target, "/links/repair?name=old&execute=true").await;
    let end = offset_of(&source, "t", LATEST).await;
    wait_for_offset(&target, "t", LATEST, end).await;
    let verified = post(&target, "/links/verify?name=old").await;
    assert!(
        verified[0]["faults"]
            .to_string()
            .contains("the last value of the key")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_is_not_missed_when_the_source_begins_to_compact_during_a_pause() {
    allow_error("a mirror has failed");
    let source = start_source(&[CLEANS_OFTEN]).await;
    filled(&source, "t", &[], 0).await;
    write(&source, "gone", Some("secret")).await;
    write(&source, "last", Some("stays")).await;
    filled(&source, "idle", &[], 0).await;
    let target = paused_mirror(&source, 2).await;
    set(&source, TOPIC_RESOURCE, "t", &COMPACT).await;
    write(&source, "gone", None).await;
    wait_until_removed(&source, 2).await;
    // The first broker pauses after a look, so the copy meets the gap before the settings follow.
    post(&target, "/links/state?name=old&action=resume&topic=idle").await;
    act(&target, "resume").await;
    shows(
        &target.http_address(),
        "/mirrors/1/problem",
        "longer than delete.retention.ms",
    )
    .await;
    assert_eq!(offset_of(&target, "t", LATEST).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_accepts_the_gaps_of_a_source_that_has_stopped_compacting() {
    let source = start_source(&[CLEANS_OFTEN]).await;
    filled(&source, "t", &[], 0).await;
    for (key, value) in [("first", "stays"), ("a", "old"), ("a", "new")] {
        write(&source, key, Some(value)).await;
    }
    let target = paused_mirror(&source, 3).await;
    set(&source, TOPIC_RESOURCE, "t", &COMPACT).await;
    wait_until_removed(&source, 1).await;
    set(
        &source,
        TOPIC_RESOURCE,
        "t",
        &[("cleanup.policy", "delete")],
    )
    .await;
    let verified = post(&target, "/links/verify?name=old").await;
    assert_eq!(verified[0]["faults"], json!([]));
    assert_eq!(verified[0]["equal_records"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_paused_mirror_counts_from_its_pause() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[], 10).await;
    let address = source.address();
    let properties = [(SERVERS, &*address), ("default.replication.factor", "1")];
    let target = TestCluster::start(1, &properties).await;
    let http = target.http_address(1);
    assert_eq!(request(&http, &format!("POST {CREATE}"), "").await.0, 200);
    let caught_up_ms = || {
        let image = target.quorum(1).image();
        let mirror = image.links().mirrors_of("old").next();
        mirror.map(|mirror| mirror.caught_up_ms)
    };
    eventually("the mirror exists", || async { caught_up_ms() }).await;
    let written_ms = now_ms();
    // The second fetch begins after that time, and the third proves that the second has ended.
    for offsets in ["11", "12", "13"] {
        write(&source, "key", Some("value")).await;
        shows(&http, "/mirrors/0/offsets", offsets).await;
    }
    let pause = "POST /links/state?name=old&action=pause";
    assert_eq!(request(&http, pause, "").await.0, 200);
    assert!(caught_up_ms() >= Some(written_ms));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_after_a_restart_says_that_the_lag_is_not_known() {
    allow_error("a mirror has failed");
    let source = start_source(&[CLEANS_OFTEN]).await;
    filled(&source, "t", &[], 0).await;
    write(&source, "first", Some("stays")).await;
    let mut target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 1).await;
    target.stop().await;
    set(&source, TOPIC_RESOURCE, "t", &COMPACT).await;
    write(&source, "other", Some("replaced")).await;
    wait_until_removed(&source, 1).await;
    target.resume().await;
    for part in [
        "has compacted records from offset 1 on",
        "unknown whether tombstones",
        "last known to have been caught up",
        "The real lag may have been shorter",
    ] {
        shows(&target.http_address(), "/mirrors/0/problem", part).await;
    }
}
