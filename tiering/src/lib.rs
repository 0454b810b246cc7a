//! Tiered storage: the state machine of a partition ([`machine`]), the upload of segments ([`upload`]), reads ([`reader`],
//! [`cache`]), pages that hold the metadata of old segments ([`manifest`]), and the garbage collector ([`collector`]).
//!
//! An object is readable if and only if the quorum says `CopySegmentFinished`. This crate knows the quorum's metadata, but
//! neither talks to the quorum nor opens a log: callers pass paths, offsets and images, and get bytes, checksums and effects.

mod address;
pub mod bundle;
pub mod cache;
mod chunk_checksums;
pub mod collector;
pub mod compaction;
pub mod cost;
mod credentials;
pub mod governor;
pub mod keys;
pub mod known;
pub mod lineage;
mod listed_sizes;
pub mod machine;
pub mod manifest;
pub mod marker;
pub mod merge;
pub mod meter;
pub mod orphans;
pub mod ownership;
pub mod planner;
pub mod reader;
pub mod reconciliation;
mod released;
pub mod restore;
pub mod restore_point;
mod scheduler;
pub mod side;
pub mod store;
pub mod streams;
pub mod throttle;
pub mod upload;

/// CRC-32C, as it stands in metadata, side objects and the disk cache.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// The CRC-32C of two runs, one behind the other.
fn combine_crc32c(first: u32, second: u32, second_bytes: u64) -> u32 {
    let algorithm = crc_fast::CrcAlgorithm::Crc32Iscsi;
    crc_fast::checksum_combine(algorithm, first.into(), second.into(), second_bytes) as u32
}
