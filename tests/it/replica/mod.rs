//! Logs, log directories, replication and compaction.

pub(crate) mod compaction;
pub(crate) mod compaction_settings;
mod corrupt_journal;
mod corruption;
pub(crate) mod directories;
pub(crate) mod dying_directories;
pub(crate) mod follower_cache;
pub(crate) mod hot;
mod linked_directories;
pub(crate) mod log_dirs;
pub(crate) mod log_starts;
mod minimum_isr;
pub(crate) mod missing_files;
pub(crate) mod producers;
pub(crate) mod recovery;
#[cfg(target_os = "linux")]
mod recycling;
mod removed_segments;
pub(crate) mod replica_life_cycle;
mod restored_backups;
pub(crate) mod roll_jitter;
pub(crate) mod stale_leaders;
mod stray_directories;
pub(crate) mod tombstones;
