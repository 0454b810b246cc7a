//! Makes the appends of a log directory durable (ADR 46).
//!
//! One thread commits small appends to the flush journal: those that gather during a commit share the
//! next one. A large append goes to the [`FlushPool`], which flushes its segment. A partition has at
//! most one request in either, so its results arrive in order.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use strandline_log::{FlushJournal, LogError, Segment, SegmentFlush};
use strandline_node::telemetry::latencies::Latencies;
use strandline_types::Offset;
use tokio::sync::mpsc;

use super::flush_pool::FlushPool;
use super::health::Health;
use super::owner::WeakOwner;
use super::shard::ShardMessage;

/// A request to make these segments durable and to report the result to the owner.
pub struct FlushRequest {
    pub key: u64,
    /// The generation of the directory that the partition was in at the time of the request.
    pub generation: u64,
    /// [`strandline_log::PartitionLog::cuts`] at that time.
    pub cuts: u64,
    pub segments: Vec<Arc<Segment>>,
    /// The log is durable up to this offset when the flush has succeeded.
    pub offset: Offset,
    pub owner: WeakOwner,
}

/// The flush has failed, or the log directory had failed before. [`Health`] has logged the cause.
#[derive(Clone, Copy, Debug)]
pub struct FlushFailed;

impl FlushRequest {
    fn report(self, result: Result<(), FlushFailed>) {
        if let Some(owner) = self.owner.upgrade() {
            let _ = owner.do_or_blocking_send(ShardMessage::Flushed {
                key: self.key,
                generation: self.generation,
                cuts: self.cuts,
                result: result.map(|()| self.offset),
            });
        }
    }
}

/// A request, and the flushes that it still needs.
type PoolJob = (FlushRequest, Vec<SegmentFlush>);

/// The way of requests to a [`Flusher`]. Both queues are bounded by the number of partitions.
#[derive(Clone)]
pub(super) struct FlushQueue {
    journal: mpsc::UnboundedSender<FlushRequest>,
    pool: Arc<FlushPool<PoolJob>>,
}

impl FlushQueue {
    pub fn send(&self, request: FlushRequest) {
        let large = request.segments.iter().map(SegmentFlush::of_large_append);
        match large.collect() {
            Some(flushes) => self.pool.push((request, flushes)),
            None => drop(self.journal.send(request)),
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
    /// Of the log directory at `index`, with its journal.
    #[expect(
        clippy::disallowed_methods,
        reason = "one request for each partition; `stop` joins the thread"
    )]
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
        let pool = FlushPool::start({
            let disk = disk.clone();
            move |(request, flushes): PoolJob| {
                request.report(disk.flush(|| flushes.into_iter().try_for_each(SegmentFlush::run)));
            }
        })?;
        let (requests, receiver) = mpsc::unbounded_channel();
        let thread = std::thread::Builder::new()
            .name("flusher".into())
            .spawn({
                let journal = journal.clone();
                let disk = disk.clone();
                let pool = pool.clone();
                move || run(journal, &disk, receiver, &pool, &has_level_3)
            })
            .inspect_err(|_| pool.stop())?;
        let queue = FlushQueue {
            journal: requests,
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
        self.queue.lock().expect("no holder panics").clone()
    }

    /// Ends the threads, once the partitions that could ask for a flush are gone. Blocks.
    pub fn stop(&self) {
        drop(self.queue.lock().expect("no holder panics").take());
        if let Some(thread) = self.thread.lock().expect("no holder panics").take() {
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
    /// Runs a flush, unless the directory has failed. An error fails the directory.
    fn flush<T>(&self, flush: impl FnOnce() -> Result<T, LogError>) -> Result<T, FlushFailed> {
        if self.health.is_failed(self.index) {
            return Err(FlushFailed);
        }
        let began = Instant::now();
        let flushed = flush();
        self.times.record(began.elapsed());
        flushed.map_err(|error| {
            self.health.flush_failed(self.index, &error);
            FlushFailed
        })
    }
}

fn run(
    mut journal: FlushJournal,
    disk: &Disk,
    mut requests: mpsc::UnboundedReceiver<FlushRequest>,
    pool: &FlushPool<PoolJob>,
    has_level_3: &AtomicBool,
) {
    let (mut batch, mut segments) = (Vec::new(), Vec::new());
    while requests.blocking_recv_many(&mut batch, usize::MAX) > 0 {
        if has_level_3.load(Ordering::Acquire) {
            journal.name_segments();
        }
        segments.extend(batch.iter().flat_map(|r| r.segments.iter().cloned()));
        let committed = disk.flush(|| journal.commit(&segments));
        segments.clear();
        let Ok(left) = committed else {
            batch.drain(..).for_each(|r| r.report(Err(FlushFailed)));
            continue;
        };
        let mut left: HashMap<_, _> = left
            .into_iter()
            .map(|flush| (Arc::as_ptr(flush.segment()), flush))
            .collect();
        for request in batch.drain(..) {
            let own = request.segments.iter().map(Arc::as_ptr);
            let own: Vec<_> = own.filter_map(|segment| left.remove(&segment)).collect();
            if own.is_empty() {
                request.report(Ok(()));
            } else {
                pool.push((request, own));
            }
        }
    }
    // First, because a flush that fails there must keep the journal for the next start.
    pool.stop();
    if !disk.health.is_failed(disk.index)
        && let Err(error) = journal.clear()
    {
        disk.health.flush_failed(disk.index, &error);
    }
}
