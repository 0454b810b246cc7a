//! An offline partition makes a restore point partial only if it may have changed.

use strandline_tests::{SharedTier, TestCluster, numbered, produce_idempotently};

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
    assert!(refused.unwrap_err().is_retriable());
    cluster.resume_together(&others).await;
    numbered::send(&cluster, "down", 0..1).await;
    assert_eq!(
        numbered::read(&cluster, "down").await,
        numbered::expected(0..1)
    );
    cluster.stop_all().await;
}
