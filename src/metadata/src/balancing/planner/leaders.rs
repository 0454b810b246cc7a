//! Evens out preferred leaders by reordering replicas, which copies no records.
//!
//! A broker can pass a leadership only to a replica of that partition. Where no such replica leads
//! few enough, the surplus travels along a chain of brokers (an augmenting path). Each topic is
//! evened out first, and then the totals, by steps that leave their topics as even as they were.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::assignment::{Assignment, BrokerIndex, PartitionIndex, TopicIndex};
use crate::balancing::BrokerRole;

#[derive(Default)]
struct Leaderships {
    counts: BTreeMap<BrokerIndex, usize>,
    /// `None` if all partitions are of one topic.
    of_topics: Option<HashMap<(TopicIndex, BrokerIndex), usize>>,
    /// By preferred leader and follower. Partitions that the plan changes anyway sort last.
    passable: BTreeMap<BrokerIndex, BTreeMap<BrokerIndex, BTreeSet<(bool, PartitionIndex)>>>,
}

pub(super) fn even_out(assignment: &mut Assignment) {
    for (_, partitions) in assignment.divided_topics() {
        let mut leaderships = Leaderships::default();
        for partition in partitions {
            leaderships.add(assignment, partition);
        }
        while leaderships.pass_surplus(assignment) {}
    }
    let mut leaderships = Leaderships {
        of_topics: Some(HashMap::new()),
        ..Leaderships::default()
    };
    for partition in assignment.partitions() {
        leaderships.add(assignment, partition);
    }
    while leaderships.pass_surplus(assignment) {}
}

impl Leaderships {
    /// Returns whether any leadership has moved, which may allow further moves.
    fn pass_surplus(&mut self, assignment: &mut Assignment) -> bool {
        let mut has_moved = false;
        let mut sources = assignment.active_brokers();
        sources.retain(|broker| self.count(*broker) > 1);
        while let Some(from) = (sources.iter().copied()).max_by_key(|b| self.count(*b)) {
            let chain = self.shortest_chain(assignment, from);
            if chain.is_empty() {
                sources.retain(|broker| *broker != from);
            }
            for (partition, leader) in chain {
                self.remove(assignment, partition);
                let state = assignment.partition_mut(partition);
                state.replicas.sort_by_key(|replica| *replica != leader);
                state.is_changed = true;
                self.add(assignment, partition);
                has_moved = true;
            }
        }
        has_moved
    }

    fn keeps_topic(&self, topic: TopicIndex, from: BrokerIndex, to: BrokerIndex) -> bool {
        self.of_topics.as_ref().is_none_or(|counts| {
            let count = |broker| counts.get(&(topic, broker)).copied().unwrap_or(0);
            count(from) > count(to)
        })
    }

    fn count(&self, broker: BrokerIndex) -> usize {
        self.counts.get(&broker).copied().unwrap_or(0)
    }

    fn add(&mut self, assignment: &Assignment, partition: PartitionIndex) {
        let state = assignment.partition(partition);
        let Some((leader, followers)) = state.replicas.split_first() else {
            return;
        };
        *self.counts.entry(*leader).or_default() += 1;
        if let Some(counts) = &mut self.of_topics {
            *counts.entry((state.topic, *leader)).or_default() += 1;
        }
        let passable = self.passable.entry(*leader).or_default();
        for follower in followers.iter().filter(|_| state.is_movable) {
            if assignment.broker(*follower).role == BrokerRole::Active {
                let partitions = passable.entry(*follower).or_default();
                partitions.insert((state.is_changed, partition));
            }
        }
    }

    fn remove(&mut self, assignment: &Assignment, partition: PartitionIndex) {
        let state = assignment.partition(partition);
        let Some((leader, followers)) = state.replicas.split_first() else {
            return;
        };
        let count = self.counts.entry(*leader).or_default();
        *count = count.saturating_sub(1);
        if let Some(counts) = &mut self.of_topics {
            let count = counts.entry((state.topic, *leader)).or_default();
            *count = count.saturating_sub(1);
        }
        let passable = self.passable.entry(*leader).or_default();
        for follower in followers {
            if let Some(partitions) = passable.get_mut(follower) {
                partitions.remove(&(state.is_changed, partition));
            }
        }
    }

    /// The partitions and their new leaders that take one leadership from `from` to a broker with
    /// at least two fewer. Empty if there is no such chain.
    fn shortest_chain(
        &self,
        assignment: &Assignment,
        from: BrokerIndex,
    ) -> Vec<(PartitionIndex, BrokerIndex)> {
        let limit = self.count(from).saturating_sub(1);
        let mut reached = BTreeMap::new();
        let mut frontier = vec![from];
        while !frontier.is_empty() {
            for leader in std::mem::take(&mut frontier) {
                for (follower, partitions) in self.passable.get(&leader).into_iter().flatten() {
                    let may_pass = |(_, partition): &&(bool, PartitionIndex)| {
                        self.keeps_topic(assignment.partition(*partition).topic, leader, *follower)
                    };
                    if *follower != from
                        && !reached.contains_key(follower)
                        && let Some((_, partition)) = partitions.iter().rfind(may_pass)
                    {
                        reached.insert(*follower, (leader, *partition));
                        frontier.push(*follower);
                    }
                }
            }
            let fewest = frontier.iter().copied().min_by_key(|b| self.count(*b));
            if let Some(mut broker) = fewest.filter(|broker| self.count(*broker) < limit) {
                let mut chain = Vec::new();
                while let Some((leader, partition)) = reached.get(&broker) {
                    chain.push((*partition, broker));
                    broker = *leader;
                }
                return chain;
            }
        }
        Vec::new()
    }
}
