//! The keys of a segment, as [`SectionKind::Keys`](super::SectionKind::Keys): 20 bytes for each record with a key, sorted by
//! hash, then by offset.
//!
//! | bytes | what |
//! |---|---|
//! | 16 | SipHash-2-4 of the key with 128 bits of result, little endian; the hash key is the topic's id |
//! | 4 | offset of the record less the segment's base offset, u32 big endian; the highest bit marks a tombstone |
//!
//! All segments of a topic share the hash key, so that a merge of sorted sections finds the records that newer ones replace.

use bytes::Bytes;
use siphasher::sip128::SipHasher24;
use strandline_types::{Offset, TopicId};

const ENTRY_BYTES: usize = 20;
/// A segment with more keys gets no section: a copy holds its keys in memory until the side object is uploaded.
const MAX_SECTION_BYTES: usize = 16 << 20;
const TOMBSTONE: u32 = 1 << 31;

type Entry = [u8; ENTRY_BYTES];

/// Gathers the keys of one segment.
#[derive(Debug)]
pub struct SegmentKeys {
    hash_key: [u64; 2],
    base_offset: Offset,
    /// `None` once there is an entry too many.
    entries: Option<Vec<Entry>>,
}

impl SegmentKeys {
    pub fn new(topic: TopicId, base_offset: Offset) -> Self {
        Self {
            hash_key: hash_key(topic),
            base_offset,
            entries: Some(Vec::new()),
        }
    }

    /// Notes a record. One beyond the limit, or too far from the segment's base, ends the gathering.
    pub fn note(&mut self, key: &[u8], offset: Offset, value: Option<&[u8]>) {
        let Some(entries) = &mut self.entries else {
            return;
        };
        let delta = u32::try_from(offset.saturating_sub(self.base_offset));
        let delta = delta.ok().filter(|delta| *delta < TOMBSTONE);
        let has_space = entries.len() < MAX_SECTION_BYTES / ENTRY_BYTES;
        let Some(delta) = delta.filter(|_| has_space) else {
            self.entries = None;
            return;
        };
        let flag = if value.is_none() { TOMBSTONE } else { 0 };
        let mut entry = [0; ENTRY_BYTES];
        let hash = sip_hash(self.hash_key, key).into_iter();
        let bytes = hash.chain((delta | flag).to_be_bytes());
        for (place, byte) in entry.iter_mut().zip(bytes) {
            *place = byte;
        }
        entries.push(entry);
    }

    /// The section; `None` for a segment with too many keys.
    pub fn finish(self) -> Option<Bytes> {
        let mut entries = self.entries?;
        entries.sort_unstable_by_key(|entry| {
            let [hash @ .., a, b, c, d] = *entry;
            (hash, u32::from_be_bytes([a, b, c, d]) & !TOMBSTONE)
        });
        Some(entries.into_flattened().into())
    }
}

/// The hash of a key within its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u64, u64);

impl KeyHash {
    pub fn of(topic: TopicId, key: &[u8]) -> Self {
        Self::from_bytes(sip_hash(hash_key(topic), key))
    }

    fn from_bytes(bytes: [u8; 16]) -> Self {
        let hash = u128::from_be_bytes(bytes);
        Self((hash >> 64) as u64, hash as u64)
    }
}

/// The hash and the offset of each record in a section, and whether it is a tombstone.
pub fn decode_keys(
    section: &[u8],
    base_offset: Offset,
) -> impl Iterator<Item = (KeyHash, Offset, bool)> {
    section
        .as_chunks::<ENTRY_BYTES>()
        .0
        .iter()
        .map(move |&[hash @ .., a, b, c, d]| {
            let delta = u32::from_be_bytes([a, b, c, d]);
            (
                KeyHash::from_bytes(hash),
                base_offset.saturating_add((delta & !TOMBSTONE).into()),
                delta & TOMBSTONE != 0,
            )
        })
}

fn hash_key(topic: TopicId) -> [u64; 2] {
    <[u64; 2]>::from(topic.0.as_u64_pair()).map(u64::swap_bytes)
}

fn sip_hash([first, second]: [u64; 2], key: &[u8]) -> [u8; 16] {
    let hasher = SipHasher24::new_with_keys(first, second);
    hasher.hash(key).as_bytes()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// The hash key of SipHash's published results: bytes 0 to 15.
    const TOPIC: TopicId = TopicId(Uuid::from_u128(0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f));

    #[test]
    fn hashes_are_those_that_siphash_publishes() {
        let key = SegmentKeys::new(TOPIC, 0).hash_key;
        let bytes: Vec<u8> = (0..15).collect();
        for (length, wanted) in [
            (0, 0xa381_7f04_ba25_a8e6_6df6_7214_c755_0293_u128),
            (1, 0xda87_c1d8_6b99_af44_3476_5911_9b22_fc45),
            (8, 0x3b62_a9ba_6258_f561_0f83_e264_f314_97b4),
            (15, 0x5493_e999_33b0_a811_7e08_ec0f_97cf_c3d9),
        ] {
            let hash = sip_hash(key, &bytes[..length]);
            assert_eq!(u128::from_be_bytes(hash), wanted, "{length}");
        }
    }

    #[test]
    fn entries_are_sorted_by_hash_then_by_offset_and_mark_tombstones() {
        let mut keys = SegmentKeys::new(TOPIC, 100);
        keys.note(b"\0", 101, Some(b"value"));
        keys.note(b"", 102, None);
        keys.note(b"", 107, Some(b""));
        let section = keys.finish().unwrap();
        let entries: Vec<(u8, u32)> = section
            .chunks(ENTRY_BYTES)
            .map(|e| (e[0], u32::from_be_bytes(e[16..].try_into().unwrap())))
            .collect();
        assert_eq!(entries, [(0xa3, TOMBSTONE | 2), (0xa3, 7), (0xda, 1)]);
    }

    #[test]
    fn a_segment_with_too_many_keys_has_no_section() {
        let most = (MAX_SECTION_BYTES / ENTRY_BYTES) as Offset;
        let mut keys = SegmentKeys::new(TOPIC, 0);
        for offset in 0..most {
            keys.note(b"key", offset, None);
        }
        assert!(
            keys.entries
                .as_ref()
                .is_some_and(|e| e.len() == most as usize)
        );
        keys.note(b"key", most, None);
        assert_eq!(keys.finish(), None);
    }
}
