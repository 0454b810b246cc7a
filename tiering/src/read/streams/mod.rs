//! The remote reads of consumers, share groups and the console. Executes the decisions of [`crate::read::scheduler`].
//!
//! A read never waits: it returns the records that have arrived, and asks for more. Each read compares them
//! with the current metadata, so a replaced segment is not served from memory.

mod stream;
mod turn;
mod usage;

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use strandline_metadata::RemoteLogImage;
use strandline_types::sync::Mutex;
use strandline_types::{EpochStart, Offset, TopicIdPartition};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use stream::{Restart, Stream};
use turn::{Cursor, Turn};
#[doc(hidden)]
pub use usage::ReadAheadUsage;

use crate::lineage::holder;
use crate::read::cache::{FetchError, RequestGroup, Requests};
use crate::read::reader::{RemoteReader, RemoteRecords};
use crate::read::scheduler::{Decision, Demand, ReaderId, Scheduler, StreamId, TenantId};
use crate::side::ChunkRange;

/// A stream may read ahead by this multiple of the bytes that it has delivered.
const AHEAD_GROWTH: u64 = 16;
const MAX_AHEAD_BYTES: u64 = 192 << 20;
/// A first turn has the size of its fetch, up to this.
const MAX_FIRST_TURN_BYTES: u64 = 4 << 20;
/// A share group reads released records again, behind its position.
const STREAMS_PER_PARTITION: usize = 2;
/// The broker keeps one stream for so many bytes of the read-ahead memory, and a few for each reader.
const BYTES_PER_STREAM: u64 = 4 << 10;
const GUARANTEED_PARTITIONS: usize = 16;
/// A waiting fetch reads again after this time, which tells the scheduler that it still waits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A stream without a fetch is closed after once or twice this time.
const IDLE: Duration = Duration::from_secs(300);

/// A fetch of one partition.
pub struct PartitionRead<'a> {
    partition: TopicIdPartition,
    log: &'a Arc<RemoteLogImage>,
    lineage: &'a [EpochStart],
    offset: Offset,
    local_start_offset: Offset,
    max_bytes: usize,
}

impl<'a> PartitionRead<'a> {
    /// `offsets` reach from the fetch offset to the local log, at which read-ahead ends.
    pub fn new(
        partition: TopicIdPartition,
        log: &'a Arc<RemoteLogImage>,
        lineage: &'a [EpochStart],
        offsets: std::ops::Range<Offset>,
        max_bytes: usize,
    ) -> Self {
        Self {
            partition,
            log,
            lineage,
            offset: offsets.start,
            local_start_offset: offsets.end,
            max_bytes,
        }
    }
}

pub type ReadResult = Poll<Result<Option<RemoteRecords>, FetchError>>;

/// The streams of a broker. Clones share them.
#[derive(Clone)]
pub struct RemoteStreams {
    reader: RemoteReader,
    state: Arc<Mutex<State>>,
    began: Instant,
}

#[derive(Default)]
struct State {
    scheduler: Scheduler,
    streams: HashMap<StreamId, Stream>,
    readers: HashMap<ReaderId, Reader>,
}

#[derive(Default)]
struct Reader {
    tenant: TenantId,
    tenant_name: String,
    partitions: HashMap<TopicIdPartition, Vec<StreamId>>,
    arrivals: watch::Sender<()>,
}

/// The reads of one request. Their downloads are planned together, when the request waits for an
/// [arrival](Self::arrival) or ends.
pub struct RemoteFetch {
    streams: RemoteStreams,
    reader: ReaderId,
    arrivals: watch::Receiver<()>,
    /// Set only by the released [`RemoteStreams::fetch`], whose callers rely on the drop.
    pub(crate) starts_downloads_on_drop: bool,
}

impl RemoteStreams {
    pub fn new(reader: RemoteReader) -> Self {
        let state = State {
            scheduler: Scheduler::new(reader.cache.ahead_bytes()),
            ..State::default()
        };
        Self {
            reader,
            state: Arc::new(Mutex::new(state)),
            began: Instant::now(),
        }
    }

    /// Fetches with the same `reader` share their streams, until the first one's `ended` is cancelled.
    /// Readers whose first fetches name the same tenant divide one share. The caller must end
    /// its reads with [`RemoteFetch::start_downloads`].
    #[doc(hidden)]
    pub fn fetch_for(
        &self,
        reader: u64,
        ended: &CancellationToken,
        tenant: impl FnOnce() -> String,
    ) -> RemoteFetch {
        let mut state = self.state.lock();
        let hasher = state.readers.hasher().clone();
        let arrivals = state
            .readers
            .entry(reader)
            .or_insert_with(|| {
                self.reader
                    .cache
                    .start(self.clone().expire(reader, ended.clone()));
                let tenant_name = tenant();
                Reader {
                    tenant: hasher.hash_one(&tenant_name),
                    tenant_name,
                    ..Reader::default()
                }
            })
            .arrivals
            .subscribe();
        RemoteFetch {
            streams: self.clone(),
            reader,
            arrivals,
            starts_downloads_on_drop: false,
        }
    }

    /// The memory of records that are being downloaded or wait for their fetch.
    pub fn held_bytes(&self) -> u64 {
        self.state.lock().scheduler.held_bytes()
    }

    /// Closes the unused streams of a reader, and at last forgets the reader.
    async fn expire(self, id: ReaderId, ended: CancellationToken) {
        let mut is_known = true;
        while is_known {
            let since_ms = self.now_ms();
            drop(tokio::time::timeout(IDLE, ended.cancelled()).await);
            let mut state = self.state.lock();
            let Some(reader) = state.readers.get(&id) else {
                return;
            };
            let is_fetching = reader.arrivals.receiver_count() > 0;
            let (used, unused): (Vec<StreamId>, Vec<_>) =
                reader.partitions.values().flatten().partition(|id| {
                    state
                        .streams
                        .get(id)
                        .is_some_and(|stream| stream.asked_ms >= since_ms)
                });
            is_known = !ended.is_cancelled() && (is_fetching || !used.is_empty());
            unused.into_iter().for_each(|stream| state.close(stream));
            if !is_known {
                used.into_iter().for_each(|stream| state.close(stream));
                state.readers.remove(&id);
            }
            self.schedule(&mut state, None);
        }
    }

    /// Does nothing if the stream is closed.
    fn change(&self, id: StreamId, change: impl FnOnce(&mut Stream, &mut Scheduler)) {
        let state = &mut *self.state.lock();
        if let Some(stream) = state.streams.get_mut(&id) {
            change(stream, &mut state.scheduler);
            self.schedule(state, None);
        }
    }

    /// Changes a stream, and wakes the fetches of its reader.
    fn publish(&self, id: StreamId, change: impl FnOnce(&mut Stream)) {
        let state = &mut *self.state.lock();
        if let Some(stream) = state.streams.get_mut(&id)
            && let Some(reader) = state.readers.get(&stream.reader)
        {
            change(stream);
            reader.arrivals.send_replace(());
        }
    }

    /// Frees memory that a turn does not need. The turns that get it join the requests of that turn.
    fn pass_on(&self, id: StreamId, bytes: u64, joined: RequestGroup) {
        let state = &mut *self.state.lock();
        state.scheduler.release(id, bytes);
        self.schedule(state, Some(joined));
    }

    fn schedule(&self, state: &mut State, mut joined: Option<RequestGroup>) {
        let cache = &self.reader.cache;
        let now_ms = self.now_ms();
        // Under a quota, other readers wait for every byte that is read ahead.
        state.scheduler.limit_shares(cache.quota_bytes_per_second());
        while let Some(decision) = state.scheduler.decide(now_ms) {
            let (id, free_bytes) = match decision {
                Decision::Grant { stream, bytes } => (stream, bytes),
                Decision::Revoke(stream) => {
                    cache
                        .read_stats()
                        .revoked_streams
                        .fetch_add(1, Ordering::Relaxed);
                    state.close(stream);
                    continue;
                }
            };
            let joined = joined.get_or_insert_with(|| RequestGroup::open(cache));
            if let Some(stream) = state.streams.get_mut(&id)
                && let Some(cursor) = stream.cursor.take()
            {
                let turn = Turn {
                    streams: self.clone(),
                    stream: id,
                    log: stream.log.clone(),
                    lineage: stream.lineage.clone(),
                    local_start_offset: stream.local_start_offset,
                    cursor,
                    free_bytes,
                };
                cache.start_for_consumer(
                    stream
                        .closed
                        .clone()
                        .run_until_cancelled_owned(Box::pin(turn.run(joined.clone()))),
                );
            }
            for next in state.scheduler.upcoming(id, now_ms) {
                if let Some(stream) = state.streams.get_mut(&next) {
                    self.load_index_ahead(stream);
                }
            }
        }
    }

    /// The turn reports any error, because it repeats the request.
    fn load_index_ahead(&self, stream: &mut Stream) {
        let Some(offset) = stream.cursor.as_mut().and_then(Cursor::take_unprepared) else {
            return;
        };
        let reader = self.reader.clone();
        let log = stream.log.clone();
        let lineage = stream.lineage.clone();
        let loading = async move {
            let segment = reader.holder(&log, offset, &lineage).await.ok()??.segment;
            // The index of a small bundled segment shares its GET with the records.
            if segment.is_gap() || ChunkRange::whole(&segment).is_some() {
                return None;
            }
            let index = Requests::send_now(&reader.cache, |requests| requests.index(&segment));
            index.await.ok()
        };
        self.reader
            .cache
            .start_for_consumer(stream.closed.clone().run_until_cancelled_owned(loading));
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn is_full(&self, state: &State) -> bool {
        state.streams.len() as u64 >= self.reader.cache.ahead_bytes() / BYTES_PER_STREAM
    }
}

impl State {
    /// Moves the stream that reaches `offset` there.
    fn advance(
        &mut self,
        reader: ReaderId,
        partition: TopicIdPartition,
        offset: Offset,
    ) -> Option<(StreamId, &mut Stream)> {
        let own = self.readers.get(&reader)?.partitions.get(&partition)?;
        let id = *own.iter().find(|id| {
            self.streams
                .get(id)
                .is_some_and(|stream| stream.reaches(offset))
        })?;
        let stream = self.streams.get_mut(&id)?;
        if let Some(freed) = stream.advance(offset) {
            self.scheduler.deliver(id, freed.delivered_bytes);
            self.scheduler.discard(id, freed.skipped_bytes);
        }
        Some((id, stream))
    }

    fn open(&mut self, stream: Stream) -> Option<StreamId> {
        let reader = self.readers.get_mut(&stream.reader)?;
        let own = reader.partitions.entry(stream.partition).or_default();
        // The stream with the most read-ahead stays.
        let replaced = own
            .iter()
            .copied()
            .min_by_key(|id| self.streams.get(id).map(|stream| stream.runs.len()))
            .filter(|_| own.len() >= STREAMS_PER_PARTITION);
        let id = self.scheduler.open(stream.reader, reader.tenant);
        own.push(id);
        self.streams.insert(id, stream);
        replaced.into_iter().for_each(|id| self.close(id));
        Some(id)
    }

    fn close(&mut self, id: StreamId) {
        self.scheduler.close(id);
        let Some(stream) = self.streams.remove(&id) else {
            return;
        };
        stream.closed.cancel();
        if let Some(reader) = self.readers.get_mut(&stream.reader)
            && let Some(own) = reader.partitions.get_mut(&stream.partition)
        {
            own.retain(|other| *other != id);
            if own.is_empty() {
                reader.partitions.remove(&stream.partition);
            }
        }
    }
}

impl RemoteFetch {
    /// Whole batches from the fetch offset on: at most `max_bytes`, but at least one. The records stay until
    /// [`Self::advance`]. `None` if no readable segment of the log's lineage has any.
    pub fn read(&self, read: &PartitionRead<'_>) -> ReadResult {
        let state = &mut *self.streams.state.lock();
        let mut start_offset = read.offset;
        if let Some((id, stream)) = state.advance(self.reader, read.partition, read.offset) {
            match stream.peek(read) {
                Ok(result @ (Poll::Pending | Poll::Ready(Ok(Some(_))))) => {
                    if let Poll::Ready(Ok(Some(records))) = &result {
                        stream.unread_offset = stream.unread_offset.max(records.next_offset);
                    }
                    self.ask(state, id, read);
                    return result;
                }
                Ok(last) => {
                    state.close(id);
                    return last;
                }
                Err(Restart(offset)) => {
                    state.close(id);
                    start_offset = offset;
                }
            }
        }
        if holder(
            read.log.readable_around(start_offset),
            start_offset,
            read.lineage,
        )
        .is_none()
        {
            return Poll::Ready(Ok(None));
        }
        let has_space = !self.streams.is_full(state)
            || state
                .readers
                .get(&self.reader)
                .is_some_and(|reader| reader.partitions.len() < GUARANTEED_PARTITIONS);
        if has_space && let Some(id) = state.open(Stream::new(self.reader, read, start_offset)) {
            self.ask(state, id, read);
        }
        Poll::Pending
    }

    /// The records below `offset` are delivered.
    pub fn advance(&self, partition: TopicIdPartition, offset: Offset) {
        let state = &mut *self.streams.state.lock();
        // Partitions without a stream then get their turn.
        let is_full = self.streams.is_full(state);
        if let Some((id, stream)) = state.advance(self.reader, partition, offset)
            && (offset >= stream.local_start_offset || is_full && stream.runs.is_empty())
        {
            state.close(id);
        }
    }

    /// Closes the streams that have delivered records, unless they continue at one of these offsets.
    pub fn keep_only(&self, offsets: &HashMap<TopicIdPartition, Offset>) {
        let state = &mut *self.streams.state.lock();
        let own = state
            .readers
            .get(&self.reader)
            .into_iter()
            .flat_map(|reader| reader.partitions.values().flatten().copied());
        let is_left = |stream: &Stream| {
            stream.has_moved
                && !offsets
                    .get(&stream.partition)
                    .is_some_and(|offset| stream.reaches(*offset))
        };
        let left: Vec<_> = own
            .filter(|id| state.streams.get(id).is_some_and(is_left))
            .collect();
        left.into_iter().for_each(|id| state.close(id));
    }

    /// Plans and starts the downloads that the reads so far have asked for. The reader's other
    /// partitions count as paused. If the request is cancelled before this call, the next call of
    /// any fetch starts the downloads: a fetch that waits makes one in each `POLL_INTERVAL`.
    #[doc(hidden)]
    pub fn start_downloads(&self) {
        let state = &mut *self.streams.state.lock();
        state.scheduler.end_pass(self.reader);
        self.streams.schedule(state, None);
    }

    /// Returns when another read is due. Cancel safe.
    pub async fn arrival(&mut self) {
        self.start_downloads();
        tokio::select! {
            Ok(()) = self.arrivals.changed() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }

    fn ask(&self, state: &mut State, id: StreamId, read: &PartitionRead<'_>) {
        let Some(stream) = state.streams.get_mut(&id) else {
            return;
        };
        stream.log = read.log.clone();
        stream.local_start_offset = read.local_start_offset;
        stream.asked_ms = self.streams.now_ms();
        let demand = Demand {
            missing_bytes: if stream.runs.is_empty() {
                MAX_FIRST_TURN_BYTES.min(read.max_bytes.max(1) as u64)
            } else {
                0
            },
            ahead_bytes: stream
                .delivered_bytes
                .saturating_mul(AHEAD_GROWTH)
                .min(MAX_AHEAD_BYTES),
        };
        state.scheduler.ask(id, demand, stream.asked_ms);
    }
}
