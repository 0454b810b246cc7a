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
/// After so many empty fetches without a late result, the store counts as hung.
const MAX_MISSES: usize = 20;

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

    /// The offsets that were deleted after a response had listed them.
    pub fn deleted_before(&self, log_start: Offset) -> i64 {
        let is_whole = (self.start, self.end) == (0, Offset::MAX);
        let deleted = self.end.min(log_start).saturating_sub(self.start.max(0));
        if is_whole { 0 } else { deleted.max(0) }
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
    /// The last fetch had no records, although the partition was its first.
    is_late: bool,
}

pub(super) struct Merge {
    direction: Direction,
    limit: usize,
    cursors: BTreeMap<i32, Cursor>,
    /// The partitions that wait for a read, in the order of their turns. One that can no longer add to
    /// the result is dropped at its turn.
    open: VecDeque<i32>,
    /// By rank and arrival.
    best: BTreeMap<(i64, usize), RecordPreview>,
    /// Counts turns and matches.
    clock: usize,
    /// Empty fetches since a late partition last had records.
    misses: usize,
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
            misses: 0,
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
                is_late: false,
            }
        });
    }

    pub fn open_ranges(&self) -> usize {
        self.open.len()
    }

    pub fn is_exhausted(&self) -> bool {
        self.cursors.values().all(|cursor| cursor.range.is_empty())
    }

    /// Whether a further read can change the result.
    pub fn wants_reads(&mut self) -> bool {
        while let Some(&partition) = self.open.front() {
            if self.can_add(partition) {
                return true;
            }
            self.open.pop_front();
        }
        false
    }

    /// The reads of one fetch: up to `count` partitions with the leader of the one whose turn it is.
    /// A partition is read again only after [`Merge::complete`] or [`Merge::postpone`].
    pub fn next_reads<L: PartialEq>(
        &mut self,
        count: usize,
        max_bytes: u64,
        leader_of: impl Fn(i32) -> L,
    ) -> Vec<Read> {
        let mut reads = Vec::new();
        let mut others = Vec::new();
        let mut leader = None;
        while reads.len() < count
            && self.wants_reads()
            && let Some(partition) = self.open.pop_front()
        {
            if *leader.get_or_insert_with(|| leader_of(partition)) == leader_of(partition) {
                reads.extend(self.read_of(partition, max_bytes));
            } else {
                others.push(partition);
            }
        }
        self.postpone(others);
        reads
    }

    /// The partitions were not read, and keep their turns.
    pub fn postpone(&mut self, partitions: Vec<i32>) {
        for partition in partitions.into_iter().rev() {
            self.open.push_front(partition);
        }
    }

    /// Notes an empty fetch, and returns whether the partition keeps its turn. Its download goes on,
    /// so a search that moved to the next partitions would fill the read-ahead memory in vain.
    pub fn awaits(&mut self, partition: i32) -> bool {
        let cursor = self.cursors.entry(partition);
        cursor.and_modify(|cursor| cursor.is_late = true);
        self.misses += 1;
        self.misses <= MAX_MISSES
    }

    /// Takes the result of a read. Returns the number of records that it has searched.
    pub fn complete(&mut self, read: &Read, mut scanned: Scanned) -> u64 {
        // Another read of the same fetch may have returned a match to this range.
        let can_add = self.can_add(read.partition);
        let Some(cursor) = self.cursors.get_mut(&read.partition).filter(|_| can_add) else {
            return 0;
        };
        if !scanned.offsets.is_empty() && std::mem::take(&mut cursor.is_late) {
            self.misses = 0;
        }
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
        self.open.push_back(read.partition);
        self.displace();
        scanned.records
    }

    pub fn finish(self) -> (Vec<RecordPreview>, Vec<UnreadRange>) {
        let mut left: Vec<_> = self.cursors.into_values().collect();
        left.retain(|cursor| !cursor.range.is_empty());
        left.sort_by_key(|cursor| cursor.last_turn);
        let ranges = left.iter().map(|cursor| cursor.range).collect();
        (self.best.into_values().collect(), ranges)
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
    }

    /// Once false, it stays false: a partition's rank only rises, and the worst rank of a full result only falls.
    fn can_add(&self, partition: i32) -> bool {
        let is_full = self.best.len() == self.limit;
        let worst = self.best.last_key_value().filter(|_| is_full);
        self.cursors.get(&partition).is_some_and(|cursor| {
            !cursor.range.is_empty() && worst.is_none_or(|((rank, _), _)| cursor.rank < *rank)
        })
    }

    fn read_of(&self, partition: i32, max_bytes: u64) -> Option<Read> {
        let range = self.cursors.get(&partition)?.range;
        let mut start = range.start;
        if self.direction == Direction::Backward {
            let window = range.window.unwrap_or(self.limit as i64).max(1);
            start = start.max(range.end.saturating_sub(window));
        }
        Some(Read {
            partition,
            offsets: start..range.end,
            max_bytes,
        })
    }
}
