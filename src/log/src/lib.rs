//! One partition's hot log in Kafka's on-disk format, on blocking `std::fs`.
//!
//! A [`PartitionLog`] has one owner, which appends, rolls, deletes and publishes; readers take the immutable
//! [`LogView`] that the owner published last and read files by position. The formats are Kafka's to the byte
//! (`docs/FORMATS.md`), so `kafka-dump-log.sh` reads what is written here.
//!
//! Not here: leadership, in-sync replicas, the cold tier. The owner decides how far the high watermark may advance and
//! which segments may be deleted.

#![cfg_attr(
    test,
    expect(
        clippy::disallowed_methods,
        reason = "tests rename files as an operator would"
    )
)]

mod aborted_scan;
mod checked;
mod checkpoint;
mod clean_shutdown;
mod compaction;
mod config;
mod corruption;
mod directory_place;
mod disk_reads;
mod disk_waits;
mod durability;
mod epoch_checkpoint;
mod epoch_scan;
mod epochs;
mod error;
mod file_systems;
mod first_segment;
mod flush;
mod flushed_pages;
#[doc(hidden)]
pub mod freeing;
mod header_walk;
mod index;
mod index_builder;
mod index_check;
mod index_tail;
mod journal;
mod log_dir;
mod log_start;
mod look_up;
mod open_files;
mod page_cache;
mod partition_directory;
mod partition_log;
mod producer_state;
mod read;
mod recovery;
mod recycling;
mod released;
mod relocation;
pub mod retention;
mod segment;
mod segment_files;
mod stale_checkpoints;
mod suspect_replicas;
mod tail;
mod time_search;
mod transaction_checksums;
mod transaction_index;
mod transaction_repair;
mod view;
mod write_buffer;

pub use checkpoint::{
    OffsetCheckpoint, decode_leader_epochs, read_offset_checkpoint, write_atomically,
    write_offset_checkpoint,
};
pub use compaction::{
    CleanableSegment, Cleaned, CleanedGroup, Cleaner, CleaningPlan, CleaningRound, CompactionRules,
    DeleteHorizons, Dirtiness, LastBatches, LogToClean, plan_cleaning, plan_cleaning_below,
    plan_removal,
};
pub use config::LogConfig;
pub use corruption::SegmentScan;
pub use directory_place::DirectoryPlace;
#[doc(hidden)]
pub use disk_waits::{read_exact_at, without_disk_wait};
pub use epoch_checkpoint::{EpochCheckpoint, write_leader_epochs};
pub use epochs::LeaderEpochs;
pub use error::{AppendError, FetchedError, LogError, ReadError};
#[doc(hidden)]
pub use first_segment::RemovedSegments;
pub use flush::{SegmentFlush, flush_segments};
#[doc(hidden)]
pub use flush::{flush_each, flush_logs};
#[doc(hidden)]
pub use flushed_pages::FlushedPages;
pub use index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
pub use journal::{FlushJournal, check_moved_partitions};
pub use log_dir::{DiskSpace, LogDir, LogDirError, check_identity, identify, lock_directory};
pub use open_files::limit_open_files;
pub use partition_directory::{PartitionDirectories, PartitionDirectory};
pub use partition_log::{AppendInfo, OpenOptions, PartitionLog};
pub use producer_state::{
    ActiveProducer, ProducerState, SequenceError, Verifications, decode_snapshot, read_snapshot,
};
pub use read::LogSlice;
#[doc(hidden)]
pub use recycling::segment_file_bytes;
#[allow(deprecated)]
pub use released::remove_gently;
pub use relocation::Relocation;
pub use segment::{SealedSegment, Segment, SegmentFileKind, is_cached};
pub use stale_checkpoints::remove_stale_checkpoints;
pub use time_search::FoundTimestamp;
pub use transaction_index::{
    AbortedTransaction, decode_transaction_index, encode_transaction_index,
};
pub use view::LogView;
#[doc(hidden)]
pub use write_buffer::write_buffer_bytes;

#[cfg(test)]
mod border_tests;
#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod epoch_tests;
#[cfg(test)]
mod flush_error_tests;
#[cfg(test)]
mod gap_tests;
#[cfg(test)]
mod index_tests;
#[cfg(test)]
mod producer_tests;
#[cfg(test)]
mod read_tests;
#[cfg(test)]
mod reader_tests;
#[cfg(test)]
mod retention_tests;
#[cfg(test)]
mod scenario_tests;
#[cfg(test)]
mod time_tests;
#[cfg(test)]
mod transaction_repair_tests;
