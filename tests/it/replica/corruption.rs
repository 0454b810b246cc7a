//! A corrupt byte in a sealed segment.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use strandline_client::Client;
use strandline_tests::{TestBroker, TestCluster, eventually};
use strandline_wire::batch::split_batches;
use strandline_wire::special_timestamp::LATEST_TIERED;

use crate::cluster::three_brokers::reassign;
use crate::recovery::{ON_REQUEST, filled, offset_of, take_point, values_of, wait_for_offset};
use crate::{TIERED, produce, read_all, run_tool, value_of};

/// Changes a byte of the batch at offset 20. Returns the file with its right bytes.
fn corrupt(node: &Path, byte: usize, bits: u8) -> (PathBuf, Vec<u8>) {
    let file = node.join(format!("log/t-0/{:020}.log", 0));
    let intact = fs::read(&file).unwrap();
    let mut bytes = intact.clone();
    bytes[split_batches(&intact).nth(2).unwrap().unwrap().0 + byte] ^= bits;
    fs::write(&file, bytes).unwrap();
    (file, intact)
}

/// Reads until the first error. No record before it may be wrong or missing. A new leader returns no
/// records until its followers have fetched.
async fn read_until_error(client: Client) {
    read_until_error_or(i64::MAX, client).await;
}

async fn read_until_error_or(end_offset: i64, mut client: Client) {
    let mut offset = 0;
    let wait = Duration::from_secs(20);
    while offset < end_offset
        && let Ok(records) = client.fetch("t", 0, offset, 100_000, wait).await
    {
        assert!(!records.is_empty(), "no error and no record at {offset}");
        for record in records {
            assert_eq!(
                (record.offset, record.value),
                (offset, Some(value_of(offset as usize, 200)))
            );
            offset += 1;
        }
    }
}

async fn wait_for_repair((file, intact): &(PathBuf, Vec<u8>)) {
    eventually("the file is repaired", || async {
        (fs::read(file).unwrap() == *intact).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_or_a_restore_point_makes_a_leader_hand_over_and_repair_the_segment() {
    crate::expected_errors::allow_corrupt_log();
    let tier = strandline_tests::SharedTier::default();
    for properties in [Vec::new(), tier.properties(&[ON_REQUEST])] {
        let mut cluster = TestCluster::start(3, &properties).await;
        if !properties.is_empty() {
            take_point(&cluster.http_address(1)).await;
        }
        let leader = cluster.create_in_sync("t", &[TIERED[1]]).await;
        let written = produce(&mut cluster.client(leader).await, "t", 500, 200).await;
        let segment = corrupt(cluster.path(leader), 100, 1);
        if properties.is_empty() {
            // A process trusts the cached bytes that it has checked.
            cluster.stop(leader).await;
            cluster.resume(leader).await;
            cluster.wait_until_in_sync("t").await;
            assert!(
                run_tool(
                    &cluster.address(leader),
                    "kafka-leader-election",
                    "--election-type preferred --topic t --partition 0"
                )
                .await
            );
            cluster
                .wait_for("t", "it leads again", |state| state.leader == leader)
                .await;
            read_until_error(cluster.client(leader).await).await;
        } else {
            take_point(&cluster.http_address(1)).await;
        }
        wait_for_repair(&segment).await;
        let after = cluster
            .wait_for("t", "another one leads", |state| {
                state.leader != leader && state.isr.len() == 3
            })
            .await;
        assert_eq!(
            read_all(&mut cluster.client(after.leader).await, "t", 0).await,
            written
        );
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_only_replica_repairs_records_offsets_and_lengths_from_the_bucket() {
    crate::expected_errors::allow_corrupt_log();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let written = filled(&broker, "t", &TIERED[..2], 500).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 449).await;
    for (byte, bits) in [
        (100, 1),
        (7, 1),
        (7, 16),
        (2, 1),
        (9, 1),
        (11, 1),
        (16, 1),
        (18, 1),
        (23, 128),
        (26, 8),
    ] {
        broker.stop().await;
        let segment = corrupt(broker.path(), byte, bits);
        broker.resume().await;
        offset_of(&broker, "t", LATEST_TIERED).await;
        read_until_error(broker.client().await).await;
        wait_for_repair(&segment).await;
        assert_eq!(values_of(&broker, "t").await, written, "byte {byte}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_without_a_copy_is_reported_and_the_other_records_stay() {
    crate::expected_errors::allow_corrupt_log();
    let mut broker = TestBroker::start(&[]).await;
    let written = filled(&broker, "t", &[TIERED[1]], 500).await;
    broker.stop().await;
    corrupt(broker.path(), 100, 1);
    broker.resume().await;
    offset_of(&broker, "t", LATEST_TIERED).await;
    read_until_error(broker.client().await).await;
    let status = broker.http_get("/cluster/status").await;
    assert!(
        status.contains("degraded") && status.contains("1 corrupt segment"),
        "{status}"
    );
    assert!(
        broker
            .http_get("/metrics")
            .await
            .contains("strandline_log_corrupt_segments 1")
    );
    assert_eq!(
        read_all(&mut broker.client().await, "t", 30).await,
        written[30..]
    );
}

/// Leaves only the first 20 records in the first segment.
fn cut(node: &Path) -> (PathBuf, Vec<u8>) {
    let (file, intact) = corrupt(node, 0, 0);
    fs::write(
        &file,
        &intact[..split_batches(&intact).nth(2).unwrap().unwrap().0],
    )
    .unwrap();
    (file, intact)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_cut_while_the_broker_runs_is_repaired() {
    crate::expected_errors::allow_corrupt_log();
    let broker = TestBroker::start_tiered(&[]).await;
    let written = filled(&broker, "t", &TIERED[..2], 500).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 449).await;
    let segment = cut(broker.path());
    read_until_error(broker.client().await).await;
    wait_for_repair(&segment).await;
    assert_eq!(values_of(&broker, "t").await, written);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_records_are_neither_skipped_nor_uploaded_while_another_replica_may_have_them() {
    crate::expected_errors::allow_corrupt_log();
    let tier = strandline_tests::SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &[TIERED[1]]).await;
    let written = produce(&mut cluster.client(leader).await, "t", 500, 200).await;
    cluster.stop(leader).await;
    cut(cluster.path(leader));
    cluster.resume(leader).await;
    cluster.wait_until_in_sync("t").await;
    let address = cluster.address(leader);
    assert!(
        run_tool(
            &address,
            "kafka-leader-election",
            "--election-type preferred --topic t --partition 0"
        )
        .await
    );
    assert!(
        run_tool(
            &address,
            "kafka-configs",
            "--alter --topic t --add-config remote.storage.enable=true,local.retention.bytes=1"
        )
        .await
    );
    // The upload finds the gap too, so the bucket may already have an intact replica's segment.
    read_until_error_or(500, cluster.client(leader).await).await;
    let after = cluster
        .wait_for("t", "another one leads", |state| {
            state.leader >= 0 && state.leader != leader
        })
        .await;
    eventually("the first segment is only in the bucket", || async {
        let offset = cluster
            .client(after.leader)
            .await
            .list_offset("t", 0, strandline_wire::special_timestamp::EARLIEST_LOCAL)
            .await;
        offset.ok().filter(|offset| *offset > 0)
    })
    .await;
    assert_eq!(
        read_all(&mut cluster.client(after.leader).await, "t", 0).await,
        written
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_pass_a_gap_that_no_copy_fills() {
    crate::expected_errors::allow_corrupt_log();
    let mut broker = TestBroker::start(&[]).await;
    filled(&broker, "t", &[TIERED[1]], 500).await;
    broker.stop().await;
    let (_, intact) = cut(broker.path());
    broker.resume().await;
    let records = eventually("the gap is accepted", || async {
        broker
            .client()
            .await
            .fetch("t", 0, 20, 1000, Duration::ZERO)
            .await
            .ok()
    })
    .await;
    assert_eq!(
        records[0].offset,
        split_batches(&intact)
            .last()
            .unwrap()
            .unwrap()
            .1
            .end_offset()
    );
}

/// Returns whether the first replica was elected.
async fn elect_preferred(cluster: &TestCluster) -> bool {
    let arguments = "--election-type preferred --topic t --partition 0";
    run_tool(&cluster.bootstrap(), "kafka-leader-election", arguments).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_segment_of_a_compacted_log_hands_over_after_every_election() {
    crate::expected_errors::allow_corrupt_log();
    let mut cluster = TestCluster::start(3, &[("log.cleaner.enable", "false")]).await;
    let leader = cluster.create_in_sync("t", &[TIERED[1]]).await;
    let written = produce(&mut cluster.client(leader).await, "t", 500, 200).await;
    let compact = "--alter --topic t --add-config cleanup.policy=compact";
    assert!(run_tool(&cluster.bootstrap(), "kafka-configs", compact).await);
    cluster.stop(leader).await;
    cut(cluster.path(leader));
    cluster.resume(leader).await;
    let mut other = leader;
    // The pause between repairs doubles, and reaches the deadline of a wait.
    for _ in 0..8 {
        let before = cluster
            .wait_for("t", "all are in sync", |state| state.isr.len() == 3)
            .await;
        assert!(elect_preferred(&cluster).await);
        let after = cluster.wait_for("t", "it has resigned", |state| {
            state.leader != leader && state.leader_epoch >= before.leader_epoch + 2
        });
        other = after.await.leader;
    }
    assert_eq!(
        read_all(&mut cluster.client(other).await, "t", 0).await,
        written
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_that_all_live_replicas_of_a_compacted_log_have_is_passed() {
    crate::expected_errors::allow_corrupt_log();
    let mut cluster = TestCluster::start_apart(3, &[("log.cleaner.enable", "false")]).await;
    let leader = cluster.create_in_sync("t", &[TIERED[1]]).await;
    let written = produce(&mut cluster.client(leader).await, "t", 500, 200).await;
    let compact = "--alter --topic t --add-config cleanup.policy=compact";
    assert!(run_tool(&cluster.bootstrap(), "kafka-configs", compact).await);
    cluster.stop(3).await;
    let mut gap_end = 0;
    for id in [1, 2] {
        cluster.stop(id).await;
        let (_, intact) = cut(cluster.path(id));
        gap_end = split_batches(&intact)
            .last()
            .unwrap()
            .unwrap()
            .1
            .end_offset();
        cluster.resume(id).await;
        cluster
            .wait_for("t", "two are in sync", |state| state.isr.len() == 2)
            .await;
    }
    let records = eventually("the gap is passed", || async {
        let leader = cluster.wait_for("t", "one leads", |_| true).await.leader;
        let mut client = cluster.client(leader).await;
        client.fetch("t", 0, 20, 1000, Duration::ZERO).await.ok()
    })
    .await;
    assert_eq!(records[0].offset, gap_end);
    assert_eq!(records[0].value.as_ref(), Some(&written[gap_end as usize]));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_segment_that_is_removed_with_its_indexes_stays_on_the_other_replicas() {
    crate::expected_errors::allow_corrupt_log();
    let mut cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.create_in_sync("t", &[TIERED[1]]).await;
    let written = produce(&mut cluster.client(leader).await, "t", 500, 200).await;
    cluster.stop(leader).await;
    let first = cluster.path(leader).join(format!("log/t-0/{:020}", 0));
    for extension in ["log", "index", "timeindex"] {
        fs::remove_file(first.with_extension(extension)).unwrap();
    }
    for _ in 0..2 {
        cluster.resume(leader).await;
        eventually("the replica is offline", || async {
            let readiness = cluster.http_get(leader, "/readyz").await;
            let image = cluster.quorum(leader).image();
            let is_offline = !image.topic("t")?.partitions[&0].offline_replicas.is_empty();
            (is_offline && readiness.contains("offline")).then_some(())
        })
        .await;
        assert!(!elect_preferred(&cluster).await);
        let other = cluster
            .wait_for("t", "another one leads", |state| state.leader != leader)
            .await
            .leader;
        assert_eq!(
            read_all(&mut cluster.client(other).await, "t", 0).await,
            written
        );
        cluster.stop(leader).await;
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_rejects_cached_bytes_makes_the_leader_repair_them() {
    crate::expected_errors::allow_corrupt_log();
    // A byte of the records, and one of the leader epoch.
    for byte in [100, 13] {
        let mut cluster = TestCluster::start(3, &[]).await;
        let leader = cluster.create_in_sync("t", &[(TIERED[1].0, "65536")]).await;
        let late = leader % 3 + 1;
        cluster.stop(late).await;
        let written = produce(&mut cluster.client(leader).await, "t", 500, 200).await;
        let segment = corrupt(cluster.path(leader), byte, 1);
        cluster.resume(late).await;
        wait_for_repair(&segment).await;
        let leader = cluster.wait_until_in_sync("t").await;
        assert_eq!(
            read_all(&mut cluster.client(leader).await, "t", 0).await,
            written
        );
        let copy = fs::read(cluster.path(late).join(format!("log/t-0/{:020}.log", 0))).unwrap();
        assert!(copy.starts_with(&segment.1[..10_000]), "byte {byte}");
        cluster.stop_all().await;
    }
}

/// The last batch of `t`, whose epoch is corrupt on broker 1. Both replicas are stopped.
struct CorruptEpoch {
    cluster: TestCluster,
    written: Vec<Bytes>,
    /// The segment of each replica.
    files: [PathBuf; 2],
    intact: Vec<u8>,
    position: usize,
}

async fn corrupt_last_epoch() -> CorruptEpoch {
    crate::expected_errors::allow_corrupt_log();
    let mut cluster = TestCluster::start(3, &[("min.insync.replicas", "2")]).await;
    cluster.create_on("t", &[1, 2]).await;
    let written = produce(&mut cluster.client(1).await, "t", 30, 200).await;
    let checkpoint = cluster.path(2).join("log/replication-offset-checkpoint");
    eventually("the follower knows that all is committed", || async {
        let text = fs::read_to_string(&checkpoint).ok()?;
        text.contains("t 0 30").then_some(())
    })
    .await;
    // Both replicas stay eligible.
    cluster.stop(2).await;
    cluster.stop(1).await;
    let files = [1, 2].map(|id| cluster.path(id).join(format!("log/t-0/{:020}.log", 0)));
    let intact = fs::read(&files[0]).unwrap();
    let position = split_batches(&intact).last().unwrap().unwrap().0;
    let mut bytes = intact.clone();
    // The epoch keeps the order of epochs.
    bytes[position + 15] ^= 64;
    fs::write(&files[0], bytes).unwrap();
    CorruptEpoch {
        cluster,
        written,
        files,
        intact,
        position,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_epoch_of_the_leaders_last_batch_truncates_nothing_and_is_repaired() {
    let CorruptEpoch {
        mut cluster,
        written,
        files: [first, second],
        intact,
        ..
    } = corrupt_last_epoch().await;
    cluster.resume(1).await;
    cluster.wait_for("t", "1 leads", |p| p.leader == 1).await;
    cluster.resume(2).await;
    cluster
        .wait_for("t", "2 is in sync", |p| p.isr.len() == 2)
        .await;
    assert_eq!(fs::read(&second).unwrap(), intact);

    // A new follower rejects the batch, which makes the leader check it.
    let mut connection = cluster.connection(1).await;
    assert_eq!(reassign(&mut connection, Some(&[1, 2, 3])).await, 0);
    wait_for_repair(&(first, intact)).await;
    let leader = cluster.wait_until_in_sync("t").await;
    let mut client = cluster.client(leader).await;
    assert_eq!(read_all(&mut client, "t", 0).await, written);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_a_corrupt_epoch_makes_truncate_does_not_lead_without_the_batch() {
    let CorruptEpoch {
        mut cluster,
        written,
        files: [first, second],
        position,
        ..
    } = corrupt_last_epoch().await;
    // The leader takes its epochs from the batches. No follower accepts the last one, so it stays missing.
    fs::remove_file(first.with_file_name("leader-epoch-checkpoint")).unwrap();
    cluster.resume(1).await;
    cluster.wait_for("t", "1 leads", |p| p.leader == 1).await;
    cluster.resume(2).await;
    eventually("the follower has truncated", || async {
        (fs::metadata(&second).unwrap().len() == position as u64).then_some(())
    })
    .await;

    cluster.stop(1).await;
    eventually("the follower has resigned", || async {
        let image = cluster.quorum(3).image();
        let offline = &image.topic("t")?.partitions[&0].offline_replicas;
        offline.iter().any(|id| id.0 == 2).then_some(())
    })
    .await;
    cluster.resume(1).await;
    cluster.wait_for("t", "1 leads", |p| p.leader == 1).await;
    let mut client = cluster.client(1).await;
    assert_eq!(read_all(&mut client, "t", 0).await, written);
    cluster.stop_all().await;
}
