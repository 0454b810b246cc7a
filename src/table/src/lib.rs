//! Remote segments as Parquet files, and the Iceberg metadata that make them a table. Pure.
//!
//! A file is a sequence of *blocks*. A block has whole batches: their records as one row group, and
//! before it a *frame* with everything else. Parquet readers skip the frames, and a fetch needs no
//! footer. `docs/FORMATS.md` has the layout.
//!
//! An uncompressed batch returns byte for byte. A compressed batch returns with the same records,
//! header fields and codec, but is compressed anew.
//!
//! | module | job |
//! |---|---|
//! | `writer` | splits a segment into blocks, and decodes each block again before it is used |
//! | `reader` | turns a stored object of either format into batches |
//! | `block` | the encoding of one block |
//! | `parquet` | the pages and the footer |
//! | `summary` | the facts about a file that readers and the table need |
//! | [`iceberg`] | manifests, manifest lists and table metadata |
//!
//! This crate is internal to the server.

#![doc(hidden)]

mod block;
pub mod iceberg;
mod parquet;
mod reader;
mod summary;
#[cfg(test)]
mod tests;
mod varint;
mod writer;

pub use block::{
    BLOCK_HEADER_BYTES, BlockError, BlockHeader, DecodedBlock, GatheredBlock, JsonRenderer,
    decode_block, is_parquet,
};
pub use reader::LogDecoder;
pub use summary::{BlockEntry, FileFacts, FileSummary};
pub use writer::{Effort, EncodeError, FileWriter, RowRules};
