//! The threads for reads that miss the page cache. Each log directory has its own, so a disk that
//! hangs takes no thread from the others (ADR 85).
//!
//! A disk whose flushes hang may still serve reads. So a read is abandoned only if the directory
//! hangs and the read itself is overdue. Until such a read ends, later ones fail at once, which
//! bounds the queue. An abandoned read returns its share of the memory for responses. If it has
//! begun, it keeps its buffer until the disk responds, so each thread can hold one more buffer.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use strandline_types::TopicId;
use strandline_types::sync::Mutex;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::disk_states::DiskStates;
use super::thread_pool::{PoolSize, ThreadPool};

/// The consumers of one topic must leave threads for the others.
const THREADS: PoolSize = PoolSize {
    initial: 1,
    max: 32,
    max_per_topic: 24,
};
/// A read of a hung directory is overdue after this time.
const OVERDUE: Duration = Duration::from_secs(1);

type Job = Box<dyn FnOnce() + Send>;

/// Why a read has no result. Says nothing about the log.
#[derive(Debug, PartialEq, Eq, Error)]
pub(super) enum ReadAbandoned {
    #[error("the log directory of this partition hangs")]
    Hung,
    #[error("the broker stops")]
    Stopped,
}

pub(super) struct ReadThreads {
    /// In the order of `log.dirs`.
    directories: Vec<Directory>,
    stopped: CancellationToken,
}

struct Directory {
    pool: Arc<ThreadPool<Job>>,
    /// Lives as long as the last abandoned read.
    abandoned: Mutex<Weak<()>>,
}

impl ReadThreads {
    pub fn start(log_dirs: usize) -> io::Result<Self> {
        let directories = (0..log_dirs).map(|_| {
            Ok(Directory {
                pool: ThreadPool::start("read", THREADS, |job: Job| job())?,
                abandoned: Mutex::default(),
            })
        });
        Ok(Self {
            directories: directories.collect::<io::Result<_>>()?,
            stopped: CancellationToken::new(),
        })
    }

    /// Cancel safe: a read that has not begun is skipped.
    pub async fn run<T: Send + 'static>(
        &self,
        disks: &DiskStates,
        log_dir: usize,
        topic: TopicId,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReadAbandoned> {
        let directory = self
            .directories
            .get(log_dir)
            .filter(|_| !self.stopped.is_cancelled());
        let directory = directory.ok_or(ReadAbandoned::Stopped)?;
        if disks.is_hung(log_dir) && directory.abandoned.lock().strong_count() > 0 {
            return Err(ReadAbandoned::Hung);
        }
        let (reply, result) = oneshot::channel();
        let in_flight = Arc::new(());
        let watcher = Arc::downgrade(&in_flight);
        let job = move || {
            if !reply.is_closed() {
                drop(reply.send(read()));
            }
            drop(in_flight);
        };
        directory.pool.push(topic, Box::new(job));
        let overdue = async {
            tokio::time::sleep(OVERDUE).await;
            disks.until_hung(log_dir).await;
        };
        tokio::select! {
            biased;
            result = result => result.map_err(|_| ReadAbandoned::Stopped),
            () = self.stopped.cancelled() => Err(ReadAbandoned::Stopped),
            () = overdue => {
                *directory.abandoned.lock() = watcher;
                Err(ReadAbandoned::Hung)
            }
        }
    }

    /// Blocks.
    pub fn stop(&self) {
        self.stopped.cancel();
        for directory in &self.directories {
            directory.pool.stop();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;
    use strandline_replication::DiskState::{Healthy, Hung};

    use super::super::table_tests::id;
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn reads_that_hang_delay_no_other_directory_and_fail_once_their_own_counts_as_hung() {
        let threads = ReadThreads::start(2).unwrap();
        let disks = DiskStates::default();
        let disk = Arc::new(tokio::sync::RwLock::new(()));
        let hang = disk.write().await;
        // More reads than Tokio's blocking pool has threads.
        let stuck = (0..600).map(|number| {
            let disk = disk.clone();
            let read = move || drop(disk.blocking_read());
            let mut read = Box::pin(threads.run(&disks, 0, id(number % 2), read));
            assert!((&mut read).now_or_never().is_none());
            read
        });
        let stuck: Vec<_> = stuck.collect();
        let healthy = tokio::time::timeout(DEADLINE, threads.run(&disks, 1, id(0), || 7));
        assert_eq!(healthy.await.unwrap(), Ok(7));

        disks.set(vec![Hung, Healthy]);
        let results = tokio::time::timeout(DEADLINE, join_all(stuck))
            .await
            .unwrap();
        assert!(
            results
                .iter()
                .all(|result| *result == Err(ReadAbandoned::Hung))
        );
        let next = threads.run(&disks, 0, id(2), || 7).now_or_never();
        assert_eq!(next, Some(Err(ReadAbandoned::Hung)));

        // Only the flushes hang from here on.
        drop(hang);
        let retries = async {
            while threads.run(&disks, 0, id(0), || 7).await != Ok(7) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(DEADLINE, retries).await.unwrap();
        threads.stop();
        assert_eq!(
            threads.run(&disks, 1, id(0), || 7).await,
            Err(ReadAbandoned::Stopped)
        );
    }
}
