//! The operations of tiered storage that need only a store and a metadata image. An operation that
//! also needs a replica's log, the quorum or the running node is in `strandline-remote`.
//!
//! An object is readable if and only if the quorum has committed `CopySegmentFinished`. Callers pass
//! paths, offsets and images, and get bytes, checksums and effects.
//!
//! | core module | job |
//! |---|---|
//! | [`machine`], [`planner`] | decide a partition's uploads, retention, eviction and takeover |
//! | [`lineage`], [`reconciliation`] | compare a log with its remote segments by leader epoch |
//! | `bootstrap` | chooses the uploaded segments that a new replica skips |
//! | [`upload`], `remote_copies` | upload a segment, and check its objects before an eviction |
//! | `read` | the remote read path: [`streams`], [`reader`], [`cache`], [`governor`] |
//! | [`compaction`], [`merge`], `conversion` | decide which remote segments are rewritten |
//! | `table` | derives the Iceberg table of a topic from its Parquet segments |
//! | [`side`], [`manifest`], [`bundle`], [`keys`] | the formats and the keys of objects |
//! | [`collector`], [`known`] | delete released objects, and know the objects that must stay |
//! | [`ownership`], [`marker`] | decide which cluster owns a prefix |
//! | [`store`], `credentials`, [`throttle`] | the clients of the object stores |
//! | [`meter`], [`cost`] | count the requests, and price them |
//!
//! The core does not import the modules beside it, which `tests/tidy/layers.rs` enforces:
//!
//! | module | job |
//! |---|---|
//! | `backup` | [`restore_point`] and [`restore`] |
//! | [`orphans`] | finds the objects that neither the metadata nor a restore point names |
//! | `relay` | writes and reads the objects that carry batches to followers |

mod address;
mod backup;
#[doc(hidden)]
pub mod bootstrap;
pub mod bundle;
mod chunk_checksums;
pub mod collector;
pub mod compaction;
#[doc(hidden)]
pub mod conversion;
pub mod cost;
mod credentials;
pub mod keys;
pub mod known;
pub mod lineage;
pub mod machine;
pub mod manifest;
pub mod marker;
pub mod merge;
pub mod meter;
pub mod orphans;
pub mod ownership;
pub mod planner;
mod read;
pub mod reconciliation;
mod relay;
mod released;
#[doc(hidden)]
pub mod remote_copies;
pub mod side;
pub mod store;
#[doc(hidden)]
pub mod table;
pub mod throttle;
pub mod upload;

pub use backup::{restore, restore_point};
pub use read::{cache, governor, reader, streams};

/// CRC-32C, as it stands in metadata, side objects and the disk cache.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// The CRC-32C of two runs, one behind the other.
fn combine_crc32c(first: u32, second: u32, second_bytes: u64) -> u32 {
    let algorithm = crc_fast::CrcAlgorithm::Crc32Iscsi;
    crc_fast::checksum_combine(algorithm, first.into(), second.into(), second_bytes) as u32
}
