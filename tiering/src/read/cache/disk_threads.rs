//! The threads of the disk cache. Their number is limited, so a cache on a hung disk only misses.
//!
//! Reads share the blocking threads of the uploads. Writes have threads of their own, with the
//! priority of the thread that opens the cache. Downloads run at a lower one, and can give way to
//! writes that need only a processor. The rate of the downloads still limits the writes.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use strandline_types::sync::{Condvar, Mutex};
use tokio::sync::Semaphore;

const READ_THREADS: usize = 8;
/// One thread is too slow for a replay, and leaves the other processors to the downloads.
const WRITE_THREADS: usize = 4;
const WRITER_NAME: &str = "cache-writer";
/// After this time, the store serves the chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const GIVE_WAY_STEP: Duration = Duration::from_millis(4);

type Write = Box<dyn FnOnce() + Send>;

struct Writes {
    /// `None` once the cache is closed.
    waiting: Mutex<Option<VecDeque<Write>>>,
    changed: Condvar,
    /// The `stat` file of each thread (proc(5)). Empty on other systems than Linux.
    states: Mutex<Vec<File>>,
}

impl Writes {
    fn run(&self) {
        let state = File::open("/proc/thread-self/stat");
        self.states.lock().extend(state);
        std::iter::from_fn(|| self.next()).for_each(|write| write());
    }

    /// Whether a thread runs or waits for a processor. A thread that waits for the disk does neither.
    fn is_runnable(&self) -> bool {
        self.states.lock().iter().any(|file| {
            let mut start = [0; 64];
            file.read_at(&mut start, 0).is_ok() && start.windows(3).any(|part| part == b") R")
        })
    }

    /// Blocks until there is a write, or the cache is closed.
    fn next(&self) -> Option<Write> {
        let mut waiting = self.waiting.lock();
        loop {
            if let Some(write) = waiting.as_mut()?.pop_front() {
                return Some(write);
            }
            self.changed.wait(&mut waiting);
        }
    }
}

impl std::fmt::Debug for Writes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Writes").finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct DiskThreads {
    reads: Arc<Semaphore>,
    writes: Arc<Writes>,
    /// Hundreds of downloads may give way, so they share the last result of [`Writes::is_runnable`].
    last_check: Mutex<Option<(Instant, bool)>>,
    /// A read has timed out, and none has ended since.
    is_overdue: Arc<AtomicBool>,
}

impl Drop for DiskThreads {
    fn drop(&mut self) {
        let dropped = self.writes.waiting.lock().take();
        self.writes.changed.notify_all();
        drop(dropped);
    }
}

impl DiskThreads {
    pub fn start() -> io::Result<Self> {
        let threads = Self {
            reads: Arc::new(Semaphore::new(READ_THREADS)),
            writes: Arc::new(Writes {
                waiting: Mutex::new(Some(VecDeque::new())),
                changed: Condvar::new(),
                states: Mutex::default(),
            }),
            last_check: Mutex::default(),
            is_overdue: Arc::default(),
        };
        for _ in 0..WRITE_THREADS {
            let writes = threads.writes.clone();
            #[expect(
                clippy::disallowed_methods,
                reason = "the thread ends with the cache, and a join would wait for a hung disk"
            )]
            thread::Builder::new()
                .name(WRITER_NAME.to_owned())
                .spawn(move || writes.run())?;
        }
        Ok(threads)
    }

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
    pub fn write(&self, write: impl FnOnce() + Send + 'static) {
        if let Some(waiting) = self.writes.waiting.lock().as_mut() {
            waiting.push_back(Box::new(write));
        }
        self.writes.changed.notify_one();
    }

    /// Waits while the writes are behind and need only a processor, and so never for the disk. The
    /// priorities alone do not make a busy scheduler prefer the writes enough. Cancel safe.
    pub async fn give_way(&self, deadline: tokio::time::Instant, are_behind: impl Fn() -> bool) {
        while are_behind() && tokio::time::Instant::now() < deadline && self.are_writes_runnable() {
            tokio::time::sleep(GIVE_WAY_STEP).await;
        }
    }

    fn are_writes_runnable(&self) -> bool {
        let mut last = self.last_check.lock();
        last.take_if(|(at, _)| at.elapsed() >= GIVE_WAY_STEP);
        let check = || (Instant::now(), self.writes.is_runnable());
        last.get_or_insert_with(check).1
    }

    /// Stalls every later write, as a hung disk does, while `disk` is locked for writing.
    #[cfg(test)]
    pub fn wait_for(&self, disk: &Arc<strandline_types::sync::RwLock<()>>) {
        for _ in 0..WRITE_THREADS {
            let disk = disk.clone();
            self.write(move || drop(disk.read()));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;
    use strandline_types::sync::RwLock;

    use super::*;

    #[test]
    fn writes_run_on_threads_that_start_and_end_with_the_cache() {
        let threads = DiskThreads::start().unwrap();
        let (done, results) = std::sync::mpsc::sync_channel(100);
        for _ in 0..3 {
            for number in 0..100 {
                let done = done.clone();
                let is_writer = || thread::current().name() == Some(WRITER_NAME);
                threads.write(move || done.send((number, is_writer())).unwrap());
            }
            let next = |_| results.recv_timeout(Duration::from_secs(60)).unwrap();
            let mut written: Vec<_> = (0..100).map(next).collect();
            written.sort_unstable();
            assert!(
                written
                    .into_iter()
                    .eq((0..100).map(|number| (number, true)))
            );
        }
        let writes = Arc::downgrade(&threads.writes);
        drop(threads);
        let has_ended = |_| {
            thread::sleep(Duration::from_millis(10));
            writes.strong_count() == 0
        };
        assert!((0..6000).any(has_ended));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(start_paused = true)]
    async fn downloads_give_way_to_writes_that_compute_and_not_to_blocked_ones() {
        let threads = DiskThreads::start().unwrap();
        let waited = async |are_behind| {
            let began = tokio::time::Instant::now();
            threads
                .give_way(began + Duration::from_secs(2), || are_behind)
                .await;
            began.elapsed()
        };
        let (hang, disk) = std::sync::mpsc::sync_channel::<()>(1);
        let is_computing = Arc::new(AtomicBool::new(true));
        let (started, start) = std::sync::mpsc::sync_channel(1);
        let flag = is_computing.clone();
        threads.write(move || {
            started.send(()).unwrap();
            while flag.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
            let _ = disk.recv();
        });
        start.recv().unwrap();
        let computing = [waited(false).await, waited(true).await];
        is_computing.store(false, Ordering::Relaxed);
        assert_eq!(computing.map(|time| time.as_secs()), [0, 2]);

        let is_blocked = |_| {
            thread::sleep(Duration::from_millis(10));
            let deadline = tokio::time::Instant::now() + Duration::from_secs(2);
            threads.give_way(deadline, || true).now_or_never().is_some()
        };
        assert!((0..6000).any(is_blocked));
        drop(hang);
    }

    #[test]
    fn a_cache_that_hangs_misses_and_leaves_threads_for_uploads() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(READ_THREADS + 1)
            .enable_time()
            .build()
            .unwrap();
        let threads = DiskThreads::start().unwrap();
        let disk = Arc::new(RwLock::new(()));
        let call = || {
            let disk = disk.clone();
            move || drop(disk.read())
        };
        let hang = disk.write();
        runtime.block_on(async {
            (0..100).for_each(|_| threads.write(call()));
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
