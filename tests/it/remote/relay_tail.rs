//! The relay on a store with a slow tail, and with a client that falls behind.

use std::time::{Duration, Instant, SystemTime};

use strandline_client::{ClientOptions, Cluster, Producer, ProducerOptions};
use strandline_tests::{Fault, PATIENCE, within};

use super::relay::{BY_RELAY, Zones};
use crate::*;

const DIRECT: &str = r#"path="direct""#;
const STORE_FALLBACKS: &str = r#"reason="store""#;
const BATCH_BYTES: u64 = 30_000;
/// A busy machine must not make an object late.
const LONG_TIMEOUT: (&str, &str) = ("strandline.relay.timeout.ms", "10000");

async fn relaying(settings: &[(&str, &str)]) -> Zones {
    let mut zones = Zones::start_with(settings, &[]).await;
    within(PATIENCE, "both followers get references", async || {
        (relayed_copies(&mut zones).await == 2).then_some(())
    })
    .await
    .unwrap();
    zones
}

/// Writes one batch. Returns the number of followers that got a reference to it.
async fn relayed_copies(zones: &mut Zones) -> u64 {
    let before = zones.metric(zones.leader, BY_RELAY).await;
    let producer = zones.send_without_waiting(1, BATCH_BYTES as usize).await;
    producer.flush().await;
    (zones.metric(zones.leader, BY_RELAY).await - before) / (BATCH_BYTES - 100)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hedge_saves_an_object_whose_put_or_get_hangs() {
    let mut zones = relaying(&[LONG_TIMEOUT]).await;
    for (method, requests) in [("PUT", 2), ("GET", 3)] {
        let before = zones.s3.count(method, "/relay/");
        zones.s3.inject(method, "/relay/", 1, Fault::Hang);
        assert_eq!(relayed_copies(&mut zones).await, 2, "{method}");
        assert!(zones.s3.count(method, "/relay/") - before >= requests);
    }
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_lost_objects_do_not_end_the_relay_but_three_close_together_do() {
    let mut zones = relaying(&[LONG_TIMEOUT]).await;
    // The store confirms each PUT, but keeps nothing.
    let lose = async |zones: &mut Zones| {
        zones.s3.inject("PUT", "/relay/", u32::MAX, Fault::SayDone);
        assert_eq!(relayed_copies(zones).await, 0);
        zones.s3.heal();
    };
    for _ in 0..3 {
        lose(&mut zones).await;
        for number in 0..12 {
            assert_eq!(relayed_copies(&mut zones).await, 2, "batch {number}");
        }
    }
    for _ in 0..3 {
        lose(&mut zones).await;
    }
    // No probe can succeed meanwhile.
    zones.s3.inject("PUT", "/relay/", u32::MAX, Fault::Hang);
    let before = zones.metric(zones.leader, STORE_FALLBACKS).await;
    assert_eq!(relayed_copies(&mut zones).await, 0);
    let fallbacks = zones.metric(zones.leader, STORE_FALLBACKS).await - before;
    assert_eq!(
        fallbacks, 1,
        "a request that waits would count for each follower"
    );
    zones.s3.heal();
    zones.write_until_more(BY_RELAY).await;
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_relay_carries_nearly_all_bytes_although_some_requests_outlast_its_timeout() {
    let mut zones = relaying(&[("strandline.relay.timeout.ms", "2000")]).await;
    for method in ["PUT", "GET"] {
        let tail = Fault::SlowFirstByte(Duration::from_millis(2500));
        zones.s3.inject_every(method, "/relay/", 25, tail);
        let usual = Fault::SlowFirstByte(Duration::from_millis(50));
        zones.s3.inject(method, "/relay/", u32::MAX, usual);
    }
    let direct_before = zones.metric(zones.leader, DIRECT).await;
    let mut copies = 0;
    for _ in 0..100 {
        copies += relayed_copies(&mut zones).await;
    }
    let direct = zones.metric(zones.leader, DIRECT).await - direct_before;
    println!("{copies} of 200 copies were relayed, and {direct} bytes were direct");
    // Without hedges, 16 copies would be late.
    assert!(copies >= 194 && direct <= 7 * BATCH_BYTES);
    zones.compare().await;
}

/// The client's rate is the same in a trial, so only its backlog can show that it is slow.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_whose_records_get_ever_older_is_replicated_directly() {
    let zones = relaying(&[LONG_TIMEOUT]).await;
    let cluster = Cluster::new(&zones.cluster.bootstrap(), ClientOptions::default());
    let producer = Producer::new(cluster, ProducerOptions::default(), |_| {});
    let first = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let began = Instant::now();
    within(PATIENCE * 2, "the fallback", async || {
        let record = RecordToWrite {
            timestamp: (first + began.elapsed() / 10).as_millis() as i64,
            // Too large to count as a client that waits for each response.
            value: Some(vec![7; 70_000].into()),
            ..RecordToWrite::default()
        };
        producer.send("t", Some(0), &record, 0).await.unwrap();
        producer.flush().await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        (zones.metric(zones.leader, "slow_client").await > 0).then_some(())
    })
    .await
    .unwrap();
}
