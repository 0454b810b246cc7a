//! The facts about a file, and the places of its blocks. The side object has both, so neither a
//! fetch nor the table reads the end of the file.

use minicbor::{Decode, Encode};

use crate::BlockHeader;
use crate::block::widened;
use crate::parquet::RowBounds;
use crate::varint::{Cursor, put_signed, put_unsigned};

/// A file names at most so many ranges of omitted offsets. The last range takes in all further ones.
const MAX_OMITTED_RANGES: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct FileFacts {
    /// No record below this offset has a row, because another file has it or it is deleted.
    #[n(0)]
    pub rows_from: i64,
    #[n(1)]
    pub rows: u64,
    /// The least and the greatest offset of a row.
    #[n(2)]
    pub offsets: Option<(i64, i64)>,
    /// The same for the timestamps, in microseconds.
    #[n(3)]
    pub timestamps: Option<(i64, i64)>,
    #[n(4)]
    pub null_timestamps: u64,
    /// The length and the CRC-32C of the plain segment from which the file was made.
    #[n(5)]
    pub segment_bytes: u64,
    #[n(6)]
    pub segment_crc: u32,
    /// Offsets with committed records that have no rows. Each end is exclusive.
    #[n(7)]
    pub omitted: Vec<(i64, i64)>,
}

impl FileFacts {
    pub(crate) fn add_rows(&mut self, bounds: RowBounds) {
        let join = |own: &mut Option<_>, other: Option<(i64, i64)>| {
            for value in other.into_iter().flat_map(<[i64; 2]>::from) {
                *own = Some(widened(*own, value));
            }
        };
        join(&mut self.offsets, bounds.offsets);
        join(&mut self.timestamps, bounds.timestamps);
        self.rows += bounds.rows;
        self.null_timestamps += bounds.null_timestamps;
    }

    pub(crate) fn add_omitted(&mut self, start: i64, end: i64) {
        let is_full = self.omitted.len() >= MAX_OMITTED_RANGES;
        match self.omitted.last_mut() {
            Some(last) if is_full || last.1 == start => last.1 = end,
            _ => self.omitted.push((start.max(self.rows_from), end)),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        // Encoding into memory cannot fail.
        minicbor::to_vec(self).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockEntry {
    pub position: u64,
    pub base_offset: i64,
    /// Inclusive.
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    /// An estimate of the size of the decoded batches.
    pub decoded_bytes: u32,
}

impl BlockEntry {
    pub(crate) fn of(position: u64, header: &BlockHeader) -> Self {
        Self {
            position,
            base_offset: header.base_offset,
            last_offset: header.last_offset,
            max_timestamp_ms: header.max_timestamp_ms,
            decoded_bytes: header.decoded_bytes,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSummary {
    pub facts: FileFacts,
    pub blocks: Vec<BlockEntry>,
}

impl FileSummary {
    pub fn encode(&self) -> Vec<u8> {
        let facts = self.facts.to_bytes();
        let mut out = Vec::new();
        put_unsigned(&mut out, facts.len() as u64);
        out.extend(facts);
        let mut before = BlockEntry::default();
        for block in &self.blocks {
            for (value, predicted) in [
                (block.position as i64, before.position as i64),
                (block.base_offset, before.last_offset),
                (block.last_offset, block.base_offset),
                (block.max_timestamp_ms, before.max_timestamp_ms),
                (block.decoded_bytes.into(), 0),
            ] {
                put_signed(&mut out, value.wrapping_sub(predicted));
            }
            before = *block;
        }
        out
    }

    /// `None` if the bytes are no summary.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = Cursor(bytes);
        let facts_bytes = rest.length().ok()?;
        let facts = minicbor::decode(rest.take(facts_bytes).ok()?).ok()?;
        let mut blocks = Vec::new();
        let mut block = BlockEntry::default();
        while !rest.0.is_empty() {
            let mut plus = |predicted: i64| Some(rest.signed().ok()?.wrapping_add(predicted));
            block.position = plus(block.position as i64)? as u64;
            block.base_offset = plus(block.last_offset)?;
            block.last_offset = plus(block.base_offset)?;
            block.max_timestamp_ms = plus(block.max_timestamp_ms)?;
            block.decoded_bytes = plus(0)? as u32;
            blocks.push(block);
        }
        Some(Self { facts, blocks })
    }
}
