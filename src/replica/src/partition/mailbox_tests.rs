//! Replicas whose work on the disk does not end, beside others.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use strandline_log::PartitionLog;
use strandline_node::runtime::clock::{monotonic, now};
use strandline_replication::DiskState;
use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch};
use strandline_wire::batch::{BatchBuilder, BatchHeader, RecordToWrite, ValidatedBatch};
use strandline_wire::compression::Compression;
use tokio::sync::oneshot;

use super::leadership::{Assignment, leadership_of};
use super::mailbox::CAPACITY;
use super::message::Message;
use super::table_tests::{Node, create};
use super::updates::Update;
use super::{Acks, Partition, PeriodicCheck, ReplicaFetch};

pub(super) fn batch() -> Vec<ValidatedBatch> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&RecordToWrite::default());
    let bytes = builder.build();
    let header = BatchHeader::decode(&bytes).unwrap();
    vec![ValidatedBatch::new(bytes, header)]
}

/// The replica hangs until the result is dropped.
pub(super) fn hang(partition: &Arc<Partition>) -> oneshot::Sender<()> {
    let (release, released) = oneshot::channel();
    let task = tokio::task::unconstrained(partition.run(|_| released.blocking_recv()));
    assert!(task.now_or_never().is_none());
    release
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_mailbox_keeps_its_order_and_stops_no_task_that_serves_other_partitions() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    for round in 0..2 {
        let hung = hang(&partition);
        let mut replies = Vec::new();
        for _ in 0..CAPACITY {
            replies.push(partition.append(batch(), Acks::All).await.unwrap());
        }
        let mut last = std::pin::pin!(tokio::task::unconstrained(
            partition.append(batch(), Acks::All)
        ));
        assert!(futures::poll!(&mut last).is_pending());
        let shared_work = async {
            let check = PeriodicCheck {
                now: now(),
                max_lag_ms: 0,
                cut_off_ms: None,
                has_level_3: true,
            };
            node.manager.begin_housekeeping(check).await;
            node.manager.pause_appends().await;
            let fetch = ReplicaFetch {
                replica: BrokerId(2),
                broker_epoch: BrokerEpoch(1),
                leader_epoch: LeaderEpoch(1),
                offset: 0,
                log_start_offset: 0,
            };
            partition.note_replica_fetch(fetch, monotonic()).await;
        };
        tokio::time::timeout(Duration::from_secs(60), shared_work)
            .await
            .unwrap();
        drop(hung);
        replies.push(last.await.unwrap());
        for (offset, reply) in (round * (CAPACITY as i64 + 1)..).zip(replies) {
            let results = reply.await.unwrap().results;
            assert_eq!(results[0].as_ref().unwrap().base_offset, offset);
        }
    }
    node.manager.shutdown().await;
    assert!(partition.run(|_| ()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_writes_the_checkpoint_of_a_truncation_whose_caller_is_gone() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    for _ in 0..3 {
        partition
            .append(batch(), Acks::All)
            .await
            .unwrap()
            .await
            .unwrap();
    }
    let manager = &node.manager;
    let recovery_point = || {
        manager.log_dirs.dirs[partition.log_dir()]
            .read_recovery_points()
            .unwrap()[&partition.topic_partition]
    };
    manager.write_checkpoints();
    assert_eq!(recovery_point(), 3);
    let hung = hang(&partition);
    let truncation = manager.run_and_checkpoint(&partition, |owned| owned.log.truncate(1).unwrap());
    assert!(
        tokio::task::unconstrained(truncation)
            .now_or_never()
            .is_none()
    );
    drop(hung);
    partition
        .append(batch(), Acks::None)
        .await
        .unwrap()
        .await
        .unwrap();
    assert_eq!(recovery_point(), 1);
    manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_epoch_of_the_same_leader_keeps_the_order_of_appends() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    let image = node.manager.last.lock().clone().unwrap().0;
    let mut leadership = leadership_of(&image, image.partition(partition.id()).unwrap());
    leadership.leader_epoch.0 += 1;
    let hung = hang(&partition);
    let first = partition.append(batch(), Acks::All).await.unwrap();
    let updates = &node.manager.updates;
    updates.send(
        &partition,
        Update::of_role(Assignment::Lead(leadership, None), false),
    );
    let second = partition.append(batch(), Acks::All).await.unwrap();
    assert!(updates.wait(false).await.partitions.is_empty());
    assert!(partition.is_fenced() && !partition.is_leader());
    drop(hung);
    for (offset, reply) in [(0, first), (1, second)] {
        assert_eq!(
            reply.await.unwrap().results[0]
                .as_ref()
                .unwrap()
                .base_offset,
            offset
        );
    }
    assert!(partition.is_leader());
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_replica_is_checked_only_at_its_deadline() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    let append = async || {
        let reply = partition.append(batch(), Acks::All).await.unwrap();
        assert!(reply.await.unwrap().results[0].is_ok());
    };
    append().await;
    let shards = &node.manager.shards;
    let check_after = |ms| {
        let mut now = now();
        now.monotonic = now.monotonic.plus_ms(ms);
        PeriodicCheck {
            now,
            max_lag_ms: 30_000,
            cut_off_ms: None,
            has_level_3: true,
        }
    };
    let settle = async || {
        // This message does not wake the replica.
        let (reply, log) = oneshot::channel();
        partition.mailbox.deliver(Message::LeaderLog(reply));
        log.await.unwrap().unwrap().view
    };
    shards.begin_check(check_after(0)).await;
    settle().await;
    let changes = node.manager.changes();
    let segment_ms = partition.config().segment_ms;
    assert!(shards.take_due(&check_after(segment_ms / 2)).is_empty());
    assert_eq!(node.manager.changes(), changes);

    append().await;
    shards.begin_check(check_after(0)).await;
    assert_eq!(settle().await.segments.len(), 1);
    assert!(node.manager.changes() > changes);

    shards.begin_check(check_after(segment_ms + 1)).await;
    assert_eq!(settle().await.segments.len(), 2);
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_change_raises_the_revision() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    let before = partition.revision();
    partition.run(|_| ()).await.unwrap();
    assert_eq!(partition.revision(), before);

    let reply = partition.append(batch(), Acks::All).await.unwrap();
    assert!(reply.await.unwrap().results[0].is_ok());
    let appended = partition.revision();
    assert!(appended > before);
    let roll = partition.run(|owned| owned.change_log(PartitionLog::seal_active));
    roll.await.unwrap().unwrap();
    assert!(partition.revision() > appended);
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_switches_to_a_hung_directory_counts_as_hung() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    let target = 1 - partition.log_dir();
    let mut states = vec![DiskState::Healthy; 2];
    states[target] = DiskState::Hung;
    node.manager.log_dirs.health.disks.set(states);
    let mut waiting = Box::pin(partition.unless_hung(std::future::pending::<()>()));
    assert_eq!((&mut waiting).now_or_never(), None);
    partition.while_switching_to(target, || {
        assert!(partition.is_on_hung_disk());
        assert_eq!(waiting.now_or_never(), Some(None));
    });
    assert!(!partition.is_on_hung_disk());
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_that_opens_a_file_leaves_the_thread_of_its_sender() {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    // The directories take turns, and each has one append thread, which the neighbour occupies.
    node.apply(super::late_job_tests::topic(2, "u")).await;
    node.apply(super::late_job_tests::topic(3, "v")).await;
    let neighbour = node.manager.get("v", 0).unwrap();
    assert_eq!(neighbour.log_dir(), partition.log_dir());
    let (release, released) = oneshot::channel::<()>();
    let (begin, began) = oneshot::channel();
    let task = move |_: &mut super::OwnedPartition| {
        begin.send(()).unwrap();
        released.blocking_recv().unwrap_err();
    };
    neighbour
        .mailbox
        .enqueue(Message::RunInMemory(Box::new(task)));
    began.await.unwrap();

    let reply = partition.append(batch(), Acks::All).await.unwrap();
    assert_eq!(partition.view().log_end_offset, 0);
    drop(release);
    assert!(reply.await.unwrap().results[0].is_ok());
    node.manager.shutdown().await;
}
