//! A partition is assigned only after its share coordinator has state for the group.
//!
//! | step | a crash after it leaves | repaired by |
//! |---|---|---|
//! | the partition is recorded as initializing | no state | the next heartbeat, which starts again |
//! | the share coordinator stores the state | state that nobody uses | the same: a second initialization changes nothing |
//! | the partition is recorded as initialized | | |
//!
//! The first step records all partitions that a topic has when the group first uses it. Any other
//! partition of the topic is newer than the group, skips that step, and starts at offset 0.
//! So does a topic whose name the group has used or subscribed to before the topic was created.

use std::collections::BTreeSet;

use strandline_types::{Now, TopicId, TopicIdPartition};

use super::group::ShareGroup;
use super::record::{NamedPartitions, NamedTopic, StatePartitions};
use crate::consumer::{Partitions, by_topic};
use crate::coordinator::GroupCoordinator;
use crate::modern::{ClusterView, Record};
use crate::outcome::{Outcome, Token};
use crate::response::Response;

/// Names of topics that never come must not fill the record.
const MAX_AWAITED: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Initialization {
    pub state_epoch: i32,
    pub partitions: Partitions,
}

/// The contents of [`StatePartitions`].
#[derive(Default)]
pub(super) struct StateSets {
    pub initializing: Partitions,
    pub initialized: Partitions,
    pub deleting: BTreeSet<TopicId>,
    /// The names of topics that were missing or deleted, oldest first.
    pub awaited: Vec<String>,
}

impl StateSets {
    fn has_topic(&self, topic_id: TopicId) -> bool {
        let first = TopicIdPartition {
            topic_id,
            partition: 0,
        };
        let mut sets = [&self.initializing, &self.initialized].into_iter();
        sets.any(|set| {
            set.range(first..)
                .next()
                .is_some_and(|next| next.topic_id == topic_id)
        })
    }

    /// Records the topics of `partitions` that are new to the group.
    pub fn begin_initializing(&mut self, partitions: &Partitions, cluster: &dyn ClusterView) {
        for partition in partitions {
            let topic_id = partition.topic_id;
            if !self.has_topic(topic_id) {
                let topic = cluster
                    .topic_name(topic_id)
                    .and_then(|name| cluster.topic(name));
                let count = topic.map_or(0, |(_, count)| count);
                self.initializing.extend(partitions_up_to(topic_id, count));
                self.initializing.insert(*partition);
            }
            self.deleting.remove(&topic_id);
        }
    }
}

impl GroupCoordinator {
    /// Ends an initialization; `done` are the partitions for which it has succeeded.
    pub fn share_state_initialized(
        &mut self,
        token: Token,
        id: &str,
        done: &Partitions,
    ) -> Outcome {
        let result = self.change(id, |group: &mut ShareGroup| {
            group.volatile.initializing_until = None;
            group.mark_initialized(done);
            Ok(Partitions::new())
        });
        let mut out = Outcome::default();
        self.settle(
            id,
            Some((token, Response::SharePartitions(result))),
            &mut out,
        );
        out
    }

    /// The partitions for which the group has state; `None` if there is no such share group.
    pub fn share_partitions(&self, id: &str) -> Option<Partitions> {
        Some(self.modern.share.get(id)?.state_sets().initialized)
    }
}

impl ShareGroup {
    /// Also returns the partitions that are newer than the group's subscription.
    pub(super) fn begin_initialization(
        &mut self,
        now: Now,
    ) -> Option<(Initialization, Partitions)> {
        let is_running = self
            .volatile
            .initializing_until
            .is_some_and(|until| now.monotonic < until);
        if self.volatile.is_initialized || is_running {
            return None;
        }
        let mut sets = self.state_sets();
        let awaited: BTreeSet<_> = sets.awaited.iter().cloned().collect();
        let missing = self
            .volatile
            .topics
            .keys()
            .filter(|name| self.cluster.topic(name).is_none());
        let missing: Vec<_> = missing
            .filter(|name| !awaited.contains(*name))
            .cloned()
            .collect();
        if !missing.is_empty() && self.cluster.stores_awaited_topics() {
            sets.awaited.extend(missing);
            self.write_state_sets(&sets);
        }
        let topics = self
            .volatile
            .topics
            .keys()
            .filter_map(|name| self.cluster.topic(name));
        let all = topics.flat_map(|(topic_id, count)| partitions_up_to(topic_id, count));
        let partitions: Partitions = all
            .filter(|each| !sets.initialized.contains(each))
            .collect();
        if partitions.is_empty() {
            self.volatile.is_initialized = true;
            return None;
        }
        sets.begin_initializing(&partitions, &*self.cluster);
        let is_new = |each: &&TopicIdPartition| {
            let name = self.cluster.topic_name(each.topic_id);
            !sets.initializing.contains(each) || name.is_some_and(|name| awaited.contains(name))
        };
        let new = partitions.iter().filter(is_new).copied().collect();
        self.write_state_sets(&sets);
        let retry_ms = self.config.initialize_retry_interval_ms.into();
        self.volatile.initializing_until = Some(now.monotonic.plus_ms(retry_ms));
        let initialization = Initialization {
            state_epoch: self.epoch(),
            partitions,
        };
        Some((initialization, new))
    }

    /// A topic that the group does not have any more has been deleted meanwhile, and stays so.
    pub(super) fn mark_initialized(&mut self, done: &Partitions) {
        let mut sets = self.state_sets();
        let is_moved = |each: &&TopicIdPartition| {
            sets.has_topic(each.topic_id) && !sets.initialized.contains(each)
        };
        let moved: Partitions = done.iter().filter(is_moved).copied().collect();
        sets.initializing.retain(|each| !moved.contains(each));
        if !moved.is_empty() {
            let mut complete: BTreeSet<_> = moved.iter().map(|each| each.topic_id).collect();
            sets.initializing.iter().for_each(|each| {
                complete.remove(&each.topic_id);
            });
            sets.awaited.retain(|name| {
                self.cluster
                    .topic(name)
                    .is_none_or(|(id, _)| !complete.contains(&id))
            });
            sets.initialized.extend(moved);
            self.write_state_sets(&sets);
            self.bump_epoch();
            // The last target could not have these partitions, so the next one need not wait.
            self.assigned_at = None;
        }
    }

    pub(super) fn state_sets(&self) -> StateSets {
        let Some(record) = &self.durable.extra else {
            return StateSets::default();
        };
        let partitions = |topics: &[NamedPartitions]| {
            let each = topics.iter().flat_map(|topic| {
                let topic_id = TopicId(topic.topic_id);
                topic
                    .partitions
                    .iter()
                    .map(move |&partition| TopicIdPartition {
                        topic_id,
                        partition,
                    })
            });
            each.collect()
        };
        let topics = record.initializing.iter().chain(&record.initialized);
        let deleted =
            topics.filter(|topic| self.cluster.topic_name(TopicId(topic.topic_id)).is_none());
        let mut seen = BTreeSet::new();
        let awaited = record
            .awaited
            .iter()
            .chain(deleted.map(|topic| &topic.name));
        StateSets {
            awaited: awaited.filter(|name| seen.insert(*name)).cloned().collect(),
            initializing: partitions(&record.initializing),
            initialized: partitions(&record.initialized),
            deleting: record
                .deleting
                .iter()
                .map(|topic| TopicId(topic.topic_id))
                .collect(),
        }
    }

    /// Leaves out deleted topics: share coordinators remove their state by themselves.
    pub(super) fn write_state_sets(&mut self, sets: &StateSets) {
        let name = |id: TopicId| self.cluster.topic_name(id).map(str::to_owned);
        let named = |partitions: &Partitions| {
            let topics = by_topic(partitions).into_iter();
            let topics = topics.filter_map(|(id, partitions)| {
                Some(NamedPartitions {
                    topic_id: id.0,
                    name: name(id)?,
                    partitions,
                })
            });
            topics.collect()
        };
        let deleting = sets.deleting.iter().filter_map(|id| {
            Some(NamedTopic {
                topic_id: id.0,
                name: name(*id)?,
            })
        });
        let kept = if self.cluster.stores_awaited_topics() {
            MAX_AWAITED
        } else {
            0
        };
        let awaited = sets
            .awaited
            .iter()
            .skip(sets.awaited.len().saturating_sub(kept));
        let record = Some(StatePartitions {
            awaited: awaited.cloned().collect(),
            initializing: named(&sets.initializing),
            initialized: named(&sets.initialized),
            deleting: deleting.collect(),
        });
        if record != self.durable.extra {
            self.write(Record::Extra(record));
        }
    }
}

pub(super) fn partitions_up_to(
    topic_id: TopicId,
    count: i32,
) -> impl Iterator<Item = TopicIdPartition> {
    (0..count).map(move |partition| TopicIdPartition {
        topic_id,
        partition,
    })
}
