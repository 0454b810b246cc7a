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

#[doc(hidden)]
mod block;
#[doc(hidden)]
pub mod iceberg;
mod parquet;
#[doc(hidden)]
mod reader;
#[doc(hidden)]
mod summary;
#[cfg(test)]
mod tests;
mod varint;
#[doc(hidden)]
mod writer;

#[doc(hidden)]
pub use block::{
    BLOCK_HEADER_BYTES, BlockError, BlockHeader, DecodedBlock, GatheredBlock, JsonRenderer,
    decode_block, is_parquet,
};
#[doc(hidden)]
pub use reader::LogDecoder;
#[doc(hidden)]
pub use summary::{BlockEntry, FileFacts, FileSummary};
#[doc(hidden)]
pub use writer::{Effort, EncodeError, FileWriter, RowRules};
