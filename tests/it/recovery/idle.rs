//! An offline partition makes a restore point partial only if it may have changed.

use kafka_protocol::messages::ProduceResponse;
use strandline_tests::{SharedTier, TestCluster, numbered, produce_idempotently, produce_of};

use super::*;

/// Returns the leader of `down`, which has `records` and does not lead `t`.
async fn idle_cluster(tier: &SharedTier, records: usize) -> (TestCluster, i32) {
    let properties = tier.properties(&[ON_REQUEST, ("default.replication.factor", "1")]);
    let cluster = TestCluster::start(3, &properties).await;
    for topic in ["down", "t"] {
        cluster
            .client(1)
            .await
            .create_topic(topic, 1, &[])
            .await
            .unwrap();
        cluster
            .wait_for(topic, "the topic has a leader", |p| p.leader >= 0)
            .await;
    }
    if records > 0 {
        numbered::send(&cluster, "down", 0..records).await;
        take_point(&cluster.http_address(1)).await;
    }
    numbered::send(&cluster, "t", 0..1).await;
    take_point(&cluster.http_address(1)).await;
    let leader = cluster.partition("down", 0).await.unwrap().leader;
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_offline_partition_leaves_restore_points_complete() {
    for records in [0, 5] {
        let tier = SharedTier::default();
        let (mut cluster, leader) = idle_cluster(&tier, records).await;
        cluster.stop(leader).await;
        numbered::send(&cluster, "t", 1..3000).await;
        take_point(&cluster.http_address(cluster.any())).await;
        cluster.stop_all().await;
        for id in 1..=3 {
            cluster.replace_disk(id);
        }
        run(&cluster.settings(1), |_| {}).await.unwrap();
        cluster.resume_together(&[1, 2, 3]).await;
        assert!(numbered::read(&cluster, "t").await == numbered::expected(0..3000));
        assert_eq!(
            numbered::read(&cluster, "down").await,
            numbered::expected(0..records)
        );
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_after_a_restart_ends_the_idle_state() {
    let tier = SharedTier::default();
    let (mut cluster, leader) = idle_cluster(&tier, 5).await;
    cluster.stop(leader).await;
    cluster.resume(leader).await;
    numbered::send(&cluster, "down", 5..6).await;
    cluster.stop(leader).await;
    assert_eq!(next_point(&cluster).await["complete"], false);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_takes_no_record_that_the_quorum_cannot_know_of() {
    let tier = SharedTier::default();
    let (mut cluster, leader) = idle_cluster(&tier, 0).await;
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    for id in &others {
        cluster.stop(*id).await;
    }
    let refused = produce_idempotently(&cluster.address(leader), "down", 7, &[record("x")]).await;
    let refused = refused.unwrap_err();
    assert!(refused.is_retriable());
    let rule = "With restore points, the first write to an idle partition with one in-sync replica needs the active controller";
    assert!(refused.to_string().contains(rule), "{refused}");
    assert!(include_str!("../../../docs/RUNBOOKS.md").contains(rule));
    cluster.resume_together(&others).await;
    numbered::send(&cluster, "down", 0..1).await;
    assert_eq!(
        numbered::read(&cluster, "down").await,
        numbered::expected(0..1)
    );
    cluster.stop_all().await;
}

/// The error codes of one request with a record for each partition of `wide`.
async fn produce_to_all(cluster: &TestCluster, broker: i32, partitions: i32) -> Vec<i16> {
    let mut request = produce_of("wide", 1);
    let batches = &mut request.topic_data[0].partition_data;
    *batches = (0..partitions)
        .map(|index| batches[0].clone().with_index(index))
        .collect();
    let mut connection = cluster.connection(broker).await;
    let response: ProduceResponse = connection.call(ApiKey::Produce, 9, &request).await.unwrap();
    let responses = response.responses[0].partition_responses.iter();
    responses.map(|partition| partition.error_code).collect()
}

async fn wide_idle_cluster(tier: &SharedTier, partitions: i32) -> TestCluster {
    let (cluster, _) = idle_cluster(tier, 0).await;
    let mut client = cluster.client(1).await;
    client.create_topic("wide", partitions, &[]).await.unwrap();
    eventually("all partitions are idle", || async {
        take_point(&cluster.http_address(1)).await;
        let image = cluster.quorum(1).image();
        let topic_id = image.topic("wide")?.id;
        let is_idle = |partition| {
            let id = strandline_types::TopicIdPartition {
                topic_id,
                partition,
            };
            image.idle_end(id).is_some()
        };
        (0..partitions).all(is_idle).then_some(())
    })
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commits_for_first_writes_do_not_grow_with_the_idle_partitions() {
    for partitions in [30, 300] {
        let tier = SharedTier::default();
        let mut cluster = wide_idle_cluster(&tier, partitions).await;
        let before = cluster.quorum(1).image().applied_index;
        let codes = produce_to_all(&cluster, 1, partitions).await;
        assert_eq!(
            codes.iter().filter(|code| **code == 0).count() as i32,
            partitions / 3
        );
        let commits = cluster.quorum(1).image().applied_index - before;
        assert!((1..=30).contains(&commits), "{commits} commits");
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_controller_the_idle_partitions_of_a_request_share_one_wait() {
    let tier = SharedTier::default();
    let mut cluster = wide_idle_cluster(&tier, 300).await;
    for id in [2, 3] {
        cluster.stop(id).await;
    }
    // A wait for each partition would take 500 s.
    let producing = tokio::time::timeout(
        std::time::Duration::from_mins(1),
        produce_to_all(&cluster, 1, 300),
    );
    assert!(!producing.await.unwrap().contains(&0));
    cluster.stop_all().await;
}
