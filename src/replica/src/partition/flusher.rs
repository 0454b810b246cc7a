//! Makes the appends of a log directory durable (ADR 46).
//!
//! One thread commits small appends to the flush journal: all requests in the [`CommitQueue`] share
//! a commit. A large append goes to a [`ThreadPool`], which flushes its segment. Under load,
//! [`Gathering`] makes large appends of smaller ones. A partition has at most one request in all
//! three, so its results arrive in order.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use strandline_log::{FlushJournal, FlushedPages, LogError, Segment, SegmentFlush};
use strandline_node::telemetry::latencies::Latencies;
use strandline_replication::machine::{Flush, FlushResult};
use strandline_types::sync::Mutex;
use strandline_types::{TopicId, is_internal_topic};

use super::commit_queue::{CommitQueue, ExpectedGroup};
use super::gathering::{Gathering, GatheringLimits, Unflushed};
use super::handle::Partition;
use super::health::Health;
use super::message::Message;
use super::thread_pool::{PoolSize, ThreadPool};

/// After this time without a commit, the write buffers are written into their segments.
const IDLE: Duration = Duration::from_millis(250);
/// The time between two looks at the requests that wait for further appends.
const POLL: Duration = Duration::from_millis(1);
/// The pause before a postponed flush is requested again.
const RETRY: Duration = Duration::from_millis(100);
/// The time between attempts to rename the journal, each of which may delay a commit by [`RETRY`].
const LEVEL_RETRY: Duration = Duration::from_secs(10);

/// Flushes of segments in flight. The gathered flushes of a request's partitions are due together.
const THREADS: PoolSize = PoolSize {
    initial: 12,
    max: 48,
    max_per_topic: 48,
};

/// The state that the flushers of all log directories share with the broker.
#[derive(Debug, Default)]
pub(super) struct SharedState {
    pub has_level_3: AtomicBool,
    pub has_level_5: AtomicBool,
    pub gathering: Mutex<GatheringLimits>,
    /// The newest bytes of a follower's segment that stay in the page cache. `None` keeps all.
    pub follower_cache_bytes: Mutex<Option<u64>>,
    /// The flushes that have waited for further appends.
    pub gathered: AtomicU64,
}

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

impl Unflushed for FlushRequest {
    fn partition(&self) -> (TopicId, i32) {
        let partition = &self.partition;
        (partition.topic_id, partition.topic_partition.partition)
    }

    fn bytes(&self) -> Option<u64> {
        match self.segments.as_slice() {
            [active] => active.unflushed_bytes(),
            _ => None,
        }
    }

    /// A follower fetches again only after its flush. Coordinators serve all tenants.
    fn may_wait(&self) -> bool {
        self.partition.is_leader() && !is_internal_topic(&self.partition.topic_partition.topic)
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
    pub(super) fn start(
        journal: FlushJournal,
        index: usize,
        health: Arc<Health>,
        times: Arc<Latencies>,
        shared: Arc<SharedState>,
    ) -> std::io::Result<Self> {
        let disk = Disk {
            index,
            health,
            times,
        };
        let pool = ThreadPool::start("flush", THREADS, {
            let disk = disk.clone();
            let shared = shared.clone();
            move |job| flush_segments(job, &disk, &shared)
        })?;
        let requests = Arc::new(CommitQueue::new());
        let thread = std::thread::Builder::new()
            .name("flusher".into())
            .spawn({
                let journal = journal.clone();
                let disk = disk.clone();
                let pool = pool.clone();
                let requests = requests.clone();
                move || run(journal, &disk, &requests, &pool, &shared)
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
            // An I/O error fails the directory, which then refuses the second step.
            let _ = self.disk.write(|| self.journal.prepare_clear());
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

/// Runs on a thread of the pool.
fn flush_segments((mut request, flushes): PoolJob, disk: &Disk, shared: &SharedState) {
    let kept_bytes = *shared.follower_cache_bytes.lock();
    // The log cleaner reads every replica.
    let has_readers =
        || request.partition.is_leader() || request.partition.config().cleanup_policy.compact;
    let kept_bytes = kept_bytes.filter(|_| !has_readers());
    let mut pages = Vec::new();
    for flush in &flushes {
        FlushRequest::extend(&mut request.flush, flush.segment());
        pages.extend(kept_bytes.and_then(|bytes| flush.pages_before(bytes)));
    }
    let flushed = disk.flush(|| flushes.into_iter().try_for_each(SegmentFlush::run));
    // The replica may have been elected during the flush.
    let may_evict = flushed.is_ok() && !request.partition.is_leader();
    request.report(flushed);
    if may_evict {
        pages.into_iter().for_each(FlushedPages::evict);
    }
}

fn run(
    mut journal: FlushJournal,
    disk: &Disk,
    requests: &CommitQueue<FlushRequest>,
    pool: &ThreadPool<PoolJob>,
    shared: &SharedState,
) {
    let mut group = ExpectedGroup::default();
    let mut gathering = Gathering::new(Instant::now());
    let mut has_level_5 = false;
    let mut level_failed_at = None::<Instant>;
    // Only while write buffers may have bytes of that commit.
    let mut last_commit = None::<Instant>;
    loop {
        let has_waiting = gathering.has_waiting();
        let taken = requests.take(group, if has_waiting { POLL } else { IDLE });
        let is_level_5 = shared.has_level_5.load(Ordering::Acquire);
        if has_level_5 != is_level_5 && level_failed_at.is_none_or(|at| at.elapsed() >= LEVEL_RETRY)
        {
            match disk.write(|| journal.set_level_5(is_level_5)) {
                Ok(()) => has_level_5 = is_level_5,
                Err(_) => level_failed_at = Some(Instant::now()),
            }
        }
        let (taken, limits) = match taken {
            Some(taken) if taken.is_empty() && !has_waiting => {
                // `Health` has the error.
                let _ = disk.write(|| journal.write_buffers());
                continue;
            }
            Some(taken) => (taken, *shared.gathering.lock()),
            None if has_waiting => (Vec::new(), GatheringLimits::default()),
            None => break,
        };
        let routes = gathering.route(taken, limits, Instant::now());
        shared
            .gathered
            .fetch_add(routes.gathered, Ordering::Relaxed);
        if shared.has_level_3.load(Ordering::Acquire) {
            journal.buffer_appends();
        }
        let mut batch = routes.journal;
        for request in routes.segments {
            journal.buffer_appends_to(&request.segments);
            let flushes = request.segments.iter().map(SegmentFlush::of_append);
            match flushes.collect() {
                Some(flushes) => pool.push(request.partition.topic_id, (request, flushes)),
                None => batch.push(request),
            }
        }
        if batch.is_empty() {
            // Requests that bypass the journal keep this thread from being idle.
            if last_commit.take_if(|at| at.elapsed() >= IDLE).is_some() {
                let _ = disk.write(|| journal.write_buffers());
            }
            continue;
        }
        let segments = segments_of(&mut batch);
        let began = Instant::now();
        let committed = disk.flush(|| journal.commit(&segments));
        group = ExpectedGroup::after(batch.len() + requests.len(), began.elapsed());
        gathering.note_commit(began.elapsed());
        last_commit = Some(began);
        drop(segments);
        match committed {
            Ok(left) => finish(batch, left, pool, &mut gathering),
            Err(error) => batch.into_iter().for_each(|r| r.report(Err(error))),
        }
    }
    // First, because a flush that fails there must keep the journal for the next start.
    pool.stop();
    // After an error the journal stays, and the next start replays it.
    let _ = disk.write(|| journal.clear());
}

/// The segments of a commit that begins now.
fn segments_of(batch: &mut [FlushRequest]) -> Vec<Arc<Segment>> {
    let mut segments = Vec::with_capacity(batch.len());
    for request in batch {
        for segment in &request.segments {
            FlushRequest::extend(&mut request.flush, segment);
            segments.push(segment.clone());
        }
    }
    segments
}

/// Reports the requests of a commit, but for those whose flushes the journal has `left` to the pool.
fn finish(
    batch: Vec<FlushRequest>,
    left: Vec<SegmentFlush>,
    pool: &ThreadPool<PoolJob>,
    gathering: &mut Gathering<FlushRequest>,
) {
    let mut left: HashMap<_, _> = left
        .into_iter()
        .map(|flush| (Arc::as_ptr(flush.segment()), flush))
        .collect();
    for request in batch {
        let own = request.segments.iter().map(Arc::as_ptr);
        let own: Vec<_> = own.filter_map(|segment| left.remove(&segment)).collect();
        if own.is_empty() {
            gathering.note_committed(&request);
            request.report(Ok(()));
        } else {
            pool.push(request.partition.topic_id, (request, own));
        }
    }
}
