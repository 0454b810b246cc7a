//! Small segments share objects, which are merged, freed, restored and repaired.

use super::compaction::{COMPACT, becomes, erased, has, write};
use crate::recovery::*;
use crate::remote::manifest_pages::objects;
use crate::replica::compaction_settings::set;
use crate::server::restore::{run, serve};
use crate::*;

const PAIRS: (&str, &str) = ("strandline.remote.bundle.min.partitions", "2");
const SLOW: [(&str, &str); 4] = [
    TIERED[0],
    ("segment.ms", "1000"),
    ("local.retention.ms", "1"),
    ("retention.ms", "-1"),
];

fn bundles(broker: &TestBroker) -> Vec<std::path::PathBuf> {
    listed(broker, "segments/shared")
}

/// Gives the topics `a` and `b` one segment each, in one bundle. A segment waits only 500 ms for
/// others, so on a busy machine each may get a bundle of its own. The setup is then repeated.
async fn shared(properties: &[(&str, &str)]) -> TestBroker {
    for _ in 0..5 {
        let mut broker = Box::pin(uploaded(properties)).await;
        let found = bundles(&broker);
        assert_eq!(objects(&broker, "log").len(), 0, "{found:?}");
        if found.len() == 1 {
            return broker;
        }
        let has_one_segment = |path: &std::path::PathBuf| has(path, "APPLE") != has(path, "BANANA");
        assert!(
            found.len() == 2 && found.iter().all(has_one_segment),
            "{found:?}"
        );
        broker.stop().await;
    }
    panic!("the two segments never share a bundle");
}

/// Gives the topics `a` and `b` one segment each, whose uploads are due at the same time.
async fn uploaded(properties: &[(&str, &str)]) -> TestBroker {
    let mut broker = TestBroker::start_tiered(
        &[
            &[
                PAIRS,
                ("log.cleaner.backoff.ms", "20"),
                ("log.remote.copy.lag.ms", "86400000"),
            ],
            properties,
        ]
        .concat(),
    )
    .await;
    for (topic, value) in [("a", "k=APPLE"), ("b", "k=BANANA")] {
        filled(&broker, topic, &[TIERED[0], ("segment.ms", "1")], 0).await;
        write(&broker, topic, &[value]).await;
    }
    eventually("both segments are sealed", || async {
        (!broker
            .http_get("/tier/status")
            .await
            .contains("\"copy_lag_bytes\":0"))
        .then_some(())
    })
    .await;
    for topic in ["a", "b"] {
        set(&broker, TOPIC_RESOURCE, topic, &[("segment.ms", "3600000")]).await;
    }
    broker.stop().await;
    broker.set_property("log.remote.copy.lag.ms", "0");
    broker.resume().await;
    for topic in ["a", "b"] {
        wait_for_offset(&broker, topic, LATEST_TIERED, 0).await;
    }
    broker
}

async fn reads_remotely(broker: &TestBroker, topic: &str, line: &str) {
    set(broker, TOPIC_RESOURCE, topic, &[SLOW[2]]).await;
    wait_for_offset(broker, topic, EARLIEST_LOCAL, 1).await;
    becomes(broker, topic, &[line]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_topic_keeps_the_dead_bytes_of_another() {
    let disable = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    for change in [&[("retention.ms", "1")][..], &disable, &COMPACT, &[]] {
        let mut broker = shared(&[]).await;
        write(&broker, "a", &["k"]).await;
        if change.is_empty() {
            delete_topic(&broker.address(), "a").await;
        } else {
            set(&broker, TOPIC_RESOURCE, "a", change).await;
        }
        erased(&broker, "APPLE").await;
        reads_remotely(&broker, "b", "k=BANANA").await;
        delete_topic(&broker.address(), "b").await;
        erased(&broker, "BANANA").await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bundled_segments_are_merged_and_full_ones_stay_plain() {
    let mut broker =
        TestBroker::start_tiered(&[("strandline.remote.bundle.min.partitions", "1")]).await;
    filled(&broker, "full", &TIERED, 1000).await;
    // The timestamps of each batch roll a segment.
    let values = filled(
        &broker,
        "slow",
        &[SLOW[0], ("segment.ms", "64"), SLOW[2], SLOW[3]],
        300,
    )
    .await;
    offloaded(&mut broker.client().await, "full").await;
    wait_for_offset(&broker, "slow", EARLIEST_LOCAL, 300).await;
    eventually("the segments are merged", || async {
        let status: serde_json::Value =
            serde_json::from_str(&broker.http_get("/tier/status").await).unwrap();
        status[1]["remote_segments"]
            .as_u64()
            .filter(|count| *count < 10 && bundles(&broker).len() as u64 <= *count)
    })
    .await;
    assert_eq!(objects(&broker, "log").len(), 11);
    assert!(values_of(&broker, "slow").await == values);
    assert_eq!(offset_of(&broker, "slow", timestamp(123)).await, 123);
    assert!(
        broker
            .http_get("/tier/orphans")
            .await
            .contains("\"young\":0")
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_and_a_restore_find_bundled_segments() {
    for properties in [&[][..], &[ON_REQUEST]] {
        let mut broker = shared(properties).await;
        if !properties.is_empty() {
            take_point(&broker.http_address()).await;
            delete_topic(&broker.address(), "a").await;
            eventually("the other segment has moved", || async {
                (bundles(&broker).len() > 1).then_some(())
            })
            .await;
        }
        lose(&mut broker).await;
        run(&broker.settings(), |_| {}).await.unwrap();
        serve(&mut broker, "a").await;
        reads_remotely(&broker, "a", "k=APPLE").await;
        reads_remotely(&broker, "b", "k=BANANA").await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_replaces_the_segments_of_a_faulty_bundle() {
    // In the first log object, in its side object, and everywhere.
    for (position, faults) in [(Some(65), 1), (Some(100), 1), (None, 4)] {
        let mut broker = shared(&[]).await;
        let path = bundles(&broker).remove(0);
        let mut bytes = std::fs::read(&path).unwrap();
        match position {
            Some(position) => bytes[position] ^= 1,
            None => bytes.truncate(10),
        }
        std::fs::write(&path, bytes).unwrap();
        for expected in [faults, 0] {
            let report = post(&broker, "/tier/scrub").await;
            assert_eq!(
                report["faults"].as_array().unwrap().len(),
                expected,
                "{report}"
            );
        }
        reads_remotely(&broker, "a", "k=APPLE").await;
        reads_remotely(&broker, "b", "k=BANANA").await;
        broker.stop().await;
    }
}
