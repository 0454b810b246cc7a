//! The log directories of this process, each with its flusher.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use strandline_log::{
    FlushJournal, LogDir, LogDirError, PartitionDirectories, check_moved_partitions,
};
use strandline_metadata::controller::FoundReplica;
use strandline_metadata::features::{LEVEL_3, LEVEL_5};
use strandline_node::telemetry::latencies::Latencies;
use strandline_types::TopicIdPartition;

use super::flusher::{FlushQueue, Flusher, SharedState};
use super::gathering::GatheringLimits;
use super::health::Health;

/// The log directories of this process, in the order of `log.dirs`.
pub struct LogDirs {
    pub dirs: Vec<LogDir>,
    pub absent: Vec<AbsentDir>,
    /// The partition directories in each log directory when it was opened.
    pub(super) found: Vec<PartitionDirectories>,
    pub(super) flushers: Vec<Flusher>,
    pub health: Arc<Health>,
    /// How long flushes of appended records took, in all directories.
    pub flush_times: Arc<Latencies>,
    shared: Arc<SharedState>,
}

/// The space in each log directory that records may not use.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReservedSpace {
    /// Stays free (`strandline.log.dir.reserved.bytes`).
    pub reserved_bytes: u64,
    /// For the flush journal at most (`strandline.log.dir.journal.bytes`).
    pub journal_bytes: u64,
}

/// A directory of `log.dirs` that could not be opened.
#[derive(Debug)]
pub struct AbsentDir {
    pub path: PathBuf,
    pub reason: String,
}

impl LogDirs {
    /// Opens all directories. The broker starts without those that fail, unless it is
    /// `indispensable`, because the metadata lies there, or the last. Blocks.
    pub fn open(
        paths: &[PathBuf],
        node_id: i32,
        cluster_id: Option<&str>,
        reserved: ReservedSpace,
        indispensable: &Path,
    ) -> Result<Self, LogDirError> {
        check_moved_partitions(paths)?;
        let (mut dirs, mut found, mut absent) = (Vec::new(), Vec::new(), Vec::new());
        let mut last_error = None;
        for path in paths {
            // If the disk hangs, this is the last line of the log.
            tracing::info!(directory = %path.display(), "opening the log directory");
            match open_one(path, node_id, cluster_id, reserved.reserved_bytes) {
                Ok((dir, partitions)) => {
                    dirs.push(dir);
                    found.push(partitions);
                }
                Err(error @ LogDirError::Io { .. }) if path != indispensable => {
                    tracing::error!(directory = %path.display(), %error, "the log directory cannot be opened; its replicas are offline until a start at which it can");
                    absent.push(AbsentDir {
                        path: path.clone(),
                        reason: error.to_string(),
                    });
                    last_error = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(error) = last_error.filter(|_| dirs.is_empty()) {
            return Err(error);
        }
        let health = Health::new(&dirs);
        let flush_times = Arc::<Latencies>::default();
        let shared = Arc::<SharedState>::default();
        let flusher = |(index, d): (usize, &LogDir)| {
            let times = flush_times.clone();
            let journal = FlushJournal::new(d, reserved.journal_bytes);
            let started = Flusher::start(journal, index, health.clone(), times, shared.clone());
            started.map_err(|source| LogDirError::Io {
                path: d.path.clone(),
                source,
            })
        };
        let flushers = dirs.iter().enumerate().map(flusher);
        Ok(Self {
            flushers: flushers.collect::<Result<_, _>>()?,
            dirs,
            absent,
            found,
            health,
            flush_times,
            shared,
        })
    }

    /// Follows the finalised level of `strandline.version`.
    pub fn set_level(&self, level: i16) {
        self.shared
            .has_level_3
            .store(level >= LEVEL_3, Ordering::Release);
        self.shared
            .has_level_5
            .store(level >= LEVEL_5, Ordering::Release);
    }

    /// Lets the bytes of deleted segments stay so long, for reuse. 0 turns recycling off.
    #[doc(hidden)]
    pub fn set_recycling_ms(&self, ms: u64) {
        self.health.set_recycling_ms(ms);
    }

    /// Lets flushes wait for further appends, in directories that get at least so many bytes.
    #[doc(hidden)]
    pub fn set_gathering(&self, max_wait_ms: u64, min_bytes_per_second: u64) {
        *self.shared.gathering.lock() = GatheringLimits {
            max_wait: Duration::from_millis(max_wait_ms),
            min_bytes_per_second,
        };
    }

    /// Lets followers drop all but so many of their flushed bytes from the page cache.
    #[doc(hidden)]
    pub fn set_follower_cache_bytes(&self, bytes: Option<u64>) {
        *self.shared.follower_cache_bytes.lock() = bytes;
    }

    /// The flushes that have waited for further appends.
    #[doc(hidden)]
    pub fn gathered_flushes(&self) -> u64 {
        self.shared.gathered.load(Ordering::Relaxed)
    }

    /// Whether journals name their segments, and logs keep checksums of their transaction indexes.
    pub fn has_level_3(&self) -> bool {
        self.shared.has_level_3.load(Ordering::Acquire)
    }

    /// The replicas that lie in the directories, for the registration.
    pub fn found_replicas(&self) -> Vec<FoundReplica> {
        let mut replicas: BTreeMap<TopicIdPartition, bool> = BTreeMap::new();
        let directories = self.found.iter().flat_map(|found| &found.partitions);
        for directory in directories.filter(|d| !d.is_future) {
            if let Ok(topic_id) = directory.topic_id {
                let id = TopicIdPartition {
                    topic_id,
                    partition: directory.topic_partition.partition,
                };
                *replicas.entry(id).or_default() |= directory.has_records;
            }
        }
        let replicas = replicas.into_iter();
        let replicas = replicas.map(|(partition, has_records)| FoundReplica {
            partition,
            has_records,
        });
        replicas.collect()
    }

    pub(super) fn flusher(&self, index: usize) -> Option<FlushQueue> {
        self.flushers[index].sender()
    }

    /// Blocks.
    pub(crate) fn expire_journal(&self, index: usize, retention: Duration) {
        if let Some(flusher) = self.flushers.get(index) {
            flusher.expire_journal(retention);
        }
    }

    /// Whether an I/O error has taken the directory offline.
    pub fn is_failed(&self, index: usize) -> bool {
        self.health.is_failed(index)
    }

    /// The directories that have not failed, with their indexes.
    pub fn usable(&self) -> impl Iterator<Item = (usize, &LogDir)> {
        let all = self.dirs.iter().enumerate();
        all.filter(|(index, _)| !self.is_failed(*index))
    }

    /// Keeps this many bytes free in each directory from now on
    /// (`strandline.log.dir.reserved.bytes`).
    pub fn set_reserve(&self, bytes: u64) {
        self.dirs.iter().for_each(|d| d.space.set_reserve(bytes));
    }
}

/// Log directories in which no log is open yet. If the start ends before it takes them, those that
/// were clean are marked clean again: the next start then recovers nothing, and keeps its replicas
/// in the ISR.
pub struct UntouchedLogDirs(Option<LogDirs>);

impl UntouchedLogDirs {
    pub fn new(dirs: LogDirs) -> Self {
        Self(Some(dirs))
    }

    pub fn get(&self) -> &LogDirs {
        self.0.as_ref().expect("only `take` empties the value")
    }

    pub fn take(mut self) -> LogDirs {
        self.0.take().expect("only `take` empties the value")
    }
}

impl Drop for UntouchedLogDirs {
    fn drop(&mut self) {
        let usable = self.0.iter().flat_map(LogDirs::usable);
        for (_, dir) in usable.filter(|(_, dir)| dir.clean) {
            if let Err(error) = dir.mark_clean() {
                tracing::warn!(directory = %dir.path.display(), %error, "the clean shutdown marker was not written; the next start recovers the logs");
            }
        }
    }
}

fn open_one(
    path: &Path,
    node_id: i32,
    cluster_id: Option<&str>,
    reserve_bytes: u64,
) -> Result<(LogDir, PartitionDirectories), LogDirError> {
    let dir = LogDir::open(path, node_id, cluster_id, reserve_bytes)?;
    let found = dir.partitions().map_err(|source| LogDirError::Io {
        path: path.to_path_buf(),
        source,
    })?;
    Ok((dir, found))
}
