//! Makes the appends of a log directory durable (ADR 46).
//!
//! One thread commits small appends to the flush journal: all requests in the [`CommitQueue`] share
//! a commit. A large append goes to a [`ThreadPool`], which flushes its segment. A partition has at
//! most one request in either, so its results arrive in order.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use strandline_log::{FlushJournal, LogError, Segment, SegmentFlush};
use strandline_node::telemetry::latencies::Latencies;
use strandline_replication::machine::{Flush, FlushResult};
use strandline_types::sync::Mutex;

use super::commit_queue::{CommitQueue, ExpectedGroup};
use super::handle::Partition;
use super::health::Health;
use super::message::Message;
use super::thread_pool::{PoolSize, ThreadPool};

/// After this time without a commit, the write buffers are written into their segments.
const IDLE: Duration = Duration::from_millis(250);
/// The pause before a postponed flush is requested again.
const RETRY: Duration = Duration::from_millis(100);

/// Flushes of segments in flight. More of them gained nothing on the disks that were measured.
const THREADS: usize = 12;

/// A request to make these segments durable and to report the result to the owner.
pub(super) struct FlushRequest {
    pub(super) partition: Arc<Partition>,
    pub(super) flush: Flush,
    pub(super) segments: Vec<Arc<Segment>>,
}

/// Why segments are not durable.
#[derive(Clone, Copy, Debug)]
enum NotFlushed {
    /// See [`LogError::postpones_flush`].
    Postponed,
    Failed,
}

impl FlushRequest {
    /// Precedes a flush of `segment`, which also covers the appends since the request. The longer
    /// a queue is, the fewer flushes its appends then need.
    fn extend(flush: &mut Flush, segment: &Segment) {
        flush.end_offset = flush.end_offset.max(segment.appended_end_offset());
    }

    fn report(self, result: Result<(), NotFlushed>) {
        let result = match result {
            Ok(()) => FlushResult::Durable,
            Err(NotFlushed::Postponed) => FlushResult::Postponed,
            Err(NotFlushed::Failed) => FlushResult::Failed,
        };
        self.partition
            .mailbox
            .deliver(Message::Flushed(self.flush, result));
    }
}

/// A request, and the flushes that it still needs.
type PoolJob = (FlushRequest, Vec<SegmentFlush>);

/// The queues of a [`Flusher`]. Both queues are bounded by the number of partitions.
#[derive(Clone)]
pub(super) struct FlushQueue {
    journal: Arc<CommitSender>,
    pool: Arc<ThreadPool<PoolJob>>,
}

/// Closes the queue when the last partition is gone.
struct CommitSender(Arc<CommitQueue<FlushRequest>>);

impl Drop for CommitSender {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl FlushQueue {
    pub fn send(&self, request: FlushRequest) {
        let large = request.segments.iter().map(SegmentFlush::of_large_append);
        match large.collect() {
            Some(flushes) => self
                .pool
                .push(request.partition.topic_id, (request, flushes)),
            None => self.journal.0.push(request),
        }
    }
}

/// A log directory's flusher.
pub struct Flusher {
    /// `None` after [`Flusher::stop`].
    queue: Mutex<Option<FlushQueue>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    journal: FlushJournal,
    disk: Disk,
}

impl Flusher {
    /// Starts the flusher of the log directory at `index`.
    #[expect(clippy::disallowed_methods, reason = "`stop` joins the thread")]
    pub fn start(
        journal: FlushJournal,
        index: usize,
        health: Arc<Health>,
        times: Arc<Latencies>,
        has_level_3: Arc<AtomicBool>,
    ) -> std::io::Result<Self> {
        let disk = Disk {
            index,
            health,
            times,
        };
        let pool = ThreadPool::start("flush", PoolSize::fixed(THREADS), {
            let disk = disk.clone();
            move |(mut request, flushes): PoolJob| {
                for flush in &flushes {
                    FlushRequest::extend(&mut request.flush, flush.segment());
                }
                request.report(disk.flush(|| flushes.into_iter().try_for_each(SegmentFlush::run)));
            }
        })?;
        let requests = Arc::new(CommitQueue::new());
        let thread = std::thread::Builder::new()
            .name("flusher".into())
            .spawn({
                let journal = journal.clone();
                let disk = disk.clone();
                let pool = pool.clone();
                let requests = requests.clone();
                move || run(journal, &disk, &requests, &pool, &has_level_3)
            })
            .inspect_err(|_| pool.stop())?;
        let queue = FlushQueue {
            journal: Arc::new(CommitSender(requests)),
            pool,
        };
        Ok(Self {
            queue: Mutex::new(Some(queue)),
            thread: Mutex::new(Some(thread)),
            journal,
            disk,
        })
    }

    /// Removes an old journal, which has copies of records that are erased since. Blocks.
    pub(super) fn expire_journal(&self, retention: Duration) {
        if self.journal.age().is_some_and(|age| age > retention) {
            // An error fails the directory.
            let _ = self.disk.flush(|| self.journal.clone().clear());
        }
    }

    pub(super) fn sender(&self) -> Option<FlushQueue> {
        self.queue.lock().clone()
    }

    /// Ends the threads, once the partitions that could request a flush are gone. Blocks.
    pub fn stop(&self) {
        drop(self.queue.lock().take());
        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
    }
}

/// The health and the flush times of one log directory.
#[derive(Clone)]
struct Disk {
    index: usize,
    health: Arc<Health>,
    times: Arc<Latencies>,
}

impl Disk {
    /// Runs a flush as [`Disk::write`] does, and records its time.
    fn flush<T>(&self, flush: impl FnOnce() -> Result<T, LogError>) -> Result<T, NotFlushed> {
        self.write(|| {
            let began = Instant::now();
            let flushed = flush();
            self.times.record(began.elapsed());
            flushed
        })
    }

    /// Runs a write, unless the directory has failed. [`Health`] gets its error.
    fn write<T>(&self, write: impl FnOnce() -> Result<T, LogError>) -> Result<T, NotFlushed> {
        if self.health.is_failed(self.index) {
            return Err(NotFlushed::Failed);
        }
        write().map_err(|error| {
            self.health.flush_failed(self.index, &error);
            if error.postpones_flush() {
                std::thread::sleep(RETRY);
                NotFlushed::Postponed
            } else {
                NotFlushed::Failed
            }
        })
    }
}

fn run(
    mut journal: FlushJournal,
    disk: &Disk,
    requests: &CommitQueue<FlushRequest>,
    pool: &ThreadPool<PoolJob>,
    has_level_3: &AtomicBool,
) {
    let mut group = ExpectedGroup::default();
    let mut segments = Vec::new();
    while let Some(mut batch) = requests.take(group, IDLE) {
        if batch.is_empty() {
            // `Health` has the error.
            let _ = disk.write(|| journal.write_buffers());
            continue;
        }
        if has_level_3.load(Ordering::Acquire) {
            journal.buffer_appends();
        }
        for request in &mut batch {
            for segment in &request.segments {
                FlushRequest::extend(&mut request.flush, segment);
                segments.push(segment.clone());
            }
        }
        let began = Instant::now();
        let committed = disk.flush(|| journal.commit(&segments));
        group = ExpectedGroup::after(batch.len() + requests.len(), began.elapsed());
        segments.clear();
        let left = match committed {
            Ok(left) => left,
            Err(error) => {
                batch.into_iter().for_each(|r| r.report(Err(error)));
                continue;
            }
        };
        let mut left: HashMap<_, _> = left
            .into_iter()
            .map(|flush| (Arc::as_ptr(flush.segment()), flush))
            .collect();
        for request in batch {
            let own = request.segments.iter().map(Arc::as_ptr);
            let own: Vec<_> = own.filter_map(|segment| left.remove(&segment)).collect();
            if own.is_empty() {
                request.report(Ok(()));
            } else {
                pool.push(request.partition.topic_id, (request, own));
            }
        }
    }
    // First, because a flush that fails there must keep the journal for the next start.
    pool.stop();
    // After an error the journal stays, and the next start replays it.
    let _ = disk.write(|| journal.clear());
}
