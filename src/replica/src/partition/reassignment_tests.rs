//! A replica that is removed and added again while its broker is down or skips images continues no
//! old log.

use std::path::Path;

use strandline_metadata::{ConfigResource, MetadataRecord, PartitionImage};
use strandline_types::{BrokerId, LeaderEpoch};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchBuilder, BatchOrigin, RecordToWrite, ValidatedBatch};
use strandline_wire::compression::Compression;

use super::handle::Acks;
use super::table_tests::{NODE, Node, contains, create, id, state};

const OTHER: BrokerId = BrokerId(2);

/// This broker's replica is being added, at these partition, leader and assignment epochs.
fn adding(
    partition_epoch: i32,
    leader_epoch: i32,
    assignment_epoch: Option<i32>,
) -> PartitionImage {
    PartitionImage {
        replicas: vec![OTHER, NODE],
        isr: vec![OTHER],
        leader: Some(OTHER),
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch,
        adding_replicas: vec![NODE],
        assignment_epochs: assignment_epoch.map(|epoch| vec![(NODE, epoch)]),
        ..PartitionImage::default()
    }
}

fn record(state: PartitionImage) -> MetadataRecord {
    MetadataRecord::Partition {
        topic_id: id(1),
        partition: 0,
        state,
    }
}

/// A broker with one record in its replica.
async fn node_with(policy: &str, state: PartitionImage) -> Node {
    let mut node = Node::new();
    let mut records = create(1);
    records.push(record(state));
    records.push(MetadataRecord::Config {
        resource: ConfigResource::Topic("t".into()),
        key: "cleanup.policy".into(),
        value: Some(policy.into()),
    });
    node.apply(records).await;
    node.append("old").await;
    node
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Kept,
    SetAside,
    Deleted,
}

async fn fate_of_old_log(node: &Node) -> Fate {
    node.append("new").await;
    let bytes = node.bytes();
    assert!(contains(&bytes, "new"));
    match (contains(&bytes, "old"), node.names("-stray")) {
        (true, _) => Fate::Kept,
        (false, 0) => Fate::Deleted,
        (false, _) => Fate::SetAside,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_is_continued_only_within_one_assignment_of_its_replica() {
    use Fate::{Deleted, Kept, SetAside};
    let elected = PartitionImage {
        isr: vec![NODE],
        leader: Some(NODE),
        ..adding(9, 5, Some(8))
    };
    let eligible = PartitionImage {
        eligible_leader_replicas: vec![NODE],
        ..adding(9, 5, None)
    };
    let offline = PartitionImage {
        offline_replicas: vec![NODE],
        ..adding(9, 5, Some(8))
    };
    let (added, unknown) = (adding(3, 1, Some(3)), adding(3, 1, None));
    // The policy, the states before and after, and the fates in a running broker and at a start.
    let cases = [
        // Away and back.
        (
            "delete",
            state(),
            adding(9, 5, Some(8)),
            Deleted,
            Some(SetAside),
        ),
        ("delete", state(), offline, Deleted, None),
        // Cancelled and begun again.
        (
            "delete",
            added.clone(),
            adding(5, 2, Some(5)),
            Deleted,
            Some(SetAside),
        ),
        // The same reassignment under other leaders.
        ("compact", added, adding(9, 5, Some(3)), Kept, Some(Kept)),
        // The partition relies on the log.
        ("compact", state(), elected, Kept, Some(Kept)),
        ("compact", unknown.clone(), eligible, Kept, Some(Kept)),
        // Below level 3.
        (
            "compact",
            state(),
            adding(9, 5, None),
            Deleted,
            Some(SetAside),
        ),
        ("delete", state(), adding(9, 5, None), Deleted, Some(Kept)),
        (
            "compact",
            unknown.clone(),
            adding(5, 2, None),
            SetAside,
            Some(SetAside),
        ),
        ("compact", unknown.clone(), adding(4, 2, None), Kept, None),
        ("compact", unknown.clone(), adding(9, 1, None), Kept, None),
        ("delete", unknown, adding(5, 2, None), Kept, Some(Kept)),
    ];
    for (policy, before, after, running, at_start) in cases {
        let case = format!("{policy}: {before:?}, then {after:?}");
        let mut node = node_with(policy, before.clone()).await;
        node.apply(vec![record(after.clone())]).await;
        assert_eq!(fate_of_old_log(&node).await, running, "{case}");
        node.manager.shutdown().await;
        let Some(at_start) = at_start else { continue };
        let mut node = node_with(policy, before).await;
        node.kill_and_start(|_| {}).await;
        node.apply(vec![record(after)]).await;
        assert_eq!(fate_of_old_log(&node).await, at_start, "start, {case}");
        node.manager.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_an_interrupted_move_is_no_log_of_a_later_assignment() {
    let mut node = node_with("compact", state()).await;
    let home = node.home();
    let home = home.strip_prefix(node.parent.path()).unwrap().to_owned();
    // The process was killed when it had removed the log, and not yet the copy.
    let only_a_copy = |parent: &Path| {
        let future = parent.join("b").join("t-0.0-future");
        std::fs::rename(parent.join(&home), future).unwrap();
    };
    node.kill_and_start(only_a_copy).await;
    node.apply(vec![record(adding(9, 5, Some(8)))]).await;
    assert_eq!(fate_of_old_log(&node).await, Fate::Deleted);
    assert_eq!(node.names("-future"), 0);
    // The new directory has the assignment epoch.
    node.kill_and_start(|_| {}).await;
    node.apply(Vec::new()).await;
    assert!(contains(&node.bytes(), "new"));
    node.manager.shutdown().await;
}

/// The removal of another replica begins a leader epoch, and must not end the transactions of the
/// leader's producers.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_was_verified_in_the_leader_epoch_before_is_retried() {
    let mut node = node_with("delete", state()).await;
    let mut builder = BatchBuilder::new(Compression::None);
    (builder.producer_id, builder.producer_epoch) = (7, 0);
    (builder.base_sequence, builder.is_transactional) = (0, true);
    builder.push(&RecordToWrite::default());
    let (bytes, header) = builder.build_with_header();
    let partition = node.get().unwrap();
    let next_epoch = PartitionImage {
        leader_epoch: LeaderEpoch(2),
        ..state()
    };
    let attempts = [
        (
            vec![record(next_epoch)],
            Err(ErrorCode::NotLeaderOrFollower),
        ),
        (Vec::new(), Ok(1)),
    ];
    for (changes, expected) in attempts {
        let begun = partition.run(move |owned| owned.begin_verification(&header, true));
        let number = begun.await.unwrap().unwrap().unwrap();
        node.apply(changes).await;
        let batch = ValidatedBatch {
            origin: BatchOrigin::Verified(number),
            ..ValidatedBatch::new(bytes.clone(), header)
        };
        let appending = partition.append(vec![batch], Acks::Leader).await.unwrap();
        let result = appending.await.unwrap().results.remove(0);
        let result = result.map(|info| info.base_offset);
        assert_eq!(result.map_err(|error| error.code()), expected);
    }
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_outlasts_a_leader_epoch_only_if_no_other_broker_can_have_led() {
    let replicated = PartitionImage {
        replicas: vec![NODE, OTHER],
        isr: vec![NODE, OTHER],
        ..state()
    };
    let alone = |leader_epoch| PartitionImage {
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch: 1,
        ..state()
    };
    let elected = PartitionImage {
        leader: Some(OTHER),
        leader_epoch: LeaderEpoch(2),
        partition_epoch: 1,
        ..replicated.clone()
    };
    let not_leader = Err(ErrorCode::NotLeaderOrFollower);
    for (next, expected) in [
        (alone(2), Ok(1)),
        (alone(3), not_leader),
        (elected, not_leader),
    ] {
        let mut node = node_with("delete", replicated.clone()).await;
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&RecordToWrite::default());
        let (bytes, header) = builder.build_with_header();
        let partition = node.get().unwrap();
        // The follower never fetches, so the append waits.
        let appending = partition.append(vec![ValidatedBatch::new(bytes, header)], Acks::All);
        let appending = appending.await.unwrap();
        node.apply(vec![record(next.clone())]).await;
        let result = appending.await.unwrap().results.remove(0);
        let result = result.map(|info| info.base_offset);
        assert_eq!(result.map_err(|error| error.code()), expected, "{next:?}");
        assert_eq!(partition.view().log_end_offset, 2);
        node.manager.shutdown().await;
    }
}
