//! Deleted topics whose last records no restore point has yet (ADR 77). Their replicas keep the logs. Level 4.

use std::collections::BTreeMap;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, TopicId, TopicIdPartition};

use super::POINT_TOPIC_KEY;
use crate::features::{LEVEL_4, STRANDLINE_VERSION};
use crate::{ClusterImage, PartitionImage, TopicImage};

/// The longest time for which replicas keep the log of a deleted topic.
pub const UNSAVED_LIMIT_MS: i64 = 3_600_000;

/// A topic at its deletion.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct UnsavedTopic {
    #[n(0)]
    pub id: TopicId,
    #[n(1)]
    pub name: String,
    /// Above that of the unsaved topics that had the name before.
    #[n(2)]
    pub number: u64,
    /// The newest restore point at the deletion.
    #[n(3)]
    pub after_point: u64,
    #[n(4)]
    pub configs: BTreeMap<String, String>,
    #[n(5)]
    partitions: Vec<PartitionImage>,
}

impl UnsavedTopic {
    pub fn topic(&self) -> TopicImage {
        let states = self.partitions.iter().cloned().map(Arc::new);
        TopicImage {
            id: self.id,
            name: self.name.as_str().into(),
            partitions: (0..).zip(states).collect(),
        }
    }

    /// Each partition with the replicas that have all its committed records, the leader first.
    pub fn holders(&self) -> impl Iterator<Item = (TopicIdPartition, Vec<BrokerId>)> {
        (0..).zip(&self.partitions).map(|(partition, state)| {
            let mut holders = [&state.isr[..], &state.eligible_leader_replicas].concat();
            holders.sort_by_key(|id| Some(*id) != state.leader);
            let topic_id = self.id;
            let id = TopicIdPartition {
                topic_id,
                partition,
            };
            (id, holders)
        })
    }
}

impl ClusterImage {
    pub fn unsaved_topic(&self, id: TopicId) -> Option<&UnsavedTopic> {
        self.recovery.unsaved.get(&id).map(Arc::as_ref)
    }

    pub fn unsaved_topics(&self) -> impl Iterator<Item = &UnsavedTopic> {
        self.recovery.unsaved.values().map(Arc::as_ref)
    }

    /// Whether restore points leave out the tails of a topic. Committed offsets and transactions
    /// cannot opt out, because other topics depend on them.
    pub fn is_opted_out(&self, topic: &str) -> bool {
        let value = self.topic_configs(topic).get(POINT_TOPIC_KEY);
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
            && !strandline_types::is_internal_topic(topic)
    }

    /// Called while the image still has the topic.
    pub(crate) fn before_deletion(&mut self, id: TopicId) {
        let after_point = self.recovery.state.last_id;
        let Some(topic) = self.topic_by_id(id).filter(|_| after_point > 0) else {
            return;
        };
        let is_saved = self.feature_level(STRANDLINE_VERSION) >= LEVEL_4
            && self.recovery.newest_id().is_some()
            && !self.recovery.is_read_only()
            && !self.is_opted_out(&topic.name);
        let earlier = self.unsaved_topics().filter(|one| *one.name == *topic.name);
        let unsaved = UnsavedTopic {
            id,
            name: topic.name.to_string(),
            number: earlier.map(|one| one.number + 1).max().unwrap_or(0),
            after_point,
            configs: self.topic_configs(&topic.name).clone(),
            partitions: topic.partitions.values().map(|p| (**p).clone()).collect(),
        };
        let recovery = Arc::make_mut(&mut self.recovery);
        for (partition, _) in unsaved.holders() {
            recovery.activity.remove(&partition);
        }
        if is_saved {
            recovery.unsaved.insert(id, Arc::new(unsaved));
        }
    }
}
