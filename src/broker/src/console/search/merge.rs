//! Chooses the reads of a search, and merges their matches by timestamp. Pure.
//!
//! Invariant: every match is either in the result or in a range that is left, and each partition's
//! matches keep their order. A match that a better one displaces returns to its range.
//!
//! Kafka reads only forward, so a backward search reads a window at the end of a range. The window
//! grows while one fetch covers it, and shrinks otherwise.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use strandline_types::Offset;

use super::preview::RecordPreview;

const MAX_WINDOW_GROWTH: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Direction {
    Forward,
    Backward,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UnreadRange {
    pub partition: i32,
    start: Offset,
    /// Exclusive.
    end: Offset,
    /// The offsets of the next backward read.
    window: Option<i64>,
}

impl UnreadRange {
    pub fn whole(partition: i32) -> Self {
        Self {
            partition,
            start: 0,
            end: Offset::MAX,
            window: None,
        }
    }

    fn is_empty(&self) -> bool {
        self.start >= self.end
    }
}

#[derive(Clone, Debug)]
pub(super) struct Read {
    pub partition: i32,
    pub offsets: Range<Offset>,
    pub max_bytes: u64,
}

/// The result of a [`Read`].
#[derive(Default)]
pub(super) struct Scanned {
    /// `matches` has every match among these offsets.
    pub offsets: Range<Offset>,
    pub matches: VecDeque<RecordPreview>,
    pub records: u64,
    /// Of the batches before the one that ends the read.
    pub bytes: u64,
}

impl Scanned {
    pub fn at(offset: Offset) -> Self {
        Self {
            offsets: offset..offset,
            ..Self::default()
        }
    }

    /// Keeps the last `limit` matches.
    pub fn push(&mut self, record: RecordPreview, limit: usize) {
        self.matches.push_back(record);
        if self.matches.len() > limit
            && let Some(dropped) = self.matches.pop_front()
        {
            self.offsets.start = dropped.offset.saturating_add(1);
        }
    }
}

struct Cursor {
    range: UnreadRange,
    /// Of the last match. Never falls, even if timestamps are out of order.
    rank: i64,
    /// Orders the ranges that are left, so that the next search begins with those that have waited longest.
    last_turn: usize,
}

pub(super) struct Merge {
    direction: Direction,
    limit: usize,
    cursors: BTreeMap<i32, Cursor>,
    /// The partitions that may still add to the result, in the order of their turns.
    open: VecDeque<i32>,
    /// By rank and arrival.
    best: BTreeMap<(i64, usize), RecordPreview>,
    /// Counts turns and matches.
    clock: usize,
}

impl Merge {
    pub fn new(direction: Direction, limit: usize) -> Self {
        Self {
            direction,
            limit,
            cursors: BTreeMap::new(),
            open: VecDeque::new(),
            best: BTreeMap::new(),
            clock: 0,
        }
    }

    /// Without `readable` offsets, the range is left as it is.
    pub fn add(&mut self, mut range: UnreadRange, readable: Option<Range<Offset>>) {
        self.clock += 1;
        self.cursors.entry(range.partition).or_insert_with(|| {
            if let Some(readable) = readable {
                (range.start, range.end) =
                    (range.start.max(readable.start), range.end.min(readable.end));
                self.open
                    .extend((!range.is_empty()).then_some(range.partition));
            }
            Cursor {
                range,
                rank: i64::MIN,
                last_turn: self.clock,
            }
        });
    }

    pub fn open_ranges(&self) -> usize {
        self.open.len()
    }

    pub fn is_exhausted(&self) -> bool {
        self.cursors.values().all(|cursor| cursor.range.is_empty())
    }

    pub fn next_read(&self, max_bytes: u64) -> Option<Read> {
        let UnreadRange {
            partition,
            mut start,
            end,
            window,
        } = self.cursors.get(self.open.front()?)?.range;
        if self.direction == Direction::Backward {
            start = start.max(end.saturating_sub(window.unwrap_or(self.limit as i64).max(1)));
        }
        Some(Read {
            partition,
            offsets: start..end,
            max_bytes,
        })
    }

    /// The partition's range is left for the next search.
    pub fn give_up(&mut self, read: &Read) {
        self.open.retain(|partition| *partition != read.partition);
    }

    /// Takes the result of [`Merge::next_read`]. Returns the number of records that it has searched.
    pub fn complete(&mut self, read: &Read, mut scanned: Scanned) -> u64 {
        let Some(cursor) = self
            .open
            .pop_front()
            .and_then(|partition| self.cursors.get_mut(&partition))
        else {
            return 0;
        };
        let (range, Range { start, end }) = (&mut cursor.range, read.offsets.clone());
        match self.direction {
            Direction::Forward => range.start = scanned.offsets.end,
            Direction::Backward if scanned.offsets.end >= end => {
                let growth = read
                    .max_bytes
                    .checked_div(scanned.bytes)
                    .unwrap_or(u64::MAX)
                    .clamp(1, MAX_WINDOW_GROWTH);
                range.end = scanned.offsets.start;
                range.window = Some((end - range.end).saturating_mul(growth as i64));
                scanned.matches.make_contiguous().reverse();
            }
            Direction::Backward => {
                let covered = scanned.offsets.end - start;
                if covered > 0 {
                    range.window = Some(covered.min(end - scanned.offsets.end));
                }
                scanned = Scanned::default();
            }
        }
        for record in scanned.matches {
            cursor.rank = cursor.rank.max(match self.direction {
                Direction::Forward => record.timestamp,
                Direction::Backward => record.timestamp.saturating_neg(),
            });
            self.clock += 1;
            self.best.entry((cursor.rank, self.clock)).or_insert(record);
        }
        self.clock += 1;
        cursor.last_turn = self.clock;
        self.open
            .extend((!cursor.range.is_empty()).then_some(read.partition));
        self.displace();
        scanned.records
    }

    pub fn finish(self) -> (Vec<RecordPreview>, Vec<UnreadRange>) {
        let mut left: Vec<_> = self
            .cursors
            .into_values()
            .filter(|cursor| !cursor.range.is_empty())
            .collect();
        left.sort_by_key(|cursor| cursor.last_turn);
        (
            self.best.into_values().collect(),
            left.iter().map(|cursor| cursor.range).collect(),
        )
    }

    fn displace(&mut self) {
        while self.best.len() > self.limit
            && let Some((_, record)) = self.best.pop_last()
        {
            self.cursors
                .entry(record.partition)
                .and_modify(|cursor| match self.direction {
                    Direction::Forward => cursor.range.start = record.offset,
                    Direction::Backward => {
                        (cursor.range.end, cursor.range.window) =
                            (record.offset.saturating_add(1), None);
                    }
                });
        }
        if self.best.len() == self.limit
            && let Some((&(worst, _), _)) = self.best.last_key_value()
        {
            self.open.retain(|partition| {
                self.cursors
                    .get(partition)
                    .is_some_and(|cursor| cursor.rank < worst)
            });
        }
    }
}
