//! Deleted topics whose last records no restore point has yet (ADR 77). Their replicas keep the logs. Level 4.
//!
//! A topic that has opted out is listed too, without holders. The next restore point then has its name,
//! so that an undelete does not take an earlier topic for the last.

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

    /// Whether restore points leave out the topic's tails, so that no replica will supply any.
    #[doc(hidden)]
    pub fn is_opted_out(&self) -> bool {
        opts_out(&self.name, &self.configs)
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

    /// Whether restore points leave out the tails of a topic. Committed offsets, transactions and
    /// the registry's schemas cannot opt out, because other topics depend on them.
    pub fn is_opted_out(&self, topic: &str) -> bool {
        opts_out(topic, self.topic_configs(topic)) && !self.is_claimed_by_registry(topic)
    }

    /// The record that follows the deletion of a topic that has opted out. The controller writes it,
    /// because release 0.1.3 derives no such entry, and all releases must build the same image.
    pub(crate) fn opted_out_deletion(&self, id: TopicId) -> Option<UnsavedTopic> {
        let mut unsaved = self.at_deletion(id)?;
        for state in &mut unsaved.partitions {
            state.isr.clear();
            state.eligible_leader_replicas.clear();
        }
        (self.saves_deleted_topics() && unsaved.is_opted_out()).then_some(unsaved)
    }

    /// Called while the image still has the topic.
    pub(crate) fn before_deletion(&mut self, id: TopicId) {
        let Some(unsaved) = self.at_deletion(id) else {
            return;
        };
        let is_saved = self.saves_deleted_topics() && !unsaved.is_opted_out();
        let recovery = Arc::make_mut(&mut self.recovery);
        for (partition, _) in unsaved.holders() {
            recovery.activity.remove(&partition);
        }
        if is_saved {
            recovery.unsaved.insert(id, Arc::new(unsaved));
        }
    }

    fn saves_deleted_topics(&self) -> bool {
        self.feature_level(STRANDLINE_VERSION) >= LEVEL_4
            && self.recovery.newest_id().is_some()
            && !self.recovery.is_read_only()
    }

    /// `None` if the cluster has never started a restore point.
    fn at_deletion(&self, id: TopicId) -> Option<UnsavedTopic> {
        let after_point = self.recovery.state.last_id;
        let topic = self.topic_by_id(id).filter(|_| after_point > 0)?;
        let earlier = self.unsaved_topics().filter(|one| *one.name == *topic.name);
        Some(UnsavedTopic {
            id,
            name: topic.name.to_string(),
            number: earlier.map(|one| one.number + 1).max().unwrap_or(0),
            after_point,
            configs: self.topic_configs(&topic.name).clone(),
            partitions: topic.partitions.values().map(|p| (**p).clone()).collect(),
        })
    }
}

fn opts_out(topic: &str, configs: &BTreeMap<String, String>) -> bool {
    let value = configs.get(POINT_TOPIC_KEY);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
        && !strandline_types::is_internal_topic(topic)
}
