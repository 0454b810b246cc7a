//! The state of each log directory: healthy, full or failed. Every I/O error of a log directory is
//! reported here: of appends, reads, flushes, rolls, checkpoints, truncation, recovery and moves.
//!
//! A failed directory stays failed until the next start, because nobody knows what of it reached
//! the disk. A full one has lost nothing: an append that did not fit is not in the log. A full
//! directory is healthy again as soon as it has space. The reader of [`Health::changed`] takes
//! replicas offline and tells the controller (`log_dir_monitor`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use strandline_log::{DiskSpace, LogDir, LogError};
use strandline_types::TopicPartition;
use strandline_types::sync::Mutex;
use tokio::sync::Notify;

use super::corrupt::CorruptSegments;
use super::disk_states::DiskStates;
use super::other_disks::OtherDisks;

/// The meaning of an I/O error for its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The disk, or what connects it.
    Failed,
    Full,
    /// The process has reached a limit of its own, or a file is not what the caller thought.
    Elsewhere,
}

/// Only errors of the operating system say something about a directory: a read behind the end of a
/// file that was truncated meanwhile has none.
fn fault_of(error: &io::Error) -> Fault {
    let Some(errno) = Errno::from_io_error(error) else {
        return Fault::Elsewhere;
    };
    match errno {
        Errno::NOSPC | Errno::DQUOT => Fault::Full,
        Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::INTR | Errno::AGAIN
        // A name that is missing, taken, or cannot be one. `check_directory` finds a directory that
        // is gone.
        | Errno::NOENT | Errno::EXIST | Errno::NOTEMPTY | Errno::NAMETOOLONG => Fault::Elsewhere,
        _ => Fault::Failed,
    }
}

/// The code of the operating system, also where a postponed flush has wrapped it.
pub(super) fn errno_of(error: &io::Error) -> Option<Errno> {
    let wrapped = || error.get_ref()?.source()?.downcast_ref::<io::Error>();
    Errno::from_io_error(wrapped().unwrap_or(error))
}

/// Whether the same operation may succeed later, with more space, file descriptors or memory.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    matches!(
        errno_of(error),
        Some(Errno::NOSPC | Errno::DQUOT | Errno::MFILE | Errno::NFILE | Errno::NOMEM)
    )
}

/// The state of all log directories of a broker, by their indexes.
#[derive(Debug)]
pub struct Health {
    pub corrupt: CorruptSegments,
    pub(crate) disks: DiskStates,
    directories: Vec<Directory>,
    changed: Notify,
    /// `strandline.log.dir.recycling.ms`, or 0 below level 5.
    recycling_ms: AtomicU64,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    space: Arc<DiskSpace>,
    /// Why it has failed.
    failure: Mutex<Option<String>>,
    failed: AtomicBool,
    full: AtomicBool,
    other_disks: OtherDisks,
    tiered_appended_bytes: AtomicU64,
    /// A flush has waited for file descriptors or memory.
    has_postponed: AtomicBool,
    /// The files of corrupt flush journals, until an operator removes them.
    corrupt_journals: Mutex<Vec<PathBuf>>,
}

impl Health {
    pub(super) fn new(dirs: &[LogDir]) -> Arc<Self> {
        let directories = dirs.iter().map(|dir| Directory {
            path: dir.path.clone(),
            space: dir.space.clone(),
            failure: Mutex::default(),
            failed: AtomicBool::new(false),
            full: AtomicBool::new(!dir.space.has_room()),
            other_disks: OtherDisks::default(),
            tiered_appended_bytes: AtomicU64::new(0),
            has_postponed: AtomicBool::new(false),
            corrupt_journals: Mutex::new(dir.corrupt_journals().to_vec()),
        });
        Arc::new(Self {
            directories: directories.collect(),
            changed: Notify::new(),
            recycling_ms: AtomicU64::new(0),
            corrupt: CorruptSegments::default(),
            disks: DiskStates::default(),
        })
    }

    pub fn is_failed(&self, index: usize) -> bool {
        let directory = self.directories.get(index);
        directory.is_none_or(|d| d.failed.load(Ordering::Acquire))
    }

    /// Whether appends are rejected for lack of space.
    pub fn is_full(&self, index: usize) -> bool {
        let directory = self.directories.get(index);
        directory.is_some_and(|d| d.full.load(Ordering::Acquire))
    }

    /// Whether a partition is linked or mounted from another disk, and that disk is full.
    pub(super) fn is_full_elsewhere(&self, index: usize, partition: &TopicPartition) -> bool {
        let directory = self.directories.get(index);
        directory.is_some_and(|d| d.other_disks.is_full(partition))
    }

    /// Why a directory has failed.
    pub fn failure(&self, index: usize) -> Option<String> {
        let directory = self.directories.get(index)?;
        directory.failure.lock().clone()
    }

    /// The files of corrupt flush journals that no operator has removed yet.
    #[doc(hidden)]
    pub fn corrupt_journals(&self) -> Vec<PathBuf> {
        let directories = self.directories.iter();
        directories
            .flat_map(|d| d.corrupt_journals.lock().clone())
            .collect()
    }

    /// Returns when the state of a directory has changed since the last return.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Has the monitor compare the state of each replica with the metadata.
    pub fn report_replicas_again(&self) {
        self.changed.notify_one();
    }

    /// Whether `bytes` may be appended in a directory without touching its reserve.
    pub fn take(&self, index: usize, bytes: u64) -> bool {
        let Some(directory) = self.directories.get(index) else {
            return false;
        };
        let enough = directory.space.take(bytes);
        if !enough {
            self.note_full(directory);
        }
        enough
    }

    pub(super) fn count_tiered_append(&self, index: usize, bytes: u64) {
        if let Some(directory) = self.directories.get(index) {
            let total = &directory.tiered_appended_bytes;
            total.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// The bytes that leaders and followers of tiered topics have appended in a directory since the start.
    #[doc(hidden)]
    pub fn tiered_appended_bytes(&self, index: usize) -> u64 {
        let directory = self.directories.get(index);
        directory.map_or(0, |d| d.tiered_appended_bytes.load(Ordering::Relaxed))
    }

    pub(super) fn set_recycling_ms(&self, ms: u64) {
        self.recycling_ms.store(ms, Ordering::Relaxed);
    }

    /// How long the bytes of deleted segments may stay in a directory. `None`: not at all.
    pub(super) fn recycling_age(&self, index: usize) -> Option<Duration> {
        let ms = self.recycling_ms.load(Ordering::Relaxed);
        let has_space = self.directories.get(index)?.space.has_space_to_recycle();
        (ms > 0 && has_space).then(|| Duration::from_millis(ms))
    }

    pub(crate) fn has_space_to_clean(&self, index: usize) -> bool {
        let directory = self.directories.get(index);
        directory.is_some_and(|directory| directory.space.has_room_to_clean())
    }

    /// Reports an error of a log. Corrupt bytes say nothing about the directory. Returns whether
    /// the directory has failed.
    pub fn report(&self, error: &LogError) -> bool {
        match error {
            LogError::Io { path, source } => self.report_io(path, source),
            LogError::Unfinished { path, .. } => {
                let directory = self.directory_of(path);
                directory
                    .inspect(|d| self.note_failed(d, &error.to_string()))
                    .is_some()
            }
            LogError::Corrupt { .. } | LogError::Damaged { .. } => false,
        }
    }

    /// Reports an I/O error at `path`, in one of the log directories. Returns whether that
    /// directory has failed.
    pub fn report_io(&self, path: &Path, error: &io::Error) -> bool {
        let Some(directory) = self.directory_of(path) else {
            return false;
        };
        match fault_of(error) {
            Fault::Failed => {
                self.note_failed(directory, &format!("{}: {error}", path.display()));
                true
            }
            Fault::Full => {
                self.note_no_space(directory, path);
                false
            }
            Fault::Elsewhere => false,
        }
    }

    /// One replica is offline, and the controller must learn that.
    pub(super) fn note_replica_failed(&self) {
        self.changed.notify_one();
    }

    /// A flush has failed. After any error, the kernel may have dropped the pages, so the directory
    /// has failed. A flush that is only postponed has lost nothing.
    pub(super) fn flush_failed(&self, index: usize, error: &LogError) {
        let Some(directory) = self.directories.get(index) else {
            return;
        };
        if !error.postpones_flush() {
            self.note_failed(directory, &error.to_string());
        } else if let LogError::Io { path, .. } = error
            && error.is_full()
        {
            self.note_no_space(directory, path);
        } else if !directory.has_postponed.swap(true, Ordering::AcqRel) {
            tracing::warn!(directory = %directory.path.display(), %error, "a flush is postponed and retried; further cases are not logged");
        }
    }

    /// Checks that a directory is still the one that was opened, and measures its free space.
    /// Blocks.
    pub(crate) fn check_directory(&self, index: usize, dir: &LogDir) {
        let Some(directory) = self.directories.get(index) else {
            return;
        };
        if directory.failed.load(Ordering::Acquire) {
            return;
        }
        if let Err(error) = dir.check_place().and_then(|()| dir.refresh_space()) {
            self.note_failed(directory, &format!("{}: {error}", dir.path.display()));
            return;
        }
        let mut journals = directory.corrupt_journals.lock().clone();
        journals.retain(|path| path.try_exists().unwrap_or(true));
        *directory.corrupt_journals.lock() = journals;
        if directory.other_disks.check() {
            self.changed.notify_one();
        }
        if !directory.space.has_room() {
            self.note_full(directory);
        } else if directory.space.has_room_again() && directory.full.swap(false, Ordering::AcqRel) {
            tracing::info!(directory = %directory.path.display(), available = directory.space.available_bytes(), "the log directory has free space again");
            self.changed.notify_one();
        }
    }

    fn directory_of(&self, path: &Path) -> Option<&Directory> {
        self.directories.iter().find(|d| path.starts_with(&d.path))
    }

    fn note_failed(&self, directory: &Directory, reason: &str) {
        if directory.failed.swap(true, Ordering::AcqRel) {
            return;
        }
        *directory.failure.lock() = Some(reason.to_owned());
        tracing::error!(directory = %directory.path.display(), error = reason, "the log directory has failed; its replicas are offline until the next start");
        self.changed.notify_one();
    }

    /// A write to `path` has found no space.
    fn note_no_space(&self, directory: &Directory, path: &Path) {
        if directory.other_disks.note_full(&directory.path, path) {
            self.changed.notify_one();
        } else {
            self.note_full(directory);
        }
    }

    fn note_full(&self, directory: &Directory) {
        if directory.full.swap(true, Ordering::AcqRel) {
            return;
        }
        tracing::error!(directory = %directory.path.display(), available = directory.space.available_bytes(), "the log directory is full; its leaders resign until it has free space (strandline.log.dir.reserved.bytes stay free)");
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_disk_fails_a_directory_and_a_limit_of_the_process_does_not() {
        let os = |errno: Errno| io::Error::from_raw_os_error(errno.raw_os_error());
        for errno in [
            Errno::IO,
            Errno::ROFS,
            Errno::NXIO,
            Errno::NODEV,
            Errno::STALE,
        ] {
            assert_eq!(fault_of(&os(errno)), Fault::Failed, "{errno:?}");
        }
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            assert_eq!(fault_of(&os(errno)), Fault::Full, "{errno:?}");
        }
        for errno in [
            Errno::MFILE,
            Errno::NFILE,
            Errno::NOMEM,
            Errno::INTR,
            Errno::NOENT,
            Errno::EXIST,
            Errno::NOTEMPTY,
        ] {
            assert_eq!(fault_of(&os(errno)), Fault::Elsewhere, "{errno:?}");
        }
        let truncated = io::Error::from(io::ErrorKind::UnexpectedEof);
        assert_eq!(fault_of(&truncated), Fault::Elsewhere);
    }

    fn two() -> (tempfile::TempDir, Vec<LogDir>, Arc<Health>) {
        let parent = tempfile::tempdir().unwrap();
        let open = |name| LogDir::open(&parent.path().join(name), 1, None, 0).unwrap();
        let dirs = vec![open("a"), open("ab")];
        let health = Health::new(&dirs);
        (parent, dirs, health)
    }

    #[test]
    fn an_unfinished_exchange_fails_its_directory_whatever_has_stopped_it() {
        let (parent, _dirs, health) = two();
        let path = parent.path().join("a/t-0");
        let source = Box::new(LogError::Io {
            path: path.clone(),
            source: Errno::MFILE.into(),
        });
        assert!(!health.report(&source));
        assert!(health.report(&LogError::Unfinished { path, source }));
        assert_eq!([0, 1].map(|index| health.is_failed(index)), [true, false]);
    }

    #[tokio::test]
    async fn an_error_fails_its_own_directory_permanently_and_is_reported_once() {
        let (parent, dirs, health) = two();
        let source = io::Error::from_raw_os_error(Errno::IO.raw_os_error());
        let path = parent.path().join("ab").join("t-0").join("0.log");
        assert!(health.report(&LogError::Io { path, source }));
        assert!(!health.is_failed(0) && health.is_failed(1));
        health.changed().await;
        dirs.iter()
            .enumerate()
            .for_each(|(index, dir)| health.check_directory(index, dir));
        assert!(health.is_failed(1), "a check that succeeds proves nothing");
        assert!(health.failure(1).unwrap().contains("0.log"));
    }

    #[tokio::test]
    async fn a_directory_that_was_moved_away_or_replaced_has_failed() {
        let (parent, dirs, health) = two();
        std::fs::rename(parent.path().join("a"), parent.path().join("gone")).unwrap();
        health.check_directory(0, &dirs[0]);
        assert!(health.is_failed(0));
        std::fs::rename(parent.path().join("ab"), parent.path().join("gone-too")).unwrap();
        std::fs::create_dir(parent.path().join("ab")).unwrap();
        health.check_directory(1, &dirs[1]);
        assert!(health.is_failed(1));
    }

    #[tokio::test]
    async fn a_full_directory_is_healthy_again_when_it_has_space() {
        let (parent, dirs, health) = two();
        let source = io::Error::from_raw_os_error(Errno::NOSPC.raw_os_error());
        let path = parent.path().join("a").join("t-0");
        assert!(!health.report(&LogError::Io { path, source }));
        assert!(health.is_full(0) && !health.is_failed(0) && !health.is_full(1));
        health.changed().await;
        health.check_directory(0, &dirs[0]);
        assert!(!health.is_full(0));
        assert!(!health.take(1, u64::MAX));
        assert!(health.is_full(1), "more was wanted than there is");
    }
}
