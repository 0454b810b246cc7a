//! The fixed header of a block. A reader steps from one header to the next, as it does with batches.

use strandline_wire::batch::crc32c;

use super::BlockError;
use crate::varint::Cursor;

pub const BLOCK_HEADER_BYTES: usize = 60;
/// Begins with Parquet's magic, so the first block is the start of the file. No batch begins so:
/// its base offset would be above 2⁶².
const MAGIC: &[u8; 8] = b"PAR1STR1";
const CRC_COVERED_FROM: usize = 16;

/// Whether the first eight bytes of a log object are those of a Parquet file.
pub fn is_parquet(front: &[u8]) -> bool {
    front.starts_with(MAGIC)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockHeader {
    /// With this header.
    pub block_bytes: u32,
    pub base_offset: i64,
    /// Inclusive.
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    pub(crate) frame_bytes: u32,
    /// 0 if the frame is not compressed.
    pub(crate) plain_frame_bytes: u32,
    pub(crate) plain_bytes: u32,
    pub(crate) plain_crc: u32,
    /// An estimate of the size of the decoded batches.
    pub(crate) decoded_bytes: u32,
}

impl BlockHeader {
    /// The last block, which has the facts about the file and Parquet's footer. Its offsets lie behind
    /// every record, so readers stop there.
    pub(crate) const LAST: Self = Self {
        block_bytes: 0,
        base_offset: i64::MAX,
        last_offset: i64::MAX,
        max_timestamp_ms: i64::MIN,
        frame_bytes: 0,
        plain_frame_bytes: 0,
        plain_bytes: 0,
        plain_crc: 0,
        decoded_bytes: 0,
    };

    pub(crate) fn is_last(&self) -> bool {
        self.base_offset == Self::LAST.base_offset
    }

    /// Reads the header at the front of `bytes`; the rest of the block need not be there.
    pub fn decode(bytes: &[u8]) -> Result<Self, BlockError> {
        let mut fields = Cursor(bytes);
        if fields.array()? != *MAGIC {
            return Err(BlockError::Malformed("the magic is unknown"));
        }
        let block_bytes = u32::from_be_bytes(fields.array()?);
        let _crc = fields.take(4)?;
        if (block_bytes as usize) < BLOCK_HEADER_BYTES {
            return Err(BlockError::Malformed("it is shorter than its header"));
        }
        Ok(Self {
            block_bytes,
            base_offset: i64::from_be_bytes(fields.array()?),
            last_offset: i64::from_be_bytes(fields.array()?),
            max_timestamp_ms: i64::from_be_bytes(fields.array()?),
            frame_bytes: u32::from_be_bytes(fields.array()?),
            plain_frame_bytes: u32::from_be_bytes(fields.array()?),
            plain_bytes: u32::from_be_bytes(fields.array()?),
            plain_crc: u32::from_be_bytes(fields.array()?),
            decoded_bytes: u32::from_be_bytes(fields.array()?),
        })
    }

    /// Checks a whole block, and returns its header, its stored frame and its pages.
    pub(crate) fn open(block: &[u8]) -> Result<(Self, &[u8], &[u8]), BlockError> {
        let header = Self::decode(block)?;
        if block.len() != header.block_bytes as usize {
            return Err(BlockError::Truncated);
        }
        let mut rest = Cursor(block);
        if !rest
            .take(CRC_COVERED_FROM)?
            .ends_with(&crc32c(rest.0).to_be_bytes())
        {
            return Err(BlockError::Checksum);
        }
        rest.take(BLOCK_HEADER_BYTES - CRC_COVERED_FROM)?;
        let frame = rest.take(header.frame_bytes as usize)?;
        Ok((header, frame, rest.0))
    }

    /// The whole block. Sets the lengths and the CRC.
    pub(crate) fn assemble(&mut self, frame: &[u8], pages: &[u8]) -> Vec<u8> {
        self.frame_bytes = frame.len() as u32;
        self.block_bytes = (BLOCK_HEADER_BYTES + frame.len() + pages.len()) as u32;
        let mut block = Vec::with_capacity(self.block_bytes as usize);
        block.extend(MAGIC);
        block.extend(self.block_bytes.to_be_bytes());
        block.extend([0; 4]);
        for field in [self.base_offset, self.last_offset, self.max_timestamp_ms] {
            block.extend(field.to_be_bytes());
        }
        for field in [
            self.frame_bytes,
            self.plain_frame_bytes,
            self.plain_bytes,
            self.plain_crc,
            self.decoded_bytes,
        ] {
            block.extend(field.to_be_bytes());
        }
        block.extend_from_slice(frame);
        block.extend_from_slice(pages);
        if let Some((front, covered)) = block.split_at_mut_checked(CRC_COVERED_FROM)
            && let Some(crc) = front.last_chunk_mut()
        {
            *crc = crc32c(covered).to_be_bytes();
        }
        block
    }
}
