//! The remote read path, from a fetch to the bucket.
//!
//! | module | job |
//! |---|---|
//! | `streams` | keeps each consumer's read-ahead, and executes the scheduler's decisions |
//! | `scheduler` | divides the read-ahead memory, and decides which stream downloads next; pure |
//! | `reader` | finds the batches of an offset in a segment's chunks; also serves single lookups |
//! | `cache` | serves chunks from memory or disk, and sends the GETs for the others |
//! | `governor` | slows the reads down while they delay producers |
//!
//! `strandline-api` begins a read in `fetch/remote.rs`.

pub mod cache;
pub mod governor;
pub mod reader;
pub(crate) mod scheduler;
pub mod streams;
