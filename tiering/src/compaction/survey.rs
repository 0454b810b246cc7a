//! Finds the dead records of a log from the hashes of its keys, in bounded memory.
//!
//! Keys are gathered in a buffer. A full buffer is sorted, and keeps the newest record of each key. If
//! that frees too little, the pass leaves the highest hashes to the next pass.
//!
//! Where the last round has left no superseded record, only the keys of the new segments are gathered,
//! and the older records are looked up among them. A log with more keys than the buffer always leaves none.
//!
//! The caller feeds the [`overlap_groups`](super::overlap_groups) from the newest to the oldest. So a
//! tombstone meets a value of each group that has any, and a marker is known before its records.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use roaring::RoaringTreemap;
use strandline_metadata::CompactionState;
use strandline_types::{Offset, RemoteLogSegmentMetadata};

use super::plan::RoundPlan;
use crate::side::KeyHash;

const MIN_KEYS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: KeyHash,
    /// Twice the offset, plus one for a tombstone.
    place: Reverse<u64>,
}

impl Key {
    fn offset(self) -> u64 {
        self.place.0 >> 1
    }

    fn is_tombstone(self) -> bool {
        self.place.0 & 1 == 1
    }
}

/// The result of a [`Survey`]. Aborted records and those without a key need no look-up, and may be absent.
#[derive(Debug, Default)]
pub struct DeadRecords {
    /// These may stay if they are few.
    pub(super) superseded: RoaringTreemap,
    /// Deleted values, aborted records, and expired tombstones and markers. Their segments are always rewritten.
    pub(super) deleted: RoaringTreemap,
    /// The number of records of each group, by its base offset.
    pub(super) records: BTreeMap<Offset, u64>,
    /// The last tombstone or unneeded marker that stays.
    pub(super) last_unexpired: Option<Offset>,
    pub(super) has_needed_markers: bool,
    /// The keys of the whole log would take several passes, so no superseded record may stay.
    pub(super) exceeds_memory: bool,
}

impl DeadRecords {
    pub fn contains(&self, offset: Offset) -> bool {
        self.superseded.contains(offset as u64) || self.deleted.contains(offset as u64)
    }

    fn replace(&mut self, older: Key, newest: Key) {
        let dead = if newest.is_tombstone() {
            &mut self.deleted
        } else {
            &mut self.superseded
        };
        dead.insert(older.offset());
    }

    fn expire(&mut self, offset: u64, plan: &RoundPlan) {
        if (offset as Offset) < plan.removal_offset {
            self.deleted.insert(offset);
        } else {
            self.last_unexpired = self.last_unexpired.max(Some(offset as Offset));
        }
    }
}

#[derive(Debug)]
pub struct Survey {
    plan: RoundPlan,
    keys: Vec<Key>,
    max_keys: usize,
    is_sorted: bool,
    /// No two records below this offset have the same key.
    distinct_below: Offset,
    /// The hashes of this pass; the end is exclusive.
    from: KeyHash,
    until: Option<KeyHash>,
    records: u64,
    /// By producer id: in this group, the last batch without a marker and the first marker; in later groups, the first marker.
    open: HashMap<i64, Offset>,
    first_markers: HashMap<i64, Offset>,
    later_markers: HashMap<i64, Offset>,
    markers: RoaringTreemap,
    needed_markers: RoaringTreemap,
    dead: DeadRecords,
}

impl Survey {
    pub fn new(plan: RoundPlan, memory_bytes: usize) -> Self {
        Self {
            plan,
            keys: Vec::new(),
            max_keys: (memory_bytes / size_of::<Key>()).max(MIN_KEYS),
            is_sorted: true,
            distinct_below: 0,
            from: KeyHash::default(),
            until: None,
            records: 0,
            open: HashMap::new(),
            first_markers: HashMap::new(),
            later_markers: HashMap::new(),
            markers: RoaringTreemap::new(),
            needed_markers: RoaringTreemap::new(),
            dead: DeadRecords::default(),
        }
    }

    /// The survey that builds on the result of the last round.
    #[must_use]
    pub fn after(
        mut self,
        state: &CompactionState,
        groups: &[&[RemoteLogSegmentMetadata]],
    ) -> Self {
        if state.superseded_since_ms.is_none() {
            let is_clean = |group: &&&[RemoteLogSegmentMetadata]| {
                group
                    .iter()
                    .all(|segment| segment.end_offset <= state.cleaned_offset)
            };
            let clean = groups.iter().take_while(is_clean).flat_map(|group| *group);
            self.distinct_below = clean.map(|segment| segment.end_offset).max().unwrap_or(0);
        }
        self
    }

    /// Notes a record that is not aborted. Within a group, any order will do.
    pub fn note_value(&mut self, hash: KeyHash, offset: Offset) {
        self.note_key(Key {
            hash,
            place: Reverse((offset as u64) << 1),
        });
    }

    pub fn note_tombstone(&mut self, hash: KeyHash, offset: Offset) {
        self.note_key(Key {
            hash,
            place: Reverse((offset as u64) << 1 | 1),
        });
    }

    /// Notes an aborted record, or one without a key.
    pub fn note_garbage(&mut self, offset: Offset) {
        if offset < self.plan.end_offset {
            self.dead.deleted.insert(offset as u64);
        }
    }

    /// Notes a record of a transaction. These and the markers of one producer must come in the order of their segment.
    pub fn note_transactional(&mut self, producer_id: i64, offset: Offset) {
        let last = self.open.entry(producer_id).or_default();
        *last = offset.max(*last);
    }

    pub fn note_marker(&mut self, producer_id: i64, offset: Offset) {
        if offset >= self.plan.end_offset {
            return;
        }
        self.markers.insert(offset as u64);
        self.first_markers.entry(producer_id).or_insert(offset);
        if let Some(last) = self.open.get(&producer_id) {
            self.needed_markers.insert(offset as u64);
            // An overlapping segment repeats earlier markers.
            if *last < offset {
                self.open.remove(&producer_id);
            }
        }
    }

    pub fn end_group(&mut self, base_offset: Offset) {
        self.dead
            .records
            .insert(base_offset, std::mem::take(&mut self.records));
        self.needed_markers.extend(
            self.open
                .drain()
                .filter_map(|(producer_id, _)| Some(*self.later_markers.get(&producer_id)? as u64)),
        );
        self.later_markers.extend(self.first_markers.drain());
    }

    /// `None`: the caller must feed all groups again.
    pub fn end_pass(&mut self) -> Option<DeadRecords> {
        self.deduplicate();
        for tombstone in self.keys.drain(..).filter(|key| key.is_tombstone()) {
            self.dead.expire(tombstone.offset(), &self.plan);
        }
        self.later_markers.clear();
        if let Some(next) = self.until.take() {
            self.from = next;
            return None;
        }
        for marker in &self.markers - &self.needed_markers {
            self.dead.expire(marker, &self.plan);
        }
        self.dead.has_needed_markers = !self.needed_markers.is_empty();
        let dead = self.dead.superseded.len() + self.dead.deleted.len();
        let live = self.dead.records.values().sum::<u64>().saturating_sub(dead);
        self.dead.exceeds_memory = live > self.kept_keys() as u64;
        Some(std::mem::take(&mut self.dead))
    }

    fn note_key(&mut self, key: Key) {
        self.records += 1;
        if key.offset() as Offset >= self.plan.end_offset
            || key.hash < self.from
            || self.until.is_some_and(|until| key.hash >= until)
        {
            return;
        }
        if (key.offset() as Offset) < self.distinct_below {
            return self.look_up(key);
        }
        // Growing step by step would hold two large buffers at once. The system provides the pages as they are used.
        if self.keys.len() == self.max_keys / 64
            && self
                .keys
                .try_reserve_exact(self.max_keys - self.keys.len())
                .is_err()
        {
            self.max_keys = self.keys.len().max(MIN_KEYS);
        }
        self.keys.push(key);
        self.is_sorted = false;
        if self.keys.len() >= self.max_keys {
            self.deduplicate();
            let kept = self.kept_keys();
            self.until = self.keys.get(kept).map(|key| key.hash).or(self.until);
            self.keys.truncate(kept);
        }
    }

    /// The keys that a full buffer keeps.
    fn kept_keys(&self) -> usize {
        self.max_keys - self.max_keys / 4
    }

    /// All newer keys of this pass have been gathered.
    fn look_up(&mut self, key: Key) {
        self.deduplicate();
        let found = self
            .keys
            .binary_search_by_key(&key.hash, |newer| newer.hash);
        match found.ok().and_then(|index| self.keys.get(index)) {
            Some(newest) => self.dead.replace(key, *newest),
            None if key.is_tombstone() => self.dead.expire(key.offset(), &self.plan),
            None => {}
        }
    }

    fn deduplicate(&mut self) {
        if std::mem::replace(&mut self.is_sorted, true) {
            return;
        }
        self.keys.sort_unstable();
        self.keys.dedup_by(|older, newest| {
            // Overlapping segments have the same record twice.
            if older.hash == newest.hash && older.offset() < newest.offset() {
                self.dead.replace(*older, *newest);
            }
            older.hash == newest.hash
        });
    }
}
