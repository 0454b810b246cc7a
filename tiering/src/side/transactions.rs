//! The transactions of a compacted segment, as [`SectionKind::Transactions`](super::SectionKind::Transactions). A marker may be removed
//! only when no segment has records of its transaction (KAFKA-8351); these sections tell that without a read of the records.
//!
//! Each transaction with records or a marker in the segment has five i64, big endian, in the order of first offsets: the producer id, the first and the
//! last offset of its batches with records, the offset of its marker, and the marker's delete horizon in ms. An absent part is −1.

use std::collections::HashMap;

use bytes::Bytes;
use strandline_types::{Offset, TimestampMs};

/// A segment with more transactions gets no section.
const MAX_SECTION_BYTES: usize = 16 << 20;
const ABSENT: i64 = -1;

type Entry = [i64; 5];

/// For each transaction of a section: the producer id, the offset of its first record, and that of its marker.
pub fn decode_transactions(
    section: &[u8],
) -> impl Iterator<Item = (i64, Option<Offset>, Option<Offset>)> {
    section.as_chunks().0.as_chunks().0.iter().map(|entry| {
        let [producer_id, first, _, marker, _]: Entry = entry.map(i64::from_be_bytes);
        (
            producer_id,
            (first != ABSENT).then_some(first),
            (marker != ABSENT).then_some(marker),
        )
    })
}

/// Gathers the transactions of one segment.
#[derive(Debug, Default)]
pub struct SegmentTransactions {
    entries: Vec<Entry>,
    /// By producer id: the entry that has no marker yet.
    open: HashMap<i64, usize>,
    has_too_many: bool,
}

impl SegmentTransactions {
    /// Notes a batch that has records, committed or aborted.
    pub fn note_data(&mut self, producer_id: i64, base_offset: Offset, last_offset: Offset) {
        if let Some([_, first, last, ..]) = self.open_entry(producer_id) {
            if *first == ABSENT {
                *first = base_offset;
            }
            *last = last_offset;
        }
    }

    pub fn note_marker(
        &mut self,
        producer_id: i64,
        offset: Offset,
        delete_horizon_ms: Option<TimestampMs>,
    ) {
        if let Some([.., marker, horizon]) = self.open_entry(producer_id) {
            (*marker, *horizon) = (offset, delete_horizon_ms.unwrap_or(ABSENT));
        }
        self.open.remove(&producer_id);
    }

    /// The section; `None` for a segment with too many transactions.
    pub fn finish(self) -> Option<Bytes> {
        let numbers = self.entries.into_iter().flatten();
        (!self.has_too_many).then(|| numbers.flat_map(i64::to_be_bytes).collect())
    }

    fn open_entry(&mut self, producer_id: i64) -> Option<&mut Entry> {
        if let Some(index) = self.open.get(&producer_id) {
            return self.entries.get_mut(*index);
        }
        if (self.entries.len() + 1) * size_of::<Entry>() > MAX_SECTION_BYTES {
            self.has_too_many = true;
            return None;
        }
        self.open.insert(producer_id, self.entries.len());
        self.entries
            .push([producer_id, ABSENT, ABSENT, ABSENT, ABSENT]);
        self.entries.last_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_transaction_has_one_entry_with_the_parts_that_the_segment_holds() {
        let mut found = SegmentTransactions::default();
        found.note_marker(7, 10, Some(5000));
        found.note_data(7, 11, 12);
        found.note_data(8, 13, 13);
        found.note_data(7, 14, 16);
        found.note_marker(7, 17, None);
        let entries = [
            [7, -1, -1, 10, 5000],
            [7, 11, 16, 17, -1],
            [8, 13, 13, -1, -1],
        ];
        let bytes = entries.into_iter().flatten().flat_map(i64::to_be_bytes);
        assert_eq!(found.finish(), Some(bytes.collect()));
    }

    #[test]
    fn a_segment_with_too_many_transactions_has_no_section() {
        let mut found = SegmentTransactions::default();
        for offset in 0..=MAX_SECTION_BYTES / size_of::<Entry>() {
            found.note_marker(1, offset as Offset, None);
        }
        assert_eq!(found.finish(), None);
    }
}
