//! Moves one member a step towards its target. The member first revokes the partitions that it must
//! give up, in its old epoch. Then it gets the target's epoch, and each new partition once that is free.

use strandline_types::TopicIdPartition;

use super::group::ConsumerGroup;
use super::record::{ConsumerRecord, CurrentAssignment, MemberState, PartitionEpochs, Partitions};

impl ConsumerGroup {
    /// `owned` is the member's report; without one, the member may own all that it was given.
    /// Returns whether the member's assigned partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        id: &str,
        resubscribed: bool,
        owned: Option<&Partitions>,
    ) -> bool {
        let current = self.current(id);
        let next = match current.state {
            MemberState::Unrevoked if owns_any(owned, &current.revoking) => {
                resubscribed.then(|| self.without_unsubscribed(id, owned))
            }
            MemberState::Stable if current.epoch == self.target_epoch() => {
                resubscribed.then(|| self.without_unsubscribed(id, owned))
            }
            _ => Some(self.next_assignment(id, owned)),
        };
        let Some(next) = next.filter(|next| next != current) else {
            return false;
        };
        let reassigned = !next.assigned.keys().eq(current.assigned.keys());
        self.write(ConsumerRecord::Current(id.to_owned(), Some(next)));
        reassigned
    }

    fn next_assignment(&self, id: &str, owned: Option<&Partitions>) -> CurrentAssignment {
        let current = self.current(id);
        let target = self.target(id);
        let is_wanted = |p: &TopicIdPartition| target.contains(p) && self.is_subscribed(id, p);
        let (mut assigned, revoking) = split(&current.assigned, is_wanted);
        let previous_epoch = current.epoch;
        if owns_any(owned, &revoking) {
            let (epoch, state) = (current.epoch, MemberState::Unrevoked);
            return CurrentAssignment {
                epoch,
                previous_epoch,
                state,
                assigned,
                revoking,
            };
        }
        let (epoch, mut state) = (self.target_epoch(), MemberState::Stable);
        for partition in self.missing(id) {
            if self.is_held_by_another(id, partition) {
                state = MemberState::Unreleased;
            } else {
                assigned.insert(*partition, epoch);
            }
        }
        let revoking = PartitionEpochs::new();
        CurrentAssignment {
            epoch,
            previous_epoch,
            state,
            assigned,
            revoking,
        }
    }

    /// Revokes the partitions of topics that the member has left, without waiting for a new target.
    fn without_unsubscribed(&self, id: &str, owned: Option<&Partitions>) -> CurrentAssignment {
        let mut next = self.current(id).clone();
        let (assigned, mut revoking) = split(&next.assigned, |p| self.is_subscribed(id, p));
        if revoking.is_empty() {
            return next;
        }
        (next.previous_epoch, next.assigned) = (next.epoch, assigned);
        revoking.extend(&next.revoking);
        if owns_any(owned, &revoking) {
            (next.state, next.revoking) = (MemberState::Unrevoked, revoking);
        }
        next
    }

    /// The partitions of the member's target that are not assigned to it yet.
    pub(super) fn missing(&self, id: &str) -> impl Iterator<Item = &TopicIdPartition> {
        let assigned = &self.current(id).assigned;
        let target = self.target(id).iter();
        target.filter(move |p| !assigned.contains_key(p) && self.is_subscribed(id, p))
    }

    pub(super) fn is_held_by_another(&self, id: &str, partition: &TopicIdPartition) -> bool {
        self.index.held.of(partition) > self.current(id).revoking.contains_key(partition).into()
    }

    fn is_subscribed(&self, id: &str, partition: &TopicIdPartition) -> bool {
        let name = self.cluster.topic_name(partition.topic_id);
        let both = self.member(id).zip(name);
        both.is_some_and(|(member, name)| {
            self.topics_of(member).any(|topics| topics.contains(name))
        })
    }
}

fn owns_any(owned: Option<&Partitions>, partitions: &PartitionEpochs) -> bool {
    partitions
        .keys()
        .any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
}

/// The partitions that stay, and the others.
fn split(
    partitions: &PartitionEpochs,
    stays: impl Fn(&TopicIdPartition) -> bool,
) -> (PartitionEpochs, PartitionEpochs) {
    let entries = partitions
        .iter()
        .map(|(partition, epoch)| (*partition, *epoch));
    entries.partition(|(partition, _)| stays(partition))
}
