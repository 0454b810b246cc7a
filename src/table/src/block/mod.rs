//! One block of a file: a header, a frame, and at most one row group.
//!
//! The *plain form* of a block is its batches, one behind the other. A batch that is rebuilt from
//! rows is decompressed there, and a verbatim batch is as it was. The header has the CRC of the plain
//! form, so a decoder never gives a new batch CRC to wrong records.

mod decode;
mod encode;
mod frame;
mod gather;
mod header;
mod plain;
mod recompress;
mod rows;

use thiserror::Error;

pub(crate) use decode::rebuild;
pub use decode::{DecodedBlock, decode_block};
pub(crate) use encode::{EncodedBlock, encode, encode_verbatim};
pub(crate) use gather::Allowance;
pub use gather::GatheredBlock;
pub use header::{BLOCK_HEADER_BYTES, BlockHeader, is_parquet};
pub use rows::JsonRenderer;
pub(crate) use rows::widened;

/// A block ends before its plain form exceeds this, unless it has only one batch.
pub(crate) const BLOCK_BYTES: usize = 1 << 20;
/// A batch with more bytes of records, after their decompression, gets no rows.
pub(crate) const MAX_ROW_BYTES: usize = 16 << 20;
/// No frame and no page that a fetch reads is larger after its decompression. The worst case is a
/// batch of nothing but empty headers.
const MAX_SECTION_BYTES: usize = 8 * MAX_ROW_BYTES;

/// The reason why stored bytes do not decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BlockError {
    #[error("a Parquet block is truncated")]
    Truncated,
    #[error("a Parquet block has a wrong checksum")]
    Checksum,
    #[error("a Parquet block is malformed: {0}")]
    Malformed(&'static str),
}
