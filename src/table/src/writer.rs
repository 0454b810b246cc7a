//! Writes the batches of a segment as a Parquet file, one block at a time.
//!
//! Each block is decoded again and compared with its batches. A block that differs is replaced by one
//! that has the batches as they are, and the file's facts name the offsets that then lack rows.

use std::collections::BTreeMap;
use std::ops::Range;

use crc_fast::{CrcAlgorithm, Digest};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader};
use thiserror::Error;

use crate::block::{Allowance, EncodedBlock, encode, encode_verbatim, rebuild};
use crate::parquet::Footer;
use crate::{
    BLOCK_HEADER_BYTES, BlockEntry, BlockHeader, FileSummary, GatheredBlock, JsonRenderer,
};

/// Later batches of a file get no rows, which bounds the time and the footer of a segment that
/// expands a thousand times.
const MAX_DECOMPRESSED_BYTES: u64 = 32 << 30;
/// The same for the stored bytes, which keeps each position within 32 bits.
const MAX_BYTES_WITH_ROWS: u64 = 3 << 29;

/// Decides which records get rows: those that a `read_committed` consumer sees.
#[derive(Clone, Debug, Default)]
pub struct RowRules {
    pub(crate) partition: i32,
    pub(crate) rows_from: i64,
    /// The first offset of each aborted transaction, by its producer id and the offset of its marker.
    aborted: BTreeMap<(i64, i64), i64>,
}

impl RowRules {
    /// `aborted` has the producer id and the offsets of each aborted transaction, up to its marker.
    pub fn new(
        partition: i32,
        rows_from: i64,
        aborted: impl IntoIterator<Item = (i64, Range<i64>)>,
    ) -> Self {
        let aborted = aborted.into_iter();
        let aborted = aborted.map(|(id, offsets)| ((id, offsets.end), offsets.start));
        Self {
            partition,
            rows_from,
            aborted: aborted.collect(),
        }
    }

    pub(crate) fn wants_rows(&self, header: &BatchHeader) -> bool {
        let is_aborted = || {
            let mut later = self
                .aborted
                .range((header.producer_id, header.base_offset)..);
            later.next().is_some_and(|((id, _), first_offset)| {
                *id == header.producer_id && *first_offset <= header.base_offset
            })
        };
        header.record_count > 0
            && header.end_offset() > self.rows_from
            && !header.is_control()
            && !(header.is_transactional() && is_aborted())
    }
}

/// The CPU time that the compression of a block may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    Normal,
    /// For uploads that lag.
    Low,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    #[error("the bytes are no batches")]
    NoBatches,
    #[error("a block differs from its batches, even without rows")]
    Differs,
}

pub struct FileWriter {
    rules: RowRules,
    /// The bytes from `gathered_bytes` on are in no block yet.
    input: Vec<u8>,
    gathered_bytes: usize,
    block: GatheredBlock,
    allowance: Allowance,
    segment_crc: Box<Digest>,
    position: u64,
    footer: Footer,
    summary: FileSummary,
    differing_blocks: u64,
    omitted_batches: u64,
}

impl FileWriter {
    pub fn new(rules: RowRules) -> Self {
        let mut summary = FileSummary::default();
        summary.facts.rows_from = rules.rows_from;
        Self {
            rules,
            input: Vec::new(),
            gathered_bytes: 0,
            block: GatheredBlock::default(),
            allowance: Allowance(MAX_DECOMPRESSED_BYTES),
            segment_crc: Box::new(Digest::new(CrcAlgorithm::Crc32Iscsi)),
            position: 0,
            footer: Footer::default(),
            summary,
            differing_blocks: 0,
            omitted_batches: 0,
        }
    }

    /// Adds the next bytes of the segment, which may end within a batch. The caller checks the CRC
    /// of each batch, and that the last one is whole.
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.drain(..std::mem::take(&mut self.gathered_bytes));
        self.input.extend_from_slice(bytes);
        self.segment_crc.update(bytes);
    }

    /// The next full block. `None` until more bytes are pushed.
    pub fn next_block(&mut self) -> Result<Option<GatheredBlock>, EncodeError> {
        loop {
            let rest = self.input.get(self.gathered_bytes..).unwrap_or_default();
            if rest.len() < BATCH_HEADER_BYTES {
                return Ok(None);
            }
            let header = BatchHeader::decode(rest).map_err(|_| EncodeError::NoBatches)?;
            if self.block.is_full_before(&header) {
                return Ok(Some(std::mem::take(&mut self.block)));
            }
            let Some(batch) = rest.get(..header.size()) else {
                return Ok(None);
            };
            self.block
                .add(header, batch, &self.rules, &mut self.allowance);
            self.gathered_bytes += batch.len();
            if self.block.is_full() {
                return Ok(Some(std::mem::take(&mut self.block)));
            }
        }
    }

    /// The rest of the whole batches, once all bytes are pushed and [`Self::next_block`] has no more.
    pub fn last_block(&mut self) -> Option<GatheredBlock> {
        Some(std::mem::take(&mut self.block)).filter(|block| !block.is_empty())
    }

    /// The next bytes of the file. Blocks must be encoded in their order.
    pub fn encode(
        &mut self,
        block: &GatheredBlock,
        effort: Effort,
        renderer: Option<&mut (dyn JsonRenderer + '_)>,
    ) -> Result<Vec<u8>, EncodeError> {
        let level = match effort {
            Effort::Normal => 9,
            Effort::Low => 3,
        };
        let encoded = encode(block, &self.rules, level, renderer).ok();
        self.accept(block, encoded)
    }

    /// Uses `encoded` only if it decodes to the batches of `block`.
    pub(crate) fn accept(
        &mut self,
        block: &GatheredBlock,
        encoded: Option<EncodedBlock>,
    ) -> Result<Vec<u8>, EncodeError> {
        let decodes_to = |encoded: &EncodedBlock, plain: &[u8]| {
            rebuild(&encoded.bytes).is_ok_and(|rebuilt| rebuilt.bytes == plain)
        };
        let encoded = match encoded {
            Some(encoded) if decodes_to(&encoded, &block.plain) => encoded,
            _ => {
                self.differing_blocks += 1;
                let (verbatim, plain) = encode_verbatim(block);
                if !decodes_to(&verbatim, plain) {
                    return Err(EncodeError::Differs);
                }
                verbatim
            }
        };
        let header = &encoded.header;
        if encoded.bounds.rows > 0 {
            let position =
                self.position + BLOCK_HEADER_BYTES as u64 + u64::from(header.frame_bytes);
            let partition = self.rules.partition;
            self.footer
                .add_row_group(partition, position, &encoded.pages, encoded.bounds);
        }
        let facts = &mut self.summary.facts;
        facts.add_rows(encoded.bounds);
        facts.segment_bytes += block.original_bytes() as u64;
        self.omitted_batches += encoded.omitted.len() as u64;
        for (start, end) in encoded.omitted {
            facts.add_omitted(start, end);
        }
        let entry = BlockEntry::of(self.position, header);
        self.summary.blocks.push(entry);
        self.position += encoded.bytes.len() as u64;
        if self.position > MAX_BYTES_WITH_ROWS {
            self.allowance = Allowance(0);
        }
        Ok(encoded.bytes)
    }

    /// The blocks that differed after their decoding, and were written without rows.
    pub fn differing_blocks(&self) -> u64 {
        self.differing_blocks
    }

    /// The batches whose committed records have no rows, for any reason.
    pub fn omitted_batches(&self) -> u64 {
        self.omitted_batches
    }

    /// The last bytes of the file, and its summary.
    pub fn finish(&mut self) -> (Vec<u8>, FileSummary) {
        let mut summary = std::mem::take(&mut self.summary);
        summary.facts.segment_crc = self.segment_crc.finalize() as u32;
        let mut header = BlockHeader::LAST;
        let end = header.assemble(&summary.facts.to_bytes(), &self.footer.finish());
        (end, summary)
    }
}
