//! Computes the target assignment for the group epoch.

use std::collections::{BTreeMap, BTreeSet};

use strandline_types::Now;

use super::assignor::{Assignee, Assignor, Subscription};
use super::group::ConsumerGroup;
use super::record::{ConsumerRecord, MemberMetadata, TargetEpoch};

impl ConsumerGroup {
    /// Does nothing if the target is current, or younger than `assignment.interval.ms`.
    pub(super) fn update_target(&mut self, now: Now) {
        let interval = i64::from(self.config.assignment_interval_ms);
        let is_recent = self
            .assigned_at
            .is_some_and(|at| now.monotonic.ms_since(at) < interval);
        if self.target_epoch() == self.epoch() || is_recent {
            return;
        }
        let mut numbers = BTreeMap::new();
        let mut subscriptions = Vec::new();
        let mut assignees = Vec::new();
        for (id, member) in &self.durable.members {
            let subscription = *numbers
                .entry((&member.topics, &member.pattern))
                .or_insert_with(|| {
                    subscriptions.push(self.subscription(member));
                    subscriptions.len() - 1
                });
            assignees.push(Assignee {
                instance_id: member.instance_id.as_deref(),
                subscription,
                current: self.target(id),
            });
        }
        let targets = self.assignor().assign(&assignees, &subscriptions);
        let changed: Vec<_> = (self.durable.members.keys().zip(targets))
            .filter(|(id, target)| self.durable.targets.get(*id) != Some(target))
            .map(|(id, target)| ConsumerRecord::Target(id.clone(), Some(target)))
            .collect();
        changed.into_iter().for_each(|record| self.write(record));
        self.write(ConsumerRecord::TargetEpoch(Some(TargetEpoch {
            epoch: self.epoch(),
            timestamp_ms: now.wall_ms,
        })));
        self.assigned_at = Some(now.monotonic);
    }

    /// Whether each partition of the subscribed topics is in the target of a subscriber.
    pub(super) fn is_target_complete(&self) -> bool {
        let (mut topics, mut covered) = (Subscription::new(), super::Partitions::new());
        for (id, member) in &self.durable.members {
            let subscription = self.subscription(member);
            let target = self.target(id).iter();
            covered.extend(target.filter(|p| {
                subscription
                    .get(&p.topic_id)
                    .is_some_and(|count| (0..*count).contains(&p.partition))
            }));
            topics.extend(subscription);
        }
        covered.len() == topics.values().map(|count| *count as usize).sum::<usize>()
    }

    /// The assignor that most members name. The order of `group.consumer.assignors` breaks ties.
    pub(super) fn assignor(&self) -> Assignor {
        let votes = |assignor: &&Assignor| {
            let members = self.durable.members.values();
            members
                .filter(|m| m.assignor.as_deref() == Some(assignor.name()))
                .count()
        };
        let elected = self.config.assignors.iter().rev().max_by_key(votes);
        elected.copied().unwrap_or(Assignor::Uniform)
    }

    /// The topics that the member names, and those that match its pattern.
    pub(super) fn topics_of<'a>(
        &'a self,
        member: &'a MemberMetadata,
    ) -> impl Iterator<Item = &'a BTreeSet<String>> + Clone {
        let resolved = self.durable.patterns.get(&member.pattern);
        std::iter::once(&member.topics).chain(resolved.map(|resolved| &resolved.topics))
    }

    fn subscription(&self, member: &MemberMetadata) -> Subscription {
        let names = self.topics_of(member).flatten();
        names.filter_map(|name| self.cluster.topic(name)).collect()
    }
}
