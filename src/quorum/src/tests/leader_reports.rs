//! The leader's reports to other members are true: its description of the voters, and its read
//! index.

use super::*;

#[tokio::test]
async fn a_lost_voter_is_not_described_as_alive_because_its_node_id_is_back() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    write(&cluster.running[&leader], "before").await;
    let lost = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop(lost).await;
    let stopped = Instant::now();
    // Without a listener, the successor cannot take the voter's place.
    let directory = TempDir::new().unwrap();
    let options = QuorumOptions {
        founds: false,
        listener: None,
        voters: cluster.addresses.clone(),
        ..options(directory.path(), lost)
    };
    let successor = Quorum::open(options).await.unwrap();
    write(&successor, "after").await;
    let down_ms = stopped.elapsed().as_millis() as i64;
    let description = cluster.wait_for_members(&[lost], |d| &d.observers).await;
    let voter = description
        .voters
        .iter()
        .find(|v| v.node_id == lost)
        .unwrap();
    assert!(
        voter.silent_ms.is_none_or(|ms| ms > down_ms - 100),
        "{voter:?}"
    );
    assert!(voter.log_end_offset < description.high_watermark);
}

#[tokio::test]
async fn an_image_is_confirmed_only_with_a_majority_and_then_has_every_commit() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    for count in 1..=10 {
        write(&cluster.running[&leader], &format!("k{count}")).await;
        for quorum in cluster.running.values() {
            let deadline = Instant::now() + PATIENCE;
            while !quorum.confirm_image(Instant::now()).await {
                assert!(Instant::now() < deadline, "never confirmed");
            }
            assert_eq!(configs(quorum), count);
        }
    }
    for other in (1..=3).filter(|id| *id != leader) {
        cluster.stop(other).await;
    }
    let alone = &cluster.running[&leader];
    assert!(!alone.confirm_image(Instant::now()).await);
}

#[tokio::test]
async fn a_leader_without_a_majority_is_not_reported_and_a_single_voter_is() {
    let directory = TempDir::new().unwrap();
    let single = open(directory.path()).await.unwrap();
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    write(&cluster.running[&leader], "before").await;
    for other in (1..=3).filter(|id| *id != leader) {
        cluster.stop(other).await;
    }
    let alone = &cluster.running[&leader];
    let deadline = Instant::now() + PATIENCE;
    while alone.reports_leader() {
        assert!(Instant::now() < deadline, "the leader is still reported");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!alone.is_active_controller() && alone.describe().await.is_none());
    // The single voter has heard from no other voter for longer.
    assert!(single.is_active_controller() && single.describe().await.is_some());
}
