//! Leader epochs that differ from those of the remote segments cost no record unless an election was unclean.

use std::path::PathBuf;

use strandline_tests::{SharedTier, TestCluster};
use strandline_wire::batch::split_batches;

use crate::cluster::three_brokers::set_configs;
use crate::replica::compaction::{EAGER, OFTEN, read_keys, write};
use crate::*;

const EPOCHS: &str = "log/t-0/leader-epoch-checkpoint";

/// The segment files of a replica of `t`, in order.
fn segments(broker: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(broker.join("log/t-0")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut logs: Vec<_> = paths
        .filter(|p| p.extension().is_some_and(|e| e == "log"))
        .collect();
    logs.sort();
    logs
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_missed_compacted_batches_has_its_leaders_epochs() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let away = cluster.create_in_sync("t", &EAGER).await;
    write(&mut cluster.client(away).await, "t", 1).await;
    cluster.stop(away).await;
    // Two epochs, whose first batches are replaced by later ones.
    let second = cluster
        .wait_for("t", "another leads", |p| p.leader != away)
        .await
        .leader;
    write(&mut cluster.client(second).await, "t", 2).await;
    cluster.stop(second).await;
    let leader = cluster
        .wait_for("t", "the last leads", |p| p.leader != second)
        .await
        .leader;
    let expected = write(&mut cluster.client(leader).await, "t", 100).await;
    eventually("the first batches are gone", || async {
        let mut client = cluster.client(leader).await;
        let read = client.fetch_bytes("t", 0, 0, 1, std::time::Duration::ZERO);
        let read = read.await.unwrap();
        let (_, first) = split_batches(&read).next()?.unwrap();
        (first.base_offset > 150).then_some(())
    })
    .await;
    cluster.resume(away).await;
    cluster
        .wait_for("t", "it is in sync", |p| p.isr.len() == 2)
        .await;
    cluster.stop(leader).await;
    cluster
        .wait_for("t", "it leads", |p| p.leader == away)
        .await;
    assert!(read_keys(&mut cluster.client(away).await, "t").await.0 == expected);
    cluster.stop(away).await;
    let epochs = |id| std::fs::read_to_string(cluster.path(id).join(EPOCHS)).unwrap();
    let entries = |id| {
        epochs(id)
            .lines()
            .skip(2)
            .take(3)
            .collect::<Vec<_>>()
            .join(", ")
    };
    assert_eq!(entries(leader), "0 0, 1 50, 2 150");
    assert_eq!(entries(away), entries(leader));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_stale_epochs_repairs_them_from_its_remote_segments() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let mut expected = produce(&mut client, "t", 10, 200).await;
    broker.stop().await;
    let stale = std::fs::read(broker.path().join(EPOCHS)).unwrap();
    broker.resume().await;
    let mut client = broker.client().await;
    expected.extend(produce(&mut client, "t", 990, 200).await);
    offloaded(&mut client, "t").await;
    broker.stop().await;
    // An earlier release could remove segments before it wrote their epoch.
    std::fs::write(broker.path().join(EPOCHS), stale).unwrap();
    broker.resume().await;
    let mut client = broker.client().await;
    expected.extend(produce(&mut client, "t", 200, 200).await);
    eventually("new segments are remote only", || async {
        let local = broker
            .client()
            .await
            .list_offset("t", 0, EARLIEST_LOCAL)
            .await;
        (local.unwrap() > 1100).then_some(())
    })
    .await;
    assert_eq!(read_all(&mut client, "t", 0).await, expected);
    broker.stop().await;
}

/// Three replicas that have all their segments both locally and remotely; returns the leader and the values.
async fn copied_everywhere(cluster: &TestCluster) -> (i32, Vec<Bytes>) {
    let leader = cluster.create_in_sync("t", &TIERED[..2]).await;
    let values = produce(&mut cluster.client(leader).await, "t", 1000, 200).await;
    eventually("sealed segments are copied", || async {
        let mut client = cluster.client(leader).await;
        (client.list_offset("t", 0, LATEST_TIERED).await.unwrap() == 989).then_some(())
    })
    .await;
    (leader, values)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_wrong_epochs_repairs_them_and_removes_its_copied_segments() {
    let remote = SharedTier::default();
    let mut cluster = TestCluster::start_apart(3, &remote.properties(&[])).await;
    let (first, mut expected) = copied_everywhere(&cluster).await;
    cluster.stop(first).await;
    let leader = cluster
        .wait_for("t", "another leads", |p| p.leader != first)
        .await
        .leader;
    expected.extend(produce(&mut cluster.client(leader).await, "t", 1000, 200).await);
    let follower = 6 - first - leader;
    cluster.stop(follower).await;
    std::fs::write(cluster.path(follower).join(EPOCHS), "0\n2\n0 0\n1 1200\n").unwrap();
    cluster.resume(follower).await;
    set_configs(&mut cluster.connection(leader).await, 2, "t", &TIERED[2..]).await;
    eventually("the follower has only its active segment", || async {
        (segments(cluster.path(follower)).len() == 1).then_some(())
    })
    .await;
    cluster
        .wait_for("t", "it is in sync", |p| p.isr.len() == 2)
        .await;
    cluster.stop(leader).await;
    cluster
        .wait_for("t", "it leads", |p| p.leader == follower)
        .await;
    assert_eq!(
        read_all(&mut cluster.client(follower).await, "t", 0).await,
        expected
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_leader_whose_batches_contradict_the_remote_ones_resigns_and_keeps_both() {
    expected_errors::allow_corrupt_log();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED[..2]).await.unwrap();
    client.create_topic("other", 1, &[]).await.unwrap();
    let others = produce(&mut client, "other", 10, 200).await;
    let expected = produce(&mut client, "t", 1000, 200).await;
    eventually("sealed segments are copied", || async {
        let mut client = broker.client().await;
        (client.list_offset("t", 0, LATEST_TIERED).await.unwrap() == 989).then_some(())
    })
    .await;
    broker.stop().await;
    // Another history: the CRC of a batch does not cover its epoch.
    for path in segments(broker.path()) {
        let mut bytes = std::fs::read(&path).unwrap();
        let starts: Vec<_> = split_batches(&bytes).map(|b| b.unwrap().0).collect();
        for at in starts {
            bytes[at + 12..at + 16].copy_from_slice(&1i32.to_be_bytes());
        }
        std::fs::write(&path, bytes).unwrap();
    }
    std::fs::remove_file(broker.path().join(EPOCHS)).unwrap();
    let local = segments(broker.path());
    broker.resume().await;
    eventually("the replica is reported offline", || async {
        let page = broker.http_get("/metrics").await;
        let offline = "kafka_server_replicamanager_offlinereplicacount";
        (crate::admin::monitoring::sample(&page, offline) == 1).then_some(())
    })
    .await;
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "other", 0).await, others);
    broker.stop().await;
    assert_eq!(segments(broker.path()), local);

    // The operator decides for the remote segments, which are all there.
    for path in local {
        std::fs::remove_file(path).unwrap();
    }
    broker.resume().await;
    let end = eventually("the broker leads", || async {
        broker.client().await.list_offset("t", 0, LATEST).await.ok()
    });
    assert_eq!(end.await, 990);
    assert_eq!(
        read_all(&mut broker.client().await, "t", 0).await,
        expected[..990]
    );
    broker.stop().await;
}
