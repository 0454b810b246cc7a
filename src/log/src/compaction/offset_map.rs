//! The newest offset of each key in the part of a log that is being cleaned.
//!
//! The map keeps a hash of 16 bytes in place of the key, as Kafka does, so that an entry takes 24 bytes however long its key
//! is. Two keys with the same hash would lose a record: the hash is keyed with numbers that no client knows.

use std::hash::{BuildHasher, Hasher, RandomState};

use strandline_types::Offset;

use super::stretches::{STRETCH_BYTES, Stretches};

/// Two words of the hash, and the offset plus one: a slot of zeros is free.
type Slot = [u64; 3];

pub const SLOT_BYTES: usize = size_of::<Slot>();
/// Of ten slots, so many are used at most: searches in a fuller table take long.
const USED_OF_TEN: usize = 9;
const FEWEST_SLOTS: usize = 2;
/// A log with few keys gets a table of this part of the memory, which stays in the processor's cache.
const SMALL_PART: usize = 64;
const MOST_STRETCHES: usize = 1 << 16;

#[derive(Debug)]
pub(crate) struct OffsetMap {
    slots: Vec<Slot>,
    small_slots: usize,
    most_slots: usize,
    used: usize,
    hashers: [RandomState; 2],
    stretches: Stretches,
    most_stretches: usize,
}

impl OffsetMap {
    /// A map that takes at most so many bytes, from [`OffsetMap::clear`] to [`OffsetMap::release`].
    pub fn new(memory_bytes: usize) -> Self {
        let part = memory_bytes / SMALL_PART;
        let most_stretches = (part / STRETCH_BYTES).min(MOST_STRETCHES);
        let slots = memory_bytes.saturating_sub(2 * part) / SLOT_BYTES;
        Self {
            slots: Vec::new(),
            small_slots: (part / SLOT_BYTES).max(FEWEST_SLOTS),
            most_slots: slots.max(FEWEST_SLOTS),
            used: 0,
            hashers: [RandomState::new(), RandomState::new()],
            stretches: Stretches::default(),
            most_stretches,
        }
    }

    pub fn len(&self) -> usize {
        self.used
    }

    /// Forgets all keys, and takes those of the records from `first_offset` to `end_offset`, exclusive.
    pub fn clear(&mut self, first_offset: Offset, end_offset: Offset) {
        self.release();
        // The allocator keeps a freed table for its thread, so a small log gets a small one.
        let offsets = end_offset.saturating_sub(first_offset).max(1) as usize;
        self.slots = vec![[0; 3]; self.small_slots.min(offsets.saturating_mul(2))];
        let stretches = self.most_stretches.min(offsets.saturating_add(1));
        self.stretches = Stretches::new(first_offset, end_offset, stretches);
    }

    /// Forgets all keys and frees the memory.
    pub fn release(&mut self) {
        self.slots = Vec::new();
        self.stretches = Stretches::default();
        self.used = 0;
    }

    /// Whether a new key needs a larger table.
    fn is_full(&self) -> bool {
        let count = self.slots.len();
        self.used >= (count / 10 * USED_OF_TEN + count % 10 * USED_OF_TEN / 10).max(1)
    }

    /// Moves all keys to the large table. The system gives zeroed memory a page at a time.
    fn grow(&mut self) {
        let large = vec![[0; 3]; self.most_slots];
        for slot in std::mem::replace(&mut self.slots, large) {
            let [first, second, _] = slot;
            let at = self.find([first, second]).filter(|_| !is_free(&slot));
            if let Some(place) = at.and_then(|at| self.slots.get_mut(at)) {
                *place = slot;
            }
        }
    }

    /// Notes that the newest record of `key` is at `offset`. Returns `false` if the key is new and the map is full.
    pub fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        let hash = self.hash(key);
        let [first, second] = hash;
        loop {
            let Some(at) = self.find(hash) else {
                return false;
            };
            let before = self.slots.get(at).and_then(stored);
            if before.is_none() && self.is_full() {
                if self.slots.len() >= self.most_slots {
                    return false;
                }
                self.grow();
                continue;
            }
            if let Some(slot) = self.slots.get_mut(at) {
                *slot = [first, second, offset.saturating_add(1).max(1) as u64];
            }
            self.used += usize::from(before.is_none());
            self.stretches.note(offset, before);
            return true;
        }
    }

    /// Whether newer records have replaced all from `first` to `last`. May say `false` where they have.
    pub fn has_replaced(&self, first: Offset, last: Offset) -> bool {
        self.stretches.have_none(first, last)
    }

    /// The offset of the newest record of `key`, if the map knows one.
    pub fn get(&self, key: &[u8]) -> Option<Offset> {
        stored(self.slots.get(self.find(self.hash(key))?)?)
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.hashers.each_ref().map(|state| {
            let mut hasher = state.build_hasher();
            hasher.write(key);
            hasher.finish()
        })
    }

    /// The slot of a hash, or the free one where the hash belongs. There is always a free one, so the search ends.
    fn find(&self, hash: [u64; 2]) -> Option<usize> {
        let count = self.slots.len();
        let [first, second] = hash;
        let scaled = (u128::from(first) * count as u128) >> 64;
        let mut at = usize::try_from(scaled).ok()?;
        for _ in 0..count {
            let slot = self.slots.get(at)?;
            if is_free(slot) || slot.starts_with(&[first, second]) {
                return Some(at);
            }
            at = if at + 1 == count { 0 } else { at + 1 };
        }
        None
    }
}

fn is_free(slot: &Slot) -> bool {
    stored(slot).is_none()
}

fn stored(slot: &Slot) -> Option<Offset> {
    let [.., stored] = *slot;
    stored.checked_sub(1).map(|offset| offset as Offset)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn the_newest_offset_of_each_key_is_found_until_the_map_is_full() {
        let mut map = OffsetMap::new(1000 * SLOT_BYTES);
        map.clear(0, 10_000);
        let mut model = HashMap::new();
        for offset in 0.. {
            let key = format!("key {}", offset * 7 % 5000);
            if !map.put(key.as_bytes(), offset) {
                break;
            }
            model.insert(key, offset);
        }
        assert!((860..=900).contains(&map.len()), "{}", map.len());
        assert_eq!(map.slots.len(), map.most_slots);
        assert_eq!(map.get(b"another"), None);
        let known = model.keys().next().unwrap().clone();
        assert!(map.put(known.as_bytes(), 9000), "a known key needs no room");
        model.insert(known, 9000);
        assert_eq!(map.len(), model.len());
        for (key, offset) in &model {
            assert_eq!(map.get(key.as_bytes()), Some(*offset), "{key}");
        }
        assert!(map.has_replaced(1000, 8000) && !map.has_replaced(1000, 9000));
        map.clear(0, 10);
        assert_eq!((map.get(b"key 3"), map.len()), (None, 0));
        assert!(map.put(b"", 0));
        assert_eq!(map.get(b""), Some(0));
    }

    #[test]
    fn few_keys_stay_in_a_small_table() {
        let mut map = OffsetMap::new(64 << 20);
        map.clear(0, 1 << 40);
        for offset in 0..100_000_i64 {
            assert!(map.put(&(offset % 30_000).to_be_bytes(), offset << 20));
        }
        assert_eq!(map.slots.len(), (1 << 20) / SLOT_BYTES);
        assert!(map.has_replaced(0, 69_000 << 20));
        assert!(!map.has_replaced(0, 70_100 << 20));
    }

    #[test]
    fn the_table_of_a_short_log_has_two_slots_for_each_offset() {
        let mut map = OffsetMap::new(64 << 20);
        for offsets in [1, 2, 9, 1000] {
            map.clear(500, 500 + offsets);
            for offset in 500..500 + offsets {
                assert!(map.put(&offset.to_be_bytes(), offset));
                assert!(!map.has_replaced(offset, offset));
            }
            assert_eq!(map.slots.len(), 2 * offsets as usize);
            assert_eq!(map.get(&500_i64.to_be_bytes()), Some(500));
        }
    }

    #[test]
    fn the_smallest_map_takes_one_key_so_that_every_round_advances() {
        let mut map = OffsetMap::new(0);
        map.clear(0, 10);
        assert!(map.put(b"a", 5) && !map.put(b"b", 6) && map.put(b"a", 7));
        assert_eq!((map.get(b"a"), map.get(b"b")), (Some(7), None));
        map.release();
        assert_eq!(map.get(b"a"), None);
    }
}
