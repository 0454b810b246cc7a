//! Limits the blocking threads that the disk cache takes, because uploads need the same pool. A
//! cache on a hung disk then only misses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use strandline_types::sync::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

const READ_THREADS: usize = 8;
const WRITE_THREADS: usize = 4;
/// After this time, the store serves the chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Writes {
    waiting: VecDeque<Box<dyn FnOnce() + Send>>,
    threads: usize,
}

impl Writes {
    /// The calling thread must end if there is none.
    fn next(&mut self) -> Option<Box<dyn FnOnce() + Send>> {
        let write = self.waiting.pop_front();
        self.threads -= usize::from(write.is_none());
        write
    }
}

impl std::fmt::Debug for Writes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} waiting writes", self.waiting.len())
    }
}

#[derive(Debug)]
pub(super) struct DiskThreads {
    reads: Arc<Semaphore>,
    writes: Arc<Mutex<Writes>>,
    /// A read has timed out, and none has ended since.
    is_overdue: Arc<AtomicBool>,
}

impl Default for DiskThreads {
    fn default() -> Self {
        Self {
            reads: Arc::new(Semaphore::new(READ_THREADS)),
            writes: Arc::default(),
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

    /// The caller limits the number of writes that wait. A thread takes the next write by itself,
    /// because a turn on the runtime would come only after all the downloads that are ready.
    pub fn write(&self, runtime: &Handle, write: impl FnOnce() + Send + 'static) {
        {
            let mut writes = self.writes.lock();
            writes.waiting.push_back(Box::new(write));
            if writes.threads == WRITE_THREADS {
                return;
            }
            writes.threads += 1;
        }
        let writes = self.writes.clone();
        runtime.spawn_blocking(move || {
            std::iter::from_fn(|| writes.lock().next()).for_each(|write| write());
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
    fn writes_need_no_turn_on_the_runtime() {
        let idle = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let threads = DiskThreads::default();
        let (done, results) = std::sync::mpsc::sync_channel(100);
        for _ in 0..3 {
            for number in 0..100 {
                let done = done.clone();
                threads.write(idle.handle(), move || done.send(number).unwrap());
            }
            let next = |_| results.recv_timeout(Duration::from_secs(60)).unwrap();
            let mut written: Vec<_> = (0..100).map(next).collect();
            written.sort_unstable();
            assert_eq!(written, (0..100).collect::<Vec<_>>());
        }
    }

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
