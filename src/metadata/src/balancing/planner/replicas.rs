//! Moves of single replicas: off draining brokers, into emptier racks, and to brokers with fewer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::assignment::{Assignment, Broker, BrokerIndex, PartitionIndex, Rack, scramble};
use crate::balancing::BrokerRole;

/// A move takes the replica of the best size among so many.
const CANDIDATES: usize = 16;

/// Replaces the replicas on draining brokers, the largest first. A partition waits for a broker
/// that is down or full, if that one could keep its spread over racks.
pub(super) fn drain(assignment: &mut Assignment) {
    let mut partitions: Vec<_> = assignment.partitions().collect();
    partitions.retain(|p| assignment.partition(*p).is_movable && leaving(assignment, *p).is_some());
    partitions.sort_by_key(|p| Reverse(assignment.partition(*p).bytes));
    for partition in partitions {
        let before = rack_spread(assignment, partition);
        let (mut replaced, mut could_be_better) = (Vec::new(), false);
        while let Some(from) = leaving(assignment, partition)
            && let Some(to) = best_target(assignment, partition, from)
        {
            could_be_better |= has_better_rack(assignment, partition, from, to);
            assignment.replace(partition, from, to);
            replaced.push((from, to));
        }
        let after = rack_spread(assignment, partition);
        let is_weaker = after.racks < before.racks || after.most_in_one > before.most_in_one;
        // A reassignment that keeps a draining replica might never end: that broker may be down.
        if is_weaker && could_be_better || leaving(assignment, partition).is_some() {
            for (from, to) in replaced {
                assignment.replace(partition, to, from);
            }
            assignment.partition_mut(partition).is_movable = false;
        }
    }
}

fn leaving(assignment: &Assignment, partition: PartitionIndex) -> Option<BrokerIndex> {
    let mut replicas = assignment.partition(partition).replicas.iter().copied();
    replicas.find(|broker| assignment.broker(*broker).role == BrokerRole::Draining)
}

struct RackSpread {
    racks: usize,
    most_in_one: usize,
}

fn rack_spread(assignment: &Assignment, partition: PartitionIndex) -> RackSpread {
    let mut counts = BTreeMap::<Rack, usize>::new();
    for broker in &assignment.partition(partition).replicas {
        *counts.entry(assignment.broker(*broker).rack).or_default() += 1;
    }
    RackSpread {
        racks: counts.len(),
        most_in_one: counts.into_values().max().unwrap_or(0),
    }
}

/// Whether a broker that is only down or full has a rack with fewer of the replicas than `to` has.
fn has_better_rack(
    assignment: &Assignment,
    partition: PartitionIndex,
    from: BrokerIndex,
    to: BrokerIndex,
) -> bool {
    let neighbours = |b| assignment.neighbours(partition, from, assignment.broker(b).rack);
    let (replicas, chosen) = (&assignment.partition(partition).replicas, neighbours(to));
    assignment.brokers().any(|broker| {
        assignment.broker(broker).role != BrokerRole::Draining
            && assignment.broker(broker).is_registered
            && !replicas.contains(&broker)
            && neighbours(broker) < chosen
    })
}

fn best_target(
    assignment: &Assignment,
    partition: PartitionIndex,
    from: BrokerIndex,
) -> Option<BrokerIndex> {
    let targets = assignment.brokers();
    let targets = targets.filter(|broker| assignment.accepts(*broker, partition));
    targets.min_by_key(|broker| {
        let broker = assignment.broker(*broker);
        let neighbours = assignment.neighbours(partition, from, broker.rack);
        let of_topic = broker.replicas_of(assignment.partition(partition).topic);
        (neighbours, of_topic, broker.replicas, broker.bytes)
    })
}

/// Moves replicas that share a rack into racks with fewer. Returns whether any moved.
pub(super) fn spread_over_racks(assignment: &mut Assignment) -> bool {
    let active = assignment.active_brokers().into_iter();
    let racks: BTreeSet<Rack> = active.map(|b| assignment.broker(b).rack).collect();
    let mut has_moved = false;
    for partition in assignment.partitions() {
        let state = assignment.partition(partition);
        let neighbours = |from, rack| assignment.neighbours(partition, from, rack);
        let own = |from| neighbours(from, assignment.broker(from).rack);
        let replicas = state.replicas.iter().copied().filter(|_| state.is_movable);
        let crowded = replicas.max_by_key(|b| (own(*b), assignment.broker(*b).replicas));
        if let Some(from) = crowded.filter(|from| own(*from) > 0)
            && racks.iter().any(|rack| neighbours(from, *rack) < own(from))
            && let Some(to) = best_target(assignment, partition, from)
            && neighbours(from, assignment.broker(to).rack) < own(from)
        {
            assignment.replace(partition, from, to);
            has_moved = true;
        }
    }
    has_moved
}

/// Evens out the replicas of each topic. Returns whether any moved.
pub(super) fn even_out_topics(assignment: &mut Assignment) -> bool {
    let mut has_moved = false;
    for (topic, partitions) in assignment.divided_topics() {
        assignment.list_movable(partitions.into_iter());
        has_moved |= even_out(assignment, |broker| broker.replicas_of(topic));
    }
    has_moved
}

/// Evens out the replicas of all topics together. Returns whether any moved.
pub(super) fn even_out_totals(assignment: &mut Assignment) -> bool {
    assignment.list_movable(assignment.partitions());
    even_out(assignment, |broker| broker.replicas)
}

/// Moves listed replicas from brokers with the highest `count` to brokers with at least two fewer.
fn even_out(assignment: &mut Assignment, count: impl Fn(&Broker) -> usize) -> bool {
    let load = |broker: &Broker| (count(broker), broker.replicas);
    let mut targets = assignment.active_brokers();
    let mut sources = targets.clone();
    sources.retain(|broker| count(assignment.broker(*broker)) > 1);
    // No replica of the broker may go to the rack.
    let mut closed = HashSet::new();
    let mut moves = 0;
    while let Some(from) = (sources.iter().copied()).max_by_key(|b| load(assignment.broker(*b))) {
        targets.sort_by_key(|broker| load(assignment.broker(*broker)));
        let source = assignment.broker(from);
        let fewer =
            |to: &BrokerIndex| count(assignment.broker(*to)) < count(source).saturating_sub(1);
        let found = targets.iter().copied().take_while(fewer).find_map(|to| {
            let rack = assignment.broker(to).rack;
            if closed.contains(&(from, rack)) {
                return None;
            }
            let position = best_replica(assignment, from, to, moves);
            let mut movable = source.movable.iter();
            if position.is_none() && !movable.any(|(p, _)| assignment.keeps_racks(*p, from, rack)) {
                closed.insert((from, rack));
            }
            Some((position?, to))
        });
        match found {
            Some((position, to)) => {
                assignment.transfer(from, position, to);
                moves += 1;
            }
            None => sources.retain(|broker| *broker != from),
        }
    }
    moves > 0
}

/// The position of a replica whose size also evens out the two brokers' bytes. Each `round` begins
/// elsewhere in the list, so that replicas which cannot move do not pile up at the start.
fn best_replica(
    assignment: &Assignment,
    from: BrokerIndex,
    to: BrokerIndex,
    round: usize,
) -> Option<usize> {
    let (source, target) = (assignment.broker(from), assignment.broker(to));
    let surplus = source.replicas.saturating_sub(target.replicas).max(2) as u64;
    let ideal = source
        .bytes
        .saturating_sub(target.bytes)
        .checked_div(surplus)?;
    let start = scramble(round).checked_rem(source.movable.len() as u64)? as usize;
    let replicas = || source.movable.iter().enumerate();
    (replicas().skip(start).chain(replicas().take(start)))
        .filter(|(_, (partition, _))| {
            assignment.may_move(*partition, from, to)
                && assignment.keeps_topic(*partition, from, to)
        })
        .take(CANDIDATES)
        .min_by_key(|(_, (_, bytes))| bytes.abs_diff(ideal))
        .map(|(position, _)| position)
}
