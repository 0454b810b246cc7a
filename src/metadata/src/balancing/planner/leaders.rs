//! Evens out preferred leaders by reordering replicas, which copies no records.
//!
//! A broker can pass a leadership only to a replica of that partition. Where no such replica leads
//! few enough, the surplus travels along a chain of brokers (an augmenting path).

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{Assignment, BrokerIndex, PartitionIndex};
use crate::balancing::BrokerRole;

#[derive(Default)]
struct Leaderships {
    counts: BTreeMap<BrokerIndex, usize>,
    /// By preferred leader and follower. Partitions that the plan changes anyway sort last.
    passable: BTreeMap<BrokerIndex, BTreeMap<BrokerIndex, BTreeSet<(bool, PartitionIndex)>>>,
}

pub(super) fn even_out(assignment: &mut Assignment) {
    let mut leaderships = Leaderships::default();
    for partition in assignment.partitions() {
        leaderships.add(assignment, partition);
    }
    // A broker without a chain never gets one: later chains avoid every broker that it can reach.
    let mut sources = assignment.active_brokers();
    while let Some(from) = (sources.iter().copied()).max_by_key(|b| leaderships.count(*b)) {
        let chain = leaderships.shortest_chain(from);
        if chain.is_empty() {
            sources.retain(|broker| *broker != from);
        }
        for (partition, leader) in chain {
            leaderships.remove(assignment, partition);
            let state = assignment.partition_mut(partition);
            state.replicas.sort_by_key(|replica| *replica != leader);
            state.is_changed = true;
            leaderships.add(assignment, partition);
        }
    }
}

impl Leaderships {
    fn count(&self, broker: BrokerIndex) -> usize {
        self.counts.get(&broker).copied().unwrap_or(0)
    }

    fn add(&mut self, assignment: &Assignment, partition: PartitionIndex) {
        let state = assignment.partition(partition);
        let Some((leader, followers)) = state.replicas.split_first() else {
            return;
        };
        *self.counts.entry(*leader).or_default() += 1;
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
        let passable = self.passable.entry(*leader).or_default();
        for follower in followers {
            if let Some(partitions) = passable.get_mut(follower) {
                partitions.remove(&(state.is_changed, partition));
            }
        }
    }

    /// The partitions and their new leaders that take one leadership from `from` to a broker with
    /// at least two fewer. Empty if there is no such chain.
    fn shortest_chain(&self, from: BrokerIndex) -> Vec<(PartitionIndex, BrokerIndex)> {
        let limit = self.count(from).saturating_sub(1);
        let mut reached = BTreeMap::new();
        let mut frontier = vec![from];
        while !frontier.is_empty() {
            for leader in std::mem::take(&mut frontier) {
                for (follower, partitions) in self.passable.get(&leader).into_iter().flatten() {
                    if let Some((_, partition)) = partitions.last()
                        && *follower != from
                        && !reached.contains_key(follower)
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
