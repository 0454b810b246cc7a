//! Searches an index of a side object by reading a few windows of it.
//!
//! Offsets and timestamps mostly rise at a steady rate, so the first windows are placed by
//! interpolation. Bisection follows, which bounds the reads for any distribution.

use std::ops::Range;

use bytes::Buf;
use strandline_types::ObjectKind;

use super::ranges::{Ranges, SearchError, require};

const WINDOW_ENTRIES: u64 = 1024;
const INTERPOLATIONS: u32 = 3;

/// A timestamp and a relative offset, or a relative offset and a position.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexEntry {
    pub key: i64,
    pub value: u32,
}

/// Three entries in a row, as far as the index has them.
pub(super) struct Neighbours {
    /// The last entry whose key is below the target.
    pub below: Option<IndexEntry>,
    pub reaching: Option<IndexEntry>,
    pub next: Option<IndexEntry>,
}

pub(super) struct Index {
    /// In the side object.
    positions: Range<u64>,
    /// 8 or 4. A value has 4 bytes.
    key_bytes: u64,
    /// Estimates of the first key and of the last one.
    keys: (Option<i64>, i64),
}

impl Index {
    pub fn of_times(positions: Range<u64>, first_ms: Option<i64>, last_ms: i64) -> Self {
        Self {
            positions,
            key_bytes: 8,
            keys: (first_ms, last_ms),
        }
    }

    pub fn of_offsets(positions: Range<u64>, offsets: i64) -> Self {
        Self {
            positions,
            key_bytes: 4,
            keys: (Some(0), offsets),
        }
    }

    /// The entries are unchecked, but lie on the right sides of `target`.
    pub async fn around(
        &self,
        ranges: &mut Ranges<'_>,
        target: i64,
    ) -> Result<Neighbours, SearchError> {
        let count = self.entries_before(self.positions.end);
        // The entries before `unknown` are below the target, and those behind it are not.
        let mut unknown = 0..count;
        let mut keys = self.keys;
        let mut guesses = 0;
        while !unknown.is_empty() {
            let window = self.held_window(ranges, &unknown).unwrap_or_else(|| {
                guesses += u32::from(keys.0.is_some());
                let is_interpolated = guesses <= INTERPOLATIONS;
                let share = if is_interpolated {
                    share_below(keys, target)
                } else {
                    0.5
                };
                window_at(&unknown, share)
            });
            let entries = self.read(ranges, window.clone()).await?;
            let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
                return Err(SearchError::NeedsChunks);
            };
            if last.key < target {
                unknown.start = window.end;
                keys.0 = Some(last.key);
            } else if first.key >= target {
                unknown.end = window.start;
                keys.1 = first.key;
            } else {
                let found = window.start + entries.partition_point(|e| e.key < target) as u64;
                unknown = found..found;
            }
        }
        let found = unknown.start;
        let neighbours = found.saturating_sub(1)..count.min(found + 2);
        let mut entries = self.read(ranges, neighbours).await?.into_iter();
        let below = if found > 0 { entries.next() } else { None };
        let reaching = entries.next();
        require(below.is_none_or(|e| e.key < target) && reaching.is_none_or(|e| e.key >= target))?;
        Ok(Neighbours {
            below,
            reaching,
            next: entries.next(),
        })
    }

    fn entry_bytes(&self) -> u64 {
        self.key_bytes + 4
    }

    /// The number of whole entries before a position of the side object.
    fn entries_before(&self, position: u64) -> u64 {
        let bytes = position.saturating_sub(self.positions.start);
        bytes.checked_div(self.entry_bytes()).unwrap_or(0)
    }

    /// Entries of `unknown` that cost no GET.
    fn held_window(&self, ranges: &Ranges<'_>, unknown: &Range<u64>) -> Option<Range<u64>> {
        let windows = ranges.held(ObjectKind::Side).map(|held| {
            let start = self.entries_before(held.start + self.entry_bytes() - 1);
            start.max(unknown.start)..self.entries_before(held.end).min(unknown.end)
        });
        windows.filter(|window| !window.is_empty()).last()
    }

    async fn read(
        &self,
        ranges: &mut Ranges<'_>,
        numbers: Range<u64>,
    ) -> Result<Vec<IndexEntry>, SearchError> {
        let position = |number: u64| self.positions.start + number * self.entry_bytes();
        let needed = position(numbers.start)..position(numbers.end);
        let mut bytes = ranges.read(ObjectKind::Side, needed, 0).await?;
        let next = || {
            let key = bytes.try_get_uint(self.key_bytes as usize).ok()? as i64;
            let value = bytes.try_get_u32().ok()?;
            Some(IndexEntry { key, value })
        };
        Ok(std::iter::from_fn(next).collect())
    }
}

/// The share of the entries between two keys that is expected below `target`. Without a lower key,
/// the search begins at the front, and so learns one.
fn share_below((low, high): (Option<i64>, i64), target: i64) -> f64 {
    if target >= high {
        return 1.0;
    }
    low.filter(|low| *low < target).map_or(0.0, |low| {
        (target as f64 - low as f64) * (high as f64 - low as f64).recip()
    })
}

/// A window within `unknown`, around that share of it.
fn window_at(unknown: &Range<u64>, share: f64) -> Range<u64> {
    let entries = unknown.end - unknown.start;
    if entries <= 2 * WINDOW_ENTRIES {
        return unknown.clone();
    }
    let middle = (entries as f64 * share) as u64;
    let skipped = middle.saturating_sub(WINDOW_ENTRIES / 2);
    let start = unknown.start + skipped.min(entries - WINDOW_ENTRIES);
    start..start + WINDOW_ENTRIES
}
