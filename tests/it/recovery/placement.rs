//! The brokers, racks and leaders of a restored cluster.

use std::collections::BTreeSet;

use strandline_tests::{Fault, SharedTier, TestCluster, numbered};

use super::*;

const PARTITIONS: i32 = 8;

async fn replicas(cluster: &TestCluster) -> Option<Vec<Vec<i32>>> {
    let mut all = Vec::new();
    for partition in 0..PARTITIONS {
        all.push(cluster.partition("t", partition).await?.replicas);
    }
    Some(all)
}

/// A cluster with dedicated controllers, whose restore point has `brokers` brokers and two replicas.
async fn lost_cluster(tier: &SharedTier, brokers: i32) -> TestCluster {
    let properties = tier.properties(&[ON_REQUEST, ("default.replication.factor", "2")]);
    let mut cluster = TestCluster::start_apart(1, &properties).await;
    for id in 2..=brokers {
        cluster.add_broker(id).await;
    }
    cluster
        .client(1)
        .await
        .create_topic("t", PARTITIONS, &[])
        .await
        .unwrap();
    numbered::send(&cluster, "t", 0..10).await;
    take_point(&cluster.http_address(1)).await;
    cluster.stop_all().await;
    TestCluster::prepare_apart(1, &properties)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_wait_for_the_brokers_of_the_restore_point_and_span_their_racks() {
    let tier = SharedTier::default();
    let mut cluster = lost_cluster(&tier, 4).await;
    let controller = cluster.controllers()[0];
    let report = run(&cluster.settings(controller), |_| {}).await.unwrap();
    assert_eq!((report.brokers, report.fewest_brokers), (4, 2));
    cluster.resume(controller).await;
    for id in 1..=4 {
        cluster.set_properties(id, &[("broker.rack", if id <= 2 { "a" } else { "b" })]);
        cluster.add_broker(id).await;
    }
    let all = eventually("the topics are placed", || replicas(&cluster)).await;
    assert!(
        all.iter().all(|ids| (ids[0] <= 2) != (ids[1] <= 2)),
        "{all:?}"
    );
    assert_eq!(BTreeSet::from_iter(all.concat()).len(), 4);
    assert_eq!(
        numbered::read(&cluster, "t").await,
        numbered::expected(0..10)
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fewer_brokers_suffice_after_a_while_and_a_later_one_gets_its_share() {
    let tier = SharedTier::default();
    let mut cluster = lost_cluster(&tier, 3).await;
    let controller = cluster.controllers()[0];
    run(&cluster.settings(controller), |_| {}).await.unwrap();
    cluster.resume(controller).await;
    for id in 1..=2 {
        cluster.add_broker(id).await;
    }
    eventually("the topics are placed", || replicas(&cluster)).await;
    cluster.add_broker(3).await;
    eventually("broker 3 has replicas", || async {
        let all = replicas(&cluster).await?;
        let is_settled = all.iter().all(|ids| ids.len() == 2);
        (is_settled && all.iter().filter(|ids| ids.contains(&3)).count() >= 4).then_some(())
    })
    .await;
    assert_eq!(
        numbered::read(&cluster, "t").await,
        numbered::expected(0..10)
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_replica_takes_over_from_a_leader_that_stops_during_its_download() {
    expected_errors::allow_failing_store();
    let s3 = S3Server::start().await;
    let mut old = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    filled(&old, "t", &[], 0).await;
    for number in 0..4 {
        let value = format!("value-{number}");
        old.client()
            .await
            .produce("t", 0, Compression::None, &[record(&value)])
            .await
            .unwrap();
        take_point(&old.http_address()).await;
    }
    old.stop().await;
    let file = old.settings().file().file;
    let store = file.iter().filter(|(key, _)| key.contains("remote."));
    let store: Vec<_> = store.map(|(key, value)| (&**key, &**value)).collect();
    let mut cluster = TestCluster::prepare(3, &store);
    run(&cluster.settings(1), |options| {
        options.replication_factor = Some(3);
    })
    .await
    .unwrap();
    let last = s3
        .keys()
        .into_iter()
        .filter(|key| key.contains("bundles/"))
        .max()
        .unwrap();
    let before = s3.count("GET", &last);
    s3.inject("GET", &last, u32::MAX, Fault::Forbidden);
    cluster.resume_together(&[1, 2, 3]).await;
    eventually("the leader has a part of the tail", || async {
        (s3.count("GET", &last) > before).then_some(())
    })
    .await;
    let first = eventually("a leader", || cluster.partition("t", 0))
        .await
        .replicas[0];
    cluster.stop(first).await;
    s3.heal();
    numbered::send(&cluster, "t", 4..10).await;
    cluster.resume(first).await;
    cluster.wait_until_in_sync("t").await;
    for id in cluster.ids().into_iter().filter(|id| *id != first) {
        cluster.stop(id).await;
        assert_eq!(
            numbered::read(&cluster, "t").await,
            numbered::expected(0..10)
        );
        cluster.resume(id).await;
        cluster.wait_until_in_sync("t").await;
    }
    cluster.stop_all().await;
}
