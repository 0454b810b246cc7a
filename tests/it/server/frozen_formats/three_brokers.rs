//! The disks and the bucket that three brokers of release 0.1.3 left after `kill -9`, each in a rack
//! of its own. Their topic `t` is relayed, and the bucket still has objects of the relay.
//! The topic `idle` has one replica and an idle mark.

use std::fs;

use strandline_tests::{SharedTier, TestCluster, numbered};
use strandline_types::TopicIdPartition;

use super::level_3::PROPERTIES;
use super::released_broker::{ReleasedBroker, free_address};
use super::{KEPT, SIZE, pack, unpack, values};
use crate::recovery::take_point;
use crate::server::restore::run;
use crate::*;

const NODES: [i32; 3] = [1, 2, 3];
const BEFORE_POINT: usize = 200;
const AFTER_POINT: usize = 50;

fn prepare(tier: &SharedTier) -> TestCluster {
    let relay = [
        ("strandline.relay.min.bytes.per.second", "0"),
        ("strandline.relay.interval.ms", "20"),
        ("log.retention.check.interval.ms", "1000"),
    ];
    let properties = [&PROPERTIES[..], &relay].concat();
    TestCluster::prepare_in_racks(3, &tier.properties(&properties))
}

fn relay_objects(tier: &SharedTier) -> usize {
    fs::read_dir(tier.path().join("relay")).map_or(0, Iterator::count)
}

fn unpacked(tier: &SharedTier) -> TestCluster {
    let cluster = prepare(tier);
    let all = tempfile::tempdir().unwrap();
    unpack("4-three-brokers", all.path());
    for id in NODES {
        let log = all.path().join(id.to_string());
        fs::rename(log, cluster.path(id).join("log")).unwrap();
    }
    fs::rename(all.path().join("remote"), tier.path()).unwrap();
    cluster
}

fn texts(counts: &[usize]) -> Vec<String> {
    let all = counts.iter().flat_map(|count| values(*count));
    all.map(|value| String::from_utf8(value.into()).unwrap())
        .collect()
}

/// Adds records until one batch has gone through the bucket, and compares all of them.
async fn check_relay_continues(cluster: &TestCluster, tier: &SharedTier, before: Vec<String>) {
    cluster.wait_until_in_sync("t").await;
    assert!(numbered::read(cluster, "t").await == before);
    eventually("the old objects of the relay are deleted", || async {
        (relay_objects(tier) == 0).then_some(())
    })
    .await;
    let mut sent = 0;
    strandline_tests::within(
        strandline_tests::PATIENCE,
        "a batch is relayed",
        async || {
            numbered::send(cluster, "t", sent..sent + 100).await;
            sent += 100;
            (relay_objects(tier) > 0).then_some(())
        },
    )
    .await
    .unwrap();
    assert!(numbered::read(cluster, "t").await == [before, numbered::expected(0..sent)].concat());
}

async fn leader_of(brokers: &[ReleasedBroker], topic: &str) -> Client {
    eventually("a broker leads", || async {
        for broker in brokers {
            let mut client = broker.client().await;
            if client.list_offset(topic, 0, LATEST).await.is_ok() {
                return Some(client);
            }
        }
        None
    })
    .await
}

async fn restore(cluster: &mut TestCluster) {
    for id in NODES {
        cluster.replace_disk(id);
    }
    run(&cluster.settings(1), |_| {}).await.unwrap();
    cluster.resume_together(&NODES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes an archive, once for each released level"]
async fn freeze_a_cluster() {
    let tier = SharedTier::default();
    let mut cluster = prepare(&tier);
    let brokers = NODES.map(|id| {
        cluster.set_properties(id, &[("strandline.http.listener", &free_address())]);
        ReleasedBroker::start_with(&cluster.settings(id), cluster.path(id), cluster.address(id))
    });
    let relayed = [KEPT, ("strandline.relay.enable", "true")];
    eventually("the topic is created", || async {
        let mut client = brokers[0].client().await;
        client.create_topic("t", 1, &relayed).await.ok()
    })
    .await;
    let create = "--create --topic idle --replication-factor 1 --config retention.ms=-1";
    assert!(run_tool(&brokers[0].address, "kafka-topics", create).await);
    produce(&mut leader_of(&brokers, "idle").await, "idle", 10, SIZE).await;
    let mut leader = leader_of(&brokers, "t").await;
    produce(&mut leader, "t", BEFORE_POINT, SIZE).await;
    // The second restore point finds `idle` unchanged, and marks it.
    take_point(&brokers[0].http).await;
    take_point(&brokers[0].http).await;
    produce(&mut leader, "t", AFTER_POINT, SIZE).await;
    let name = format!("{}-three-brokers", brokers[0].level().await);
    drop(brokers);
    assert!(relay_objects(&tier) > 0);
    let all = tempfile::tempdir().unwrap();
    for id in NODES {
        let log = all.path().join(id.to_string());
        fs::rename(cluster.path(id).join("log"), log).unwrap();
    }
    fs::rename(tier.path(), all.path().join("remote")).unwrap();
    pack(name, all.path(), &["1", "2", "3", "remote"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_brokers_of_level_4_continue_a_relayed_topic() {
    let tier = SharedTier::default();
    let mut cluster = unpacked(&tier);
    assert!(relay_objects(&tier) > 0);
    cluster.resume_together(&NODES).await;
    check_relay_continues(&cluster, &tier, texts(&[BEFORE_POINT, AFTER_POINT])).await;
    cluster.stop_all().await;
    let segment = "log/t-0/00000000000000000000.log";
    let files = NODES.map(|id| fs::read(cluster.path(id).join(segment)).unwrap());
    assert!(files.iter().all(|file| *file == files[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_mark_of_level_4_keeps_restore_points_complete() {
    let tier = SharedTier::default();
    let mut cluster = unpacked(&tier);
    cluster.resume_together(&NODES).await;
    assert!(numbered::read(&cluster, "idle").await == texts(&[10]));
    let leader = cluster.partition("idle", 0).await.unwrap().leader;
    let image = cluster.quorum(leader).image();
    let partition = TopicIdPartition {
        topic_id: image.topic("idle").unwrap().id,
        partition: 0,
    };
    assert!(image.idle_end(partition).is_some());
    cluster.wait_until_in_sync("t").await;
    cluster.stop(leader).await;
    take_point(&cluster.http_address(cluster.any())).await;
    cluster.stop_all().await;
    restore(&mut cluster).await;
    assert!(numbered::read(&cluster, "idle").await == texts(&[10]));
    assert!(numbered::read(&cluster, "t").await == texts(&[BEFORE_POINT, AFTER_POINT]));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bucket_of_three_brokers_of_level_4_is_restored() {
    let tier = SharedTier::default();
    let mut cluster = unpacked(&tier);
    restore(&mut cluster).await;
    assert!(numbered::read(&cluster, "t").await == texts(&[BEFORE_POINT]));
    assert!(numbered::read(&cluster, "idle").await == texts(&[10]));
    cluster.stop_all().await;
}
