//! The lag of the groups and share partitions that are coordinated here, for the metrics.

use strandline_coordinator::GroupCoordinator;
use strandline_coordinator::share::{ShareCoordinator, ShareSnapshot};
use strandline_metadata::ClusterImage;
use strandline_types::TopicPartition;

use strandline_api::Services;
use strandline_coordinator_runtime::groups::{end_offsets, start_offsets};

/// A group's progress in one partition.
pub struct GroupLag {
    pub group: String,
    pub partition: TopicPartition,
    /// The committed offset, or the start offset of a share group.
    pub committed: Option<i64>,
    /// Records that the group has yet to consume, in both tiers. Without a committed offset, these are all.
    pub lag: i64,
}

#[derive(Default)]
pub struct Lags {
    /// Of classic, consumer and streams groups.
    pub committed: Vec<GroupLag>,
    pub share: Vec<GroupLag>,
}

/// Leaves out partitions whose end offset cannot be learnt in time. A coordinator that has just
/// moved away has no groups.
pub async fn group_lags(broker: &Services) -> Lags {
    let mut offsets = Vec::new();
    for partition in broker.groups.running.partitions() {
        let image = broker.node.quorum.image();
        let read = move |coordinator: &GroupCoordinator| committed_offsets(coordinator, &image);
        let found = broker.groups.running.query(partition, read);
        offsets.extend(found.await.unwrap_or_default());
    }
    let mut states = Vec::new();
    let coordinators = &broker.share.states.running;
    for partition in coordinators.partitions() {
        let image = broker.node.quorum.image();
        let found = coordinators.query(partition, move |coordinator: &ShareCoordinator| {
            let named = coordinator.states().filter_map(|(key, state)| {
                let topic = image.topic_by_id(key.partition.topic_id)?.name.clone();
                let summary = ShareSnapshot {
                    batches: Vec::new(),
                    ..*state
                };
                let partition = TopicPartition::new(topic, key.partition.partition);
                Some((key.clone(), partition, summary))
            });
            named.collect::<Vec<_>>()
        });
        states.extend(found.await.unwrap_or_default());
    }
    let wanted = offsets
        .iter()
        .map(|(_, partition, _)| partition)
        .chain(states.iter().map(|(_, partition, _)| partition));
    let uncommitted = offsets.iter().filter(|(_, _, offset)| offset.is_none());
    let uncommitted = uncommitted.map(|(_, partition, _)| partition.clone());
    let Services {
        node,
        partitions,
        connections,
        ..
    } = broker;
    let (ends, starts) = tokio::join!(
        end_offsets(node, partitions, connections, wanted.cloned().collect()),
        start_offsets(node, partitions, connections, uncommitted.collect()),
    );
    offsets.sort();
    let committed = offsets
        .into_iter()
        .filter_map(|(group, partition, committed)| {
            let next = committed.or_else(|| starts.get(&partition).copied())?;
            let lag = ends.get(&partition)?.saturating_sub(next).max(0);
            Some(GroupLag {
                group,
                partition,
                committed,
                lag,
            })
        });
    states.retain(|(_, partition, _)| ends.contains_key(partition));
    let with_ends = states
        .iter()
        .filter_map(|(key, partition, state)| Some((key.partition, state, *ends.get(partition)?)));
    let lags = broker.share.lags(&with_ends.collect::<Vec<_>>()).await;
    let share = states
        .into_iter()
        .zip(lags)
        .filter_map(|((key, partition, state), lag)| {
            Some(GroupLag {
                group: key.group,
                partition,
                committed: Some(state.start_offset),
                lag: lag?,
            })
        });
    Lags {
        committed: committed.collect(),
        share: share.collect(),
    }
}

/// Includes the partitions that a group consumes and has no offset for.
fn committed_offsets(
    coordinator: &GroupCoordinator,
    image: &ClusterImage,
) -> Vec<(String, TopicPartition, Option<i64>)> {
    let modern = coordinator.list_modern().map(|(id, _, _)| id.to_owned());
    let mut all = Vec::new();
    for group in coordinator.list().map(|group| group.group).chain(modern) {
        let offsets = coordinator.offsets(&group);
        all.extend(
            offsets.map(|(partition, at)| (group.clone(), partition.clone(), Some(at.offset))),
        );
        let consumed = coordinator.consumed_topics(&group);
        for topic in consumed.iter().filter_map(|name| image.topic(name)) {
            let partitions = topic
                .partitions
                .keys()
                .map(|n| TopicPartition::new(topic.name.clone(), *n));
            let uncommitted = partitions.filter(|p| coordinator.offset(&group, p).is_none());
            all.extend(uncommitted.map(|partition| (group.clone(), partition, None)));
        }
    }
    all
}
