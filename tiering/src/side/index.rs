//! The part of a side object that fetches keep in memory: about 32 KiB for each GiB of records.
//!
//! Positions are hints. A wrong offset index costs requests, and never records.

use std::ops::Range;

use bytes::Bytes;
use strandline_types::{Offset, RemoteLogSegmentMetadata};

use super::{SectionKind, SideObject, u32_at};

const ENTRIES: u64 = 1024;
/// A seek downloads from the entry before its offset. With shorter intervals, the default cache would
/// not hold the indexes of 1 000 full segments.
const MAX_INTERVAL_BYTES: u64 = 512 << 10;
/// A bundled segment up to this size is one chunk, which can be requested before its side object is known.
const MAX_WHOLE_BYTES: u64 = 1 << 20;
/// The number of such a chunk in the caches.
const WHOLE: u64 = u64::MAX;

#[derive(Debug, Default)]
pub(crate) struct SegmentIndex {
    base_offset: Offset,
    log_bytes: u64,
    pub chunk_bytes: u64,
    checksums: Vec<u32>,
    is_whole: bool,
    /// The relative last offset and the position of some batches. For a Parquet file, the relative base
    /// offset and the position of every block.
    entries: Vec<(u32, u32)>,
    /// For each entry of a Parquet file, the memory of the block after its decoding.
    decoded_bytes: Option<Vec<u32>>,
    pub aborted_transactions: Bytes,
}

/// Bytes of a log object that have a checksum: a chunk, or the end of one.
#[derive(Clone, Debug)]
pub(crate) struct ChunkRange {
    pub number: u64,
    /// The bytes of the chunk before `positions`.
    pub skipped_bytes: u64,
    pub positions: Range<u64>,
    pub crc: u32,
}

impl ChunkRange {
    /// Of a segment that is read as one chunk.
    pub fn whole(segment: &RemoteLogSegmentMetadata) -> Option<Self> {
        let (extent, _) = segment.extents().next()?;
        (segment.bundle().is_some()
            && extent.length == segment.log_bytes()
            && extent.length <= MAX_WHOLE_BYTES)
            .then_some(Self {
                number: WHOLE,
                skipped_bytes: 0,
                positions: 0..extent.length,
                crc: extent.crc32c,
            })
    }

    pub fn of(segment: &RemoteLogSegmentMetadata, side: &SideObject, number: u64) -> Option<Self> {
        let crc = side.chunk_checksum(number)?;
        let start = number * side.chunk_bytes;
        Some(Self {
            number,
            skipped_bytes: 0,
            positions: start..segment.log_bytes().min(start + side.chunk_bytes),
            crc,
        })
    }

    pub fn bytes(&self) -> u64 {
        self.positions.end.saturating_sub(self.positions.start)
    }
}

impl SegmentIndex {
    pub fn new(segment: &RemoteLogSegmentMetadata, side: &SideObject) -> Self {
        let log_bytes = segment.log_bytes();
        let all = side.section(SectionKind::OffsetIndex).unwrap_or_default();
        // The last batch of each interval is kept, so that a turn can end close to the end of a chunk.
        let interval_bits = log_bytes
            .div_ceil(ENTRIES)
            .min(MAX_INTERVAL_BYTES)
            .next_power_of_two()
            .trailing_zeros();
        let mut entries: Vec<(u32, u32)> = Vec::new();
        for entry in all.as_chunks::<8>().0 {
            let position = u32_at(entry, 4);
            if u64::from(position) < log_bytes
                && entries.last().is_none_or(|last| last.1 < position)
            {
                entries.pop_if(|last| u64::from(last.1 ^ position) >> interval_bits == 0);
                entries.push((u32_at(entry, 0), position));
            }
        }
        let decoded_bytes = side.parquet_summary().map(|summary| {
            let blocks = summary.blocks.iter();
            let narrow = |value: i64| u32::try_from(value).unwrap_or(u32::MAX);
            entries = Vec::from_iter(blocks.clone().map(|block| {
                let relative = block.base_offset.saturating_sub(segment.base_offset);
                (narrow(relative), narrow(block.position as i64))
            }));
            blocks.map(|block| block.decoded_bytes).collect()
        });
        entries.shrink_to_fit();
        let whole = ChunkRange::whole(segment);
        Self {
            base_offset: segment.base_offset,
            log_bytes,
            entries,
            decoded_bytes,
            is_whole: whole.is_some(),
            chunk_bytes: whole.as_ref().map_or(side.chunk_bytes, ChunkRange::bytes),
            checksums: whole.map_or_else(|| side.chunk_checksums.clone(), |whole| vec![whole.crc]),
            // A slice would keep the whole side object in memory.
            aborted_transactions: Bytes::copy_from_slice(
                &side
                    .section(SectionKind::AbortedTransactions)
                    .unwrap_or_default(),
            ),
        }
    }

    pub fn weight(&self) -> usize {
        self.entries.len() * if self.is_parquet() { 12 } else { 8 }
            + self.checksums.len() * 4
            + self.aborted_transactions.len()
            + super::CACHE_ENTRY_BYTES
    }

    /// The chunks that have any of these positions.
    pub fn chunks(&self, positions: Range<u64>) -> impl Iterator<Item = ChunkRange> {
        let first = positions.start.checked_div(self.chunk_bytes).unwrap_or(0);
        self.checksums
            .iter()
            .skip(first as usize)
            .zip(first..)
            .map_while(move |(crc, number)| {
                let start = number * self.chunk_bytes;
                (start.max(positions.start) < positions.end.min(self.log_bytes)).then(|| {
                    ChunkRange {
                        number: if self.is_whole { WHOLE } else { number },
                        skipped_bytes: 0,
                        positions: start..self.log_bytes.min(start + self.chunk_bytes),
                        crc: *crc,
                    }
                })
            })
    }

    /// Batches that include the one with `offset`, or the first behind it.
    pub fn positions_around(&self, offset: Offset) -> Range<u64> {
        let relative = offset.saturating_sub(self.base_offset);
        let after = self
            .entries
            .partition_point(|entry| i64::from(entry.0) <= relative);
        let start = after.checked_sub(1).map_or(0, |entry| self.position(entry));
        if self.is_parquet() {
            return start..self.position(after.max(1));
        }
        start..self.position(after + usize::from(relative > 0))
    }

    pub fn is_parquet(&self) -> bool {
        self.decoded_bytes.is_some()
    }

    /// The end and the decoded memory of each block that begins within `positions`. A plain segment has none.
    fn blocks(&self, positions: Range<u64>) -> impl Iterator<Item = (u64, u64)> {
        let [first, end] = [positions.start, positions.end].map(|position| {
            self.entries
                .partition_point(|entry| u64::from(entry.1) < position)
        });
        let sizes = self.decoded_bytes.as_ref();
        let sizes = sizes.and_then(|all| all.get(first..end));
        (first + 1..)
            .zip(sizes.unwrap_or_default())
            .map(|(next, bytes)| (self.position(next), u64::from(*bytes)))
    }

    /// The memory that the blocks which begin within `positions` need beside their chunks.
    pub fn decoded_bytes(&self, positions: Range<u64>) -> u64 {
        self.blocks(positions).map(|(_, bytes)| bytes).sum()
    }

    /// The end of the first blocks within `positions` that fit into `memory_bytes` with their chunks.
    pub fn end_of_fitting_blocks(&self, positions: Range<u64>, memory_bytes: u64) -> u64 {
        let start = positions.start;
        // The first and the last chunk reach beyond the blocks.
        let mut needed_bytes = self.log_bytes.min(2 * self.chunk_bytes);
        let fitting = self.blocks(positions).take_while(|(end, decoded_bytes)| {
            needed_bytes += decoded_bytes;
            needed_bytes + end.saturating_sub(start) <= memory_bytes
        });
        fitting.last().map_or(start, |(end, _)| end)
    }

    /// The start of the first known batch behind `position`, or the end of the segment.
    pub fn boundary_after(&self, position: u64) -> u64 {
        self.position(
            self.entries
                .partition_point(|entry| u64::from(entry.1) <= position),
        )
    }

    /// The last such boundary at or before `position`.
    pub fn boundary_before(&self, position: u64) -> u64 {
        if position >= self.log_bytes {
            return self.log_bytes;
        }
        self.entries
            .partition_point(|entry| u64::from(entry.1) <= position)
            .checked_sub(1)
            .map_or(0, |entry| self.position(entry))
    }

    fn position(&self, entry: usize) -> u64 {
        self.entries
            .get(entry)
            .map_or(self.log_bytes, |entry| entry.1.into())
    }
}
