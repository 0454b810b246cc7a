//! Finds the dead records of a log from the hashes of its keys, in bounded memory.
//!
//! Keys are gathered in a buffer. A full buffer is sorted, and keeps the newest record of each key. If
//! that frees too little, the pass leaves the highest hashes to the next pass.
//!
//! The caller feeds the [`overlap_groups`](super::overlap_groups) from the newest to the oldest. So a
//! tombstone meets a value of each group that has any, and a marker is known before its records.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use roaring::RoaringTreemap;
use strandline_types::Offset;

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
}

impl DeadRecords {
    pub fn contains(&self, offset: Offset) -> bool {
        self.superseded.contains(offset as u64) || self.deleted.contains(offset as u64)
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
        if self.keys.len() >= self.max_keys {
            self.deduplicate();
            let kept = self.max_keys - self.max_keys / 4;
            self.until = self.keys.get(kept).map(|key| key.hash).or(self.until);
            self.keys.truncate(kept);
        }
    }

    fn deduplicate(&mut self) {
        self.keys.sort_unstable();
        self.keys.dedup_by(|older, newest| {
            // Overlapping segments have the same record twice.
            if older.hash == newest.hash && older.offset() < newest.offset() {
                let dead = if newest.is_tombstone() {
                    &mut self.dead.deleted
                } else {
                    &mut self.dead.superseded
                };
                dead.insert(older.offset());
            }
            older.hash == newest.hash
        });
    }
}
