//! Swaps of a large replica for a small one, which even out local bytes and keep the numbers.
//! A swap leaves each topic as even as it was.

use std::collections::HashMap;

use super::assignment::{Assignment, BrokerIndex, TopicIndex};

/// A broker within this fraction of the mean needs no swap.
const TOLERANCE_DIVISOR: u64 = 10;
/// Two brokers that differ by less need no swap: the sizes of live partitions vary.
const LEAST_GAP_BYTES: u64 = 256 << 20;
/// A swap that gains less is not worth its two reassignments.
const LEAST_GAIN_BYTES: u64 = 16 << 20;

/// Returns whether any replicas were swapped. Needs the lists of movable replicas.
pub(super) fn even_out(assignment: &mut Assignment) -> bool {
    let mut targets = assignment.active_brokers();
    let mut sources = targets.clone();
    let bytes = targets.iter().map(|b| assignment.broker(*b).bytes);
    let total = bytes.fold(0, u64::saturating_add);
    let mean = total.checked_div(targets.len() as u64).unwrap_or(0);
    let mut has_swapped = false;
    while let Some(heavy) = (sources.iter().copied()).max_by_key(|b| assignment.broker(*b).bytes) {
        let bytes = |broker: BrokerIndex| assignment.broker(broker).bytes;
        targets.sort_by_key(|broker| bytes(*broker));
        let found = (targets.iter().copied())
            .take_while(|light| is_uneven(bytes(heavy), bytes(*light), mean))
            .find_map(|light| Some((light, best_swap(assignment, heavy, light)?)));
        match found {
            Some((light, (large, small))) => {
                assignment.transfer(heavy, large, light);
                assignment.transfer(light, small, heavy);
                has_swapped = true;
            }
            None => sources.retain(|broker| *broker != heavy),
        }
    }
    has_swapped
}

fn is_uneven(heavy: u64, light: u64, mean: u64) -> bool {
    let tolerance = mean / TOLERANCE_DIVISOR;
    let furthest = heavy.saturating_sub(mean).max(mean.saturating_sub(light));
    furthest > tolerance && heavy.saturating_sub(light) > tolerance.max(LEAST_GAP_BYTES)
}

/// The positions of a replica of `heavy` and of one of `light` that is at most half as large.
fn best_swap(
    assignment: &Assignment,
    heavy: BrokerIndex,
    light: BrokerIndex,
) -> Option<(usize, usize)> {
    let gap = (assignment.broker(heavy).bytes).saturating_sub(assignment.broker(light).bytes);
    let smallest = smallest_replicas(assignment, light, heavy);
    let mut best = None;
    for (large, (partition, bytes)) in assignment.broker(heavy).movable.iter().enumerate() {
        let of_topic = smallest
            .of_topic
            .get(&assignment.partition(*partition).topic);
        let of_any = smallest
            .of_any
            .iter()
            .filter(|_| assignment.keeps_topic(*partition, heavy, light));
        for (small, small_bytes) in of_any.chain(of_topic) {
            let shifted = bytes.saturating_sub(*small_bytes);
            let gain = shifted.min(gap.saturating_sub(shifted));
            // The gain comes first, because the rules take longer to check.
            if shifted >= *small_bytes
                && gain >= LEAST_GAIN_BYTES
                && best.is_none_or(|(_, most)| gain > most)
                && assignment.may_move(*partition, heavy, light)
            {
                best = Some(((large, *small), gain));
            }
        }
    }
    best.map(|(positions, _)| positions)
}

/// The positions and the bytes of the smallest replicas that may move to another broker.
#[derive(Default)]
struct SmallestReplicas {
    /// In exchange for a replica of the same topic.
    of_topic: HashMap<TopicIndex, (usize, u64)>,
    /// In exchange for a replica of any topic.
    of_any: Option<(usize, u64)>,
}

fn smallest_replicas(
    assignment: &Assignment,
    from: BrokerIndex,
    to: BrokerIndex,
) -> SmallestReplicas {
    let mut smallest = SmallestReplicas::default();
    for (position, (partition, bytes)) in assignment.broker(from).movable.iter().enumerate() {
        let topic = assignment.partition(*partition).topic;
        let is_smaller =
            |known: Option<&(usize, u64)>| known.is_none_or(|(_, least)| bytes < least);
        if is_smaller(smallest.of_topic.get(&topic)) && assignment.may_move(*partition, from, to) {
            smallest.of_topic.insert(topic, (position, *bytes));
            if is_smaller(smallest.of_any.as_ref()) && assignment.keeps_topic(*partition, from, to)
            {
                smallest.of_any = Some((position, *bytes));
            }
        }
    }
    smallest
}
