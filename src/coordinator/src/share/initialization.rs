//! A partition is assigned only after its share coordinator has state for the group.
//!
//! | step | a crash after it leaves | repaired by |
//! |---|---|---|
//! | the partition is recorded as initializing | no state | the next heartbeat, which starts again |
//! | the share coordinator stores the state | state that nobody uses | the same: a second initialization changes nothing |
//! | the partition is recorded as initialized | | |

use std::collections::BTreeSet;

use strandline_types::{Now, TopicId, TopicIdPartition};

use super::group::ShareGroup;
use super::record::{NamedPartitions, NamedTopic, StatePartitions};
use crate::consumer::{Partitions, by_topic};
use crate::coordinator::GroupCoordinator;
use crate::modern::Record;
use crate::outcome::{Outcome, Token};
use crate::response::Response;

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
}

impl StateSets {
    pub fn begin_initializing(&mut self, partitions: &Partitions) {
        self.initializing
            .extend(partitions.difference(&self.initialized));
        partitions.iter().for_each(|partition| {
            self.deleting.remove(&partition.topic_id);
        });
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
    pub(super) fn begin_initialization(&mut self, now: Now) -> Option<Initialization> {
        let is_running = self
            .volatile
            .initializing_until
            .is_some_and(|until| now.monotonic < until);
        if self.volatile.is_initialized || is_running {
            return None;
        }
        let mut sets = self.state_sets();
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
        sets.begin_initializing(&partitions);
        self.write_state_sets(&sets);
        let retry_ms = self.config.initialize_retry_interval_ms.into();
        self.volatile.initializing_until = Some(now.monotonic.plus_ms(retry_ms));
        Some(Initialization {
            state_epoch: self.epoch(),
            partitions,
        })
    }

    /// A partition that is not initializing any more has been deleted meanwhile, and stays so.
    pub(super) fn mark_initialized(&mut self, done: &Partitions) {
        let mut sets = self.state_sets();
        let moved: Vec<_> = done
            .iter()
            .filter(|each| sets.initializing.remove(each))
            .collect();
        if !moved.is_empty() {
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
        StateSets {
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
        let record = Some(StatePartitions {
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
