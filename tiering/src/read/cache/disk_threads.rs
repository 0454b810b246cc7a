//! Limits the blocking threads that the disk cache takes, because uploads need the same pool. A
//! cache on a hung disk then only misses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

const READ_THREADS: usize = 8;
const WRITE_THREADS: usize = 4;
/// After this time, the store serves the chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct DiskThreads {
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    /// A read has timed out, and none has ended since.
    is_overdue: Arc<AtomicBool>,
}

impl Default for DiskThreads {
    fn default() -> Self {
        Self {
            reads: Arc::new(Semaphore::new(READ_THREADS)),
            writes: Arc::new(Semaphore::new(WRITE_THREADS)),
            is_overdue: Arc::default(),
        }
    }
}

impl DiskThreads {
    /// `None` after the timeout, and at once while an earlier read is overdue. Cancel safe.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let is_reading = self.reads.available_permits() < READ_THREADS;
        if is_reading && self.is_overdue.load(Ordering::Relaxed) {
            return None;
        }
        let is_overdue = self.is_overdue.clone();
        let reading = async {
            let thread = self.reads.clone().acquire_owned().await;
            let reading = tokio::task::spawn_blocking(move || {
                let found = read();
                is_overdue.store(false, Ordering::Relaxed);
                drop(thread);
                found
            });
            reading.await.ok()
        };
        let result = tokio::time::timeout(READ_TIMEOUT, reading).await;
        result.unwrap_or_else(|_| {
            self.is_overdue.store(true, Ordering::Relaxed);
            None
        })
    }

    /// The caller limits the number of writes that wait.
    pub fn write(&self, runtime: &Handle, write: impl FnOnce() + Send + 'static) {
        let writes = self.writes.clone();
        #[expect(clippy::disallowed_methods, reason = "the task ends with its runtime")]
        runtime.spawn(async move {
            let thread = writes.acquire_owned().await;
            tokio::task::spawn_blocking(move || {
                write();
                drop(thread);
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;
    use strandline_types::sync::RwLock;

    use super::*;

    #[test]
    fn a_cache_that_hangs_misses_and_leaves_threads_for_uploads() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(READ_THREADS + WRITE_THREADS + 1)
            .enable_time()
            .build()
            .unwrap();
        let threads = DiskThreads::default();
        let disk = Arc::new(RwLock::new(()));
        let call = || {
            let disk = disk.clone();
            move || drop(disk.read())
        };
        let hang = disk.write();
        runtime.block_on(async {
            (0..100).for_each(|_| threads.write(&Handle::current(), call()));
            let found = join_all((0..100).map(|_| threads.read(call()))).await;
            assert!(found.iter().all(Option::is_none));
            assert_eq!(threads.read(|| ()).now_or_never(), Some(None));
            let upload = tokio::task::spawn_blocking(|| ());
            let uploaded = tokio::time::timeout(Duration::from_secs(60), upload).await;
            uploaded.unwrap().unwrap();
        });
        drop(hang);
        runtime.block_on(async {
            drop(threads.reads.acquire_many(READ_THREADS as u32).await);
            assert_eq!(threads.read(|| 7).await, Some(7));
        });
    }
}
