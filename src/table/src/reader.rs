//! Reads a whole log object from its start, and gives its batches whichever format it has.

use bytes::Bytes;

use crate::{
    BLOCK_HEADER_BYTES, BlockEntry, BlockError, BlockHeader, FileFacts, FileSummary, decode_block,
    is_parquet,
};

/// The bytes that tell the formats apart.
const FRONT_BYTES: usize = 8;

#[derive(Debug, Default)]
pub struct LogDecoder {
    /// `None` until the first bytes are there.
    is_parquet: Option<bool>,
    /// The bytes from `used_bytes` on are not decoded yet.
    input: Vec<u8>,
    used_bytes: usize,
    position: u64,
    blocks: Vec<BlockEntry>,
    facts: Option<FileFacts>,
}

impl LogDecoder {
    /// Adds the next bytes of the object.
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.drain(..std::mem::take(&mut self.used_bytes));
        self.input.extend_from_slice(bytes);
        if self.is_parquet.is_none() && self.input.len() >= FRONT_BYTES {
            self.is_parquet = Some(is_parquet(&self.input));
        }
    }

    /// The position in the object of the bytes that [`Self::next_bytes`] returns next.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The next bytes of the plain segment: one block of a Parquet file, or else all that was pushed.
    /// `None` until more bytes are pushed.
    pub fn next_bytes(&mut self) -> Result<Option<Bytes>, BlockError> {
        match self.is_parquet {
            Some(true) => self.next_block(),
            Some(false) if !self.input.is_empty() => {
                self.position += self.input.len() as u64;
                Ok(Some(std::mem::take(&mut self.input).into()))
            }
            _ => Ok(None),
        }
    }

    fn next_block(&mut self) -> Result<Option<Bytes>, BlockError> {
        let rest = self.input.get(self.used_bytes..).unwrap_or_default();
        if rest.len() < BLOCK_HEADER_BYTES || self.facts.is_some() {
            return Ok(None);
        }
        let header = BlockHeader::decode(rest)?;
        let Some(block) = rest.get(..header.block_bytes as usize) else {
            return Ok(None);
        };
        let batches = if header.is_last() {
            let (_, frame, _) = BlockHeader::open(block)?;
            let facts = minicbor::decode(frame);
            self.facts = Some(facts.map_err(|_| BlockError::Malformed("its facts are unknown"))?);
            None
        } else {
            self.blocks.push(BlockEntry::of(self.position, &header));
            Some(decode_block(block, i64::MIN..i64::MAX, usize::MAX)?.batches)
        };
        self.used_bytes += block.len();
        self.position += block.len() as u64;
        Ok(batches)
    }

    /// Checks that the object has ended. Returns the summary of a Parquet file.
    pub fn finish(&mut self) -> Result<Option<FileSummary>, BlockError> {
        let is_open = self.is_parquet == Some(true) && self.facts.is_none();
        if is_open || self.used_bytes < self.input.len() {
            return Err(BlockError::Truncated);
        }
        let blocks = std::mem::take(&mut self.blocks);
        Ok(self.facts.take().map(|facts| FileSummary { facts, blocks }))
    }
}
