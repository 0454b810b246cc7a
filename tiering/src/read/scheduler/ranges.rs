//! Joins neighbouring ranges of an object into one GET.

use std::ops::Range;

use super::MAX_TURN_BYTES;

/// A GET may include so many unwanted bytes between two ranges.
const MAX_GAP_BYTES: u64 = 64 << 10;

/// The ranges of each GET, ascending and disjoint.
pub(crate) fn join_ranges<T>(mut wanted: Vec<(Range<u64>, T)>) -> Vec<Vec<(Range<u64>, T)>> {
    wanted.sort_by_key(|(range, _)| range.start);
    let mut gets: Vec<Vec<_>> = Vec::new();
    let mut covered = 0..0;
    for (range, value) in wanted {
        let is_near = range
            .start
            .checked_sub(covered.end)
            .is_some_and(|gap| gap <= MAX_GAP_BYTES);
        if let Some(get) = gets
            .last_mut()
            .filter(|_| is_near && range.end - covered.start <= MAX_TURN_BYTES)
        {
            covered.end = range.end;
            get.push((range, value));
        } else {
            covered = range.clone();
            gets.push(vec![(range, value)]);
        }
    }
    gets
}
