//! Unlinks the files of removed logs. Each log directory has its own thread, so a disk that hangs
//! keeps no space of another one (ADR 85).
//!
//! Crash consistency: a directory that stays is found at the next start, and queued again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use strandline_log::LogDir;
use strandline_types::TopicId;

use super::health::is_shortage;
use super::thread_pool::{PoolSize, ThreadPool};

/// Between attempts to unlink a directory while the process has no file descriptor left.
const SHORTAGE_RETRY: Duration = Duration::from_millis(100);
/// After so many attempts, a directory stays until the next start.
const SHORTAGE_ATTEMPTS: usize = 600;

struct Job {
    path: PathBuf,
    /// The directory has the name by which a start knows that it is deleted.
    is_retired: bool,
}

/// Directories that wait to be unlinked: at most one for each partition that was here.
pub(super) struct Unlinker {
    /// In the order of `log.dirs`.
    threads: Vec<Arc<ThreadPool<Job>>>,
    stopped: Arc<AtomicBool>,
}

impl Unlinker {
    pub fn start(log_dirs: usize) -> io::Result<Self> {
        Self::start_with(log_dirs, run)
    }

    fn start_with(
        log_dirs: usize,
        work: impl Fn(Job, &AtomicBool) + Clone + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let stopped = Arc::<AtomicBool>::default();
        let threads = (0..log_dirs).map(|_| {
            let work = work.clone();
            let stopped = stopped.clone();
            ThreadPool::start("removal", PoolSize::fixed(1), move |job| {
                work(job, &stopped);
            })
        });
        Ok(Self {
            threads: threads.collect::<io::Result<_>>()?,
            stopped,
        })
    }

    /// Takes a directory that was retired.
    pub fn push(&self, log_dir: usize, path: PathBuf) {
        self.push_job(
            log_dir,
            Job {
                path,
                is_retired: true,
            },
        );
    }

    /// Takes a directory that was set aside. The caller does not wait for its rename.
    pub fn retire(&self, log_dir: usize, path: PathBuf) {
        self.push_job(
            log_dir,
            Job {
                path,
                is_retired: false,
            },
        );
    }

    fn push_job(&self, log_dir: usize, job: Job) {
        if let Some(thread) = self.threads.get(log_dir) {
            thread.push(TopicId::default(), job);
        }
    }

    /// Ends each thread after its current file. The next start removes the rest. Blocks.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        for thread in &self.threads {
            thread.stop();
        }
    }
}

fn run(Job { path, is_retired }: Job, stopped: &AtomicBool) {
    let retired = if is_retired {
        Ok(path.clone())
    } else {
        LogDir::retire(&path)
    };
    if let Err(error) = retired.and_then(|retired| unlink_with_retries(&retired, stopped)) {
        tracing::warn!(path = %path.display(), %error, "the directory of a removed replica stays until the next start");
    }
}

fn unlink_with_retries(directory: &Path, stopped: &AtomicBool) -> io::Result<()> {
    let mut unlinked = unlink(directory, stopped);
    for _ in 0..SHORTAGE_ATTEMPTS {
        if !unlinked.as_ref().is_err_and(is_shortage) || stopped.load(Ordering::Acquire) {
            break;
        }
        std::thread::sleep(SHORTAGE_RETRY);
        unlinked = unlink(directory, stopped);
    }
    unlinked
}

/// Removes a directory file by file, until the broker stops.
fn unlink(directory: &Path, stopped: &AtomicBool) -> io::Result<()> {
    LogDir::remove_partition(directory, || stopped.load(Ordering::Acquire))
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
        let unlinker = Unlinker::start(1).unwrap();
        let path = filled("t-0.1-delete");
        unlinker.push(0, path.clone());
        while path.exists() {
            std::thread::yield_now();
        }
        unlinker.stop();
        let path = filled("t-0.2-delete");
        unlinker.push(0, path.clone());
        unlink(&path, &AtomicBool::new(true)).unwrap();
        assert!(path.join("a").exists());
    }

    #[test]
    fn a_log_directory_that_hangs_delays_no_removal_in_another() {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let (report, removed) = std::sync::mpsc::channel();
        let released = Arc::new(strandline_types::sync::Mutex::new(released));
        let unlinker = Unlinker::start_with(2, move |job: Job, _: &AtomicBool| {
            if job.path == Path::new("hung") {
                released.lock().recv().unwrap_err();
            }
            report.send(job.path).unwrap();
        })
        .unwrap();
        unlinker.push(0, "hung".into());
        unlinker.push(1, "healthy".into());
        let next = || removed.recv_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!(next(), Path::new("healthy"));
        drop(release);
        assert_eq!(next(), Path::new("hung"));
        unlinker.stop();
    }
}
