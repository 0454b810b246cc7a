//! Removing partitions that this broker has no replica of any more.
//!
//! A partition is closed first: its owner drops the log, and the directory is renamed, so that its
//! name is free. Files are unlinked later, one directory after the other, by a thread of their own.
//! Crash consistency: a renamed directory is found at the next start and put into the queue again.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use strandline_log::{LogDir, flush_logs};
use strandline_node::runtime::clock::now_ms;

use super::handle::Partition;
use super::health::is_shortage;
use super::table::PartitionManager;

/// Between attempts to unlink a directory while the process has no file descriptor left.
const SHORTAGE_RETRY: Duration = Duration::from_millis(100);
/// After so many attempts, a directory stays until the next start.
const SHORTAGE_ATTEMPTS: usize = 600;

/// The fate of the directory of a partition that is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposal {
    /// The controller has committed the removal of the replica.
    Delete,
    /// The replica may have been removed and added again.
    SetAside,
    /// The topic is deleted, and no restore point has its last records yet.
    KeepUnsaved,
}

/// Directories that wait to be unlinked: at most one for each partition that was here.
pub(super) struct Removals {
    /// `None` after [`Removals::stop`].
    queue: Mutex<Option<Sender<PathBuf>>>,
    stopped: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Removals {
    #[expect(
        clippy::disallowed_methods,
        reason = "one path for each closed replica; `stop` joins the thread"
    )]
    pub fn start() -> std::io::Result<Self> {
        let (queue, receiver) = channel();
        let stopped = Arc::new(AtomicBool::new(false));
        let flag = stopped.clone();
        let thread = std::thread::Builder::new()
            .name("removal".into())
            .spawn(move || run(&receiver, &flag))?;
        Ok(Self {
            queue: Mutex::new(Some(queue)),
            stopped,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Takes a directory that was retired.
    pub fn push(&self, retired: PathBuf) {
        if let Some(queue) = &*self.queue.lock() {
            let _ = queue.send(retired);
        }
    }

    /// Ends the thread after the file at which it is; the rest is removed at the next start.
    /// Blocks.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        drop(self.queue.lock().take());
        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
    }
}

fn run(queue: &Receiver<PathBuf>, stopped: &AtomicBool) {
    while let Ok(path) = queue.recv() {
        let mut unlinked = unlink(&path, stopped);
        for _ in 0..SHORTAGE_ATTEMPTS {
            if !unlinked.as_ref().is_err_and(is_shortage) || stopped.load(Ordering::Acquire) {
                break;
            }
            std::thread::sleep(SHORTAGE_RETRY);
            unlinked = unlink(&path, stopped);
        }
        if let Err(error) = unlinked {
            tracing::warn!(path = %path.display(), %error, "the directory of a removed replica stays until the next start");
        }
    }
}

/// Removes a directory file by file, as long as nothing asks for a stop.
fn unlink(directory: &Path, stopped: &AtomicBool) -> std::io::Result<()> {
    LogDir::remove_partition(directory, || stopped.load(Ordering::Acquire))
}

impl PartitionManager {
    /// Closes partitions and takes their directories out of use. When this returns, their names are
    /// free; where a rename failed, the name stays taken, and no other directory is created under
    /// it.
    pub(super) async fn close_all(self: &Arc<Self>, gone: Vec<(Arc<Partition>, Disposal)>) {
        let mut closed = Vec::new();
        for (partition, disposal) in gone {
            if let Some(path) = self.shards.close(&partition).await {
                closed.push((partition, path, disposal));
            }
        }
        if closed.is_empty() {
            return;
        }
        let manager = self.clone();
        let retiring = tokio::task::spawn_blocking(move || manager.retire_all(closed));
        if let Err(error) = retiring.await {
            tracing::error!(%error, "directories of removed replicas could not be renamed");
        }
    }

    fn retire_all(&self, closed: Vec<(Arc<Partition>, PathBuf, Disposal)>) {
        // A start takes a checkpoint without a directory for a loss.
        let names: HashSet<_> = closed
            .iter()
            .map(|(p, ..)| p.topic_partition.clone())
            .collect();
        if let Err(error) = self.forget_checkpoints(&names) {
            tracing::error!(%error, "the checkpoints still name removed replicas");
        }
        // The journal replays nothing into a directory that was renamed.
        let mut flushed = HashSet::new();
        let log_dirs: HashSet<_> = closed.iter().map(|(p, ..)| p.log_dir()).collect();
        for (index, _) in self
            .log_dirs
            .usable()
            .filter(|(index, _)| log_dirs.contains(index))
        {
            let kept = closed.iter().filter(|(partition, _, disposal)| {
                *disposal == Disposal::KeepUnsaved && partition.log_dir() == index
            });
            let logs: Vec<_> = kept.map(|(partition, ..)| partition.view()).collect();
            match flush_logs(&logs) {
                Ok(()) => flushed.extend([index]),
                Err(error) if error.is_not_found() => {}
                Err(error) => self.log_dirs.health.flush_failed(index, &error),
            }
        }
        let mut retired = Vec::new();
        for (partition, path, disposal) in closed {
            partition.close_lineage();
            if partition.is_on_failed_directory() {
                // The next start finds that nobody wants it.
                continue;
            }
            let renamed = match disposal {
                Disposal::KeepUnsaved if flushed.contains(&partition.log_dir()) => self.keep_unsaved(&partition, &path),
                Disposal::Delete | Disposal::KeepUnsaved => LogDir::retire(&path).map(|path| retired.push(path)),
                Disposal::SetAside => LogDir::quarantine(&path, now_ms()).map(|aside| {
                    tracing::warn!(path = %aside.display(), "the replica may have been removed and added again; its directory is set aside");
                }),
            };
            if let Err(error) = renamed {
                tracing::error!(path = %path.display(), %error, "the directory of a removed replica could not be renamed");
            }
        }
        if let Err(error) = self.sync_names(|index| log_dirs.contains(&index)) {
            tracing::error!(%error, "renames of partition directories may not be durable");
        }
        for path in retired {
            self.removals.push(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_of_a_linked_directory_keeps_its_own_directories() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("other-disk");
        let link = parent.path().join("t-0.1-delete");
        std::fs::create_dir_all(target.join("logs")).unwrap();
        std::fs::write(target.join("logs/a"), "x").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        unlink(&link, &AtomicBool::new(false)).unwrap();
        assert!(!link.is_symlink());
        assert_eq!(std::fs::read(target.join("logs/a")).unwrap(), b"x");
    }

    #[test]
    fn a_linked_directory_loses_its_link_and_exactly_the_files_that_brokers_write() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("other-disk");
        let link = parent.path().join("t-0.1-delete");
        std::fs::create_dir(&target).unwrap();
        let own = [
            "00000000000000000007.log",
            "00000000000000000007.index",
            "00000000000000000007.timeindex",
            "00000000000000000007.txnindex",
            "00000000000000000007.snapshot",
            "00000000000000000007.snapshot.tmp",
            "00000000000000000007.log.cleaned",
            "00000000000000000007.index.swap",
            "first-segment-7.tmp",
            "leader-epoch-checkpoint",
            "log-start-offset.tmp",
            "partition.metadata",
            "replaces-another-directory",
            "topic-deleted",
            "transaction-index-checkpoint",
        ];
        let foreign = [
            "00000000000000000007.log.bak",
            "00000000000000000007.old.log",
            "2024.log",
            "leader-epoch-checkpoint.orig",
            "log-start-offset-checkpoint",
            "meta.properties",
            "notes.tmp",
        ];
        for name in own.iter().chain(&foreign) {
            std::fs::write(target.join(name), "x").unwrap();
        }
        std::os::unix::fs::symlink(&target, &link).unwrap();
        unlink(&link, &AtomicBool::new(false)).unwrap();
        assert!(!link.is_symlink());
        let entries = std::fs::read_dir(target).unwrap();
        let mut left: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, foreign);
    }

    #[test]
    fn retired_directories_are_unlinked_and_a_stop_leaves_the_rest() {
        let parent = tempfile::tempdir().unwrap();
        let filled = |name: &str| {
            let path = parent.path().join(name);
            std::fs::create_dir_all(path.join("inner")).unwrap();
            std::fs::write(path.join("a"), "x").unwrap();
            path
        };
        let removals = Removals::start().unwrap();
        let path = filled("t-0.1-delete");
        removals.push(path.clone());
        while path.exists() {
            std::thread::yield_now();
        }
        removals.stop();
        let path = filled("t-0.2-delete");
        removals.push(path.clone());
        unlink(&path, &AtomicBool::new(true)).unwrap();
        assert!(path.join("a").exists());
    }
}
