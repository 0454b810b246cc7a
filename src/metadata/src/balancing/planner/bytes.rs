//! Swaps of a large replica for a small one, which even out local bytes and keep the numbers.

use super::assignment::{Assignment, BrokerIndex};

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
    let (small, small_bytes) = cheapest(assignment, light, heavy, Some)?;
    let (large, _) = cheapest(assignment, heavy, light, |bytes| {
        let shifted = bytes.checked_sub(small_bytes)?;
        let gain = shifted.min(gap.checked_sub(shifted)?);
        (shifted >= small_bytes && gain >= LEAST_GAIN_BYTES).then(|| gap.saturating_sub(gain))
    })?;
    Some((large, small))
}

/// The position and the cost of the replica that may move at the least `cost` of its bytes.
fn cheapest(
    assignment: &Assignment,
    from: BrokerIndex,
    to: BrokerIndex,
    cost: impl Fn(u64) -> Option<u64>,
) -> Option<(usize, u64)> {
    let mut best = None;
    for (position, (partition, bytes)) in assignment.broker(from).movable.iter().enumerate() {
        // The cost comes first, because the rules take longer to check.
        if let Some(cost) = cost(*bytes)
            && best.is_none_or(|(_, least)| cost < least)
            && assignment.may_move(*partition, from, to)
        {
            best = Some((position, cost));
        }
    }
    best
}
