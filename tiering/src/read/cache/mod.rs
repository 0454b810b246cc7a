//! Serves the chunks of remote segments from memory, from disk, or with a shared ranged GET.
//!
//! Bytes that fail their checksum are fetched again before they count as corrupt ([`loading`]).
//! A chunk is loaded once, however many readers ask for it. [`crate::streams`] holds the chunks
//! that are read ahead. Failures are not cached. Memory keeps the chunks that were used last
//! (`moka`, LRU: admission by frequency would reject chunks that were just read ahead). [`admission`]
//! decides which chunks the disk takes. Loading, checking and decoding run on the threads that the
//! cache was given.

#![expect(
    clippy::disallowed_types,
    reason = "a released signature has the standard lock's guard"
)]

mod admission;
mod buffer;
mod disk;
mod disk_threads;
mod download;
mod flights;
mod loading;
mod lookups;
mod memory;
mod permits;
mod recent;
mod requests;
mod space;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use moka::future::Cache;
use moka::policy::EvictionPolicy;
use strandline_types::sync::Mutex;
use strandline_types::{ObjectKind, RemoteLogSegmentId, RemoteLogSegmentMetadata};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use disk::{DiskCache, DiskCacheError};
use flights::Flights;
pub(crate) use flights::Load;
pub(crate) use permits::CONCURRENT_GETS;
use permits::Permits;
use recent::RecentKeys;
pub(crate) use requests::{RequestGroup, Requests};

use crate::manifest::ManifestPage;
use crate::read::governor::Governor;
use crate::side::{ChunkRange, SegmentIndex, SideError, SideObject};
use crate::store::{Caller, RemoteStore};
use crate::throttle::Throttle;

/// One chunk of one attempt's log object. Attempts are never written twice, so a key never changes its bytes.
pub type ChunkKey = (RemoteLogSegmentId, u64);

/// The reason why a remote read has failed.
#[derive(Clone, Debug, Error)]
pub enum FetchError {
    /// The store failed; the same read may succeed later.
    #[error("get {key}: {reason}")]
    Store { key: String, reason: String },
    #[error("get {key}: {reason}")]
    Missing { key: String, reason: String },
    /// The bytes from the store are not those that were written.
    #[error("{key}, chunk {chunk}: crc {found:#010x}, recorded is {wanted:#010x}")]
    Corrupt {
        key: String,
        chunk: u64,
        found: u32,
        wanted: u32,
    },
    #[error("{key}: {reason}")]
    Side { key: String, reason: Arc<SideError> },
    /// A manifest page is missing or corrupt, so its segments are unknown. They may well exist.
    #[error("{key}: {reason}")]
    Page { key: String, reason: String },
    #[error("{key}: the log object has no byte {position}")]
    OutOfBounds { key: String, position: u64 },
}

fn stopped() -> FetchError {
    FetchError::Store {
        key: String::new(),
        reason: "the broker stops".into(),
    }
}

/// Hits by tier, misses and evictions.
#[derive(Debug, Default)]
pub struct CacheStats {
    pub hits: AtomicU64,
    pub misses: AtomicU64,
    pub evictions: AtomicU64,
    /// Responses of the store with a wrong checksum.
    pub damaged: AtomicU64,
}

/// Counters beside [`CacheStats`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ReadStats {
    /// Read from the disk cache.
    pub disk_bytes: AtomicU64,
    pub hedged_requests: AtomicU64,
    /// Streams that lost their records to other readers.
    pub revoked_streams: AtomicU64,
}

/// Limits of the cache.
#[derive(Clone, Debug)]
pub struct CacheConfig {
    pub memory_bytes: u64,
    /// `None`: no disk tier.
    pub disk: Option<(std::path::PathBuf, u64)>,
}

/// The divisors of the memory: read-ahead, chunks, indexes, side objects and manifest pages.
const AHEAD_SHARE: u64 = 2;
const CHUNK_SHARE: u64 = 4;
const INDEX_SHARE: u64 = 8;
const SIDE_SHARE: u64 = 16;
const PAGE_SHARE: u64 = 16;
/// Reads need this memory even without a cache.
const MIN_AHEAD_BYTES: u64 = 8 << 20;
/// Keys remembered for admission to the disk.
const RECENT_KEYS: usize = 1 << 16;

/// The cache. Clones share it.
#[derive(Clone)]
pub struct ChunkCache {
    inner: Arc<Inner>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum SidePart {
    Whole,
    Head,
}

struct Inner {
    store: RemoteStore,
    chunks: moka::sync::Cache<ChunkKey, Bytes>,
    chunks_emptied: Mutex<Instant>,
    chunk_flights: Flights<ChunkKey, Bytes>,
    indexes: moka::sync::Cache<RemoteLogSegmentId, Arc<SegmentIndex>>,
    index_flights: Flights<RemoteLogSegmentId, Arc<SegmentIndex>>,
    sides: Cache<(RemoteLogSegmentId, SidePart), Arc<SideObject>>,
    pages: Cache<RemoteLogSegmentId, Arc<ManifestPage>>,
    /// The lock of `std`, because the released [`ChunkCache::lost_pages`] returns its guard.
    lost_pages: std::sync::Mutex<HashSet<RemoteLogSegmentId>>,
    ahead_bytes: u64,
    read_stats: ReadStats,
    permits: Permits,
    disk: Option<Arc<DiskCache>>,
    throttle: Arc<Throttle>,
    governor: Arc<Governor>,
    fetched: RecentKeys,
    waiting_writes: Arc<Semaphore>,
    /// One for each processor.
    decoders: Arc<Semaphore>,
    stats: Arc<CacheStats>,
    tasks: TaskTracker,
    /// Cancels the loads in flight.
    stop: CancellationToken,
    threads: Handle,
}

impl ChunkCache {
    /// A cache whose loads run on `threads`.
    pub fn open(
        store: RemoteStore,
        config: CacheConfig,
        throttle: Arc<Throttle>,
        governor: Arc<Governor>,
        threads: Handle,
    ) -> Result<Self, DiskCacheError> {
        let stats = Arc::new(CacheStats::default());
        let disk = config
            .disk
            .map(|(path, bytes)| DiskCache::open(&path, bytes))
            .transpose()?;
        let side_bytes = config.memory_bytes / SIDE_SHARE;
        let page_bytes = config.memory_bytes / PAGE_SHARE;

        let disk = disk.map(Arc::new);
        let evicted = stats.clone();
        let pacing = governor.clone();
        let below = disk.clone();
        let indexes = moka::sync::Cache::builder()
            .max_capacity(config.memory_bytes / INDEX_SHARE)
            .eviction_policy(EvictionPolicy::lru())
            .weigher(|_, index: &Arc<SegmentIndex>| index.weight() as u32)
            .build();
        let chunks = moka::sync::Cache::builder()
            .max_capacity(config.memory_bytes / CHUNK_SHARE)
            .eviction_policy(EvictionPolicy::lru())
            .weigher(|_, chunk: &Bytes| chunk.len() as u32 + 100)
            .eviction_listener(move |key: Arc<ChunkKey>, chunk: Bytes, cause| {
                if !cause.was_evicted() {
                    return;
                }
                evicted.evictions.fetch_add(1, Ordering::Relaxed);

                if let Some(disk) = &below {
                    admission::offer_evicted(disk, &pacing, *key, chunk);
                }
            })
            .build();
        let sides = Cache::builder()
            .max_capacity(side_bytes)
            .weigher(|_, side: &Arc<SideObject>| side.weight() as u32)
            .build();
        let pages = Cache::builder()
            .max_capacity(page_bytes)
            .weigher(|_, page: &Arc<ManifestPage>| page.weight() as u32)
            .build();
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self {
            inner: Arc::new(Inner {
                permits: Permits::new(store.all().filter_map(|(id, _)| id)),
                store,
                chunks,
                sides,
                pages,
                indexes,
                chunks_emptied: Mutex::new(Instant::now()),
                chunk_flights: Flights::new(),
                index_flights: Flights::new(),
                lost_pages: std::sync::Mutex::default(),
                ahead_bytes: (config.memory_bytes / AHEAD_SHARE).max(MIN_AHEAD_BYTES),
                read_stats: ReadStats::default(),
                disk,
                throttle,
                governor,
                fetched: RecentKeys::new(RECENT_KEYS),
                waiting_writes: Arc::new(Semaphore::new(admission::WAITING_WRITES)),
                decoders: Arc::new(Semaphore::new(processors)),
                stats,
                tasks: TaskTracker::new(),
                stop: CancellationToken::new(),
                threads,
            }),
        })
    }

    /// The disk tier, if there is one.
    pub fn disk(&self) -> Option<&DiskCache> {
        self.inner.disk.as_deref()
    }

    /// Keeps no chunk for longer than `retention` after its last read. A chunk may spend half of that
    /// time in memory, and move to the disk at the end. Indexes and side objects leave too, or those of
    /// deleted segments would fill their caches. Blocks; call it often.
    pub fn expire(&self, retention: Duration) {
        let mut emptied = self.inner.chunks_emptied.lock();
        if emptied.elapsed() >= retention / 2 {
            *emptied = Instant::now();
            self.inner.chunks.invalidate_all();
            self.inner.indexes.invalidate_all();
            self.inner.sides.invalidate_all();
        }
        self.inner.chunks.run_pending_tasks();
        self.inner.indexes.run_pending_tasks();
        let sides = self.inner.sides.clone();
        self.start(async move { sides.run_pending_tasks().await });
        self.disk().inspect(|disk| disk.expire(retention / 2));
    }

    pub fn stats(&self) -> &CacheStats {
        &self.inner.stats
    }

    pub fn read_stats(&self) -> &ReadStats {
        &self.inner.read_stats
    }

    /// The side object of a segment, checked.
    pub async fn side(
        &self,
        segment: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<SideObject>, FetchError> {
        self.side_part(segment, SidePart::Whole).await
    }

    /// As [`Self::side`], without the sections that only compaction and restores need.
    pub(crate) async fn side_head(
        &self,
        segment: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<SideObject>, FetchError> {
        self.side_part(segment, SidePart::Head).await
    }

    async fn side_part(
        &self,
        segment: &RemoteLogSegmentMetadata,
        part: SidePart,
    ) -> Result<Arc<SideObject>, FetchError> {
        let key = (segment.id, part);
        if let Some(side) = self.inner.sides.get(&key).await {
            return Ok(side);
        }
        let cache = self.clone();
        let segment = Arc::new(segment.clone());
        self.run(async move {
            let load = async {
                if part == SidePart::Whole {
                    return cache.inner.load_side(&segment).await;
                }
                let _permit = cache
                    .inner
                    .permits
                    .of_entry(&segment)
                    .lookups
                    .acquire()
                    .await;
                Requests::send_now(&cache, |requests| requests.side_head(&segment)).await
            };
            cache.inner.sides.try_get_with(key, load).await
        })
        .await?
        .map_err(Arc::unwrap_or_clone)
    }

    /// The manifest page of an entry, checked.
    pub async fn page(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        if let Some(page) = self.inner.pages.get(&entry.id).await {
            return Ok(page);
        }
        let (inner, entry) = (self.inner.clone(), entry.clone());
        self.run(async move {
            inner
                .pages
                .try_get_with(entry.id, inner.load_page(&entry))
                .await
        })
        .await?
        .map_err(Arc::unwrap_or_clone)
    }

    /// As [`Self::page`]. A page that is missing or corrupt joins [`Self::lost_pages`].
    pub async fn needed_page(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        let page = self.page(entry).await;
        if let Err(FetchError::Page { .. }) = &page {
            self.lost_pages().insert(entry.id);
        }
        page
    }

    /// The segments of an entry: the entry itself, or those of its manifest page.
    #[doc(hidden)]
    pub async fn segments_of(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, FetchError> {
        match entry.page() {
            Some(_) => Ok(self.needed_page(entry).await?.named_by(entry)),
            None => Ok(vec![entry.clone()]),
        }
    }

    /// The pages that wait for their leader to rebuild them.
    pub fn lost_pages(&self) -> std::sync::MutexGuard<'_, HashSet<RemoteLogSegmentId>> {
        self.inner
            .lost_pages
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Forgets a page, so that the next reader looks into the bucket.
    pub async fn forget_page(&self, id: RemoteLogSegmentId) {
        self.inner.pages.invalidate(&id).await;
    }

    /// One checked chunk, from memory, the disk or the bucket.
    pub async fn chunk(
        &self,
        segment: &RemoteLogSegmentMetadata,
        side: &Arc<SideObject>,
        chunk: u64,
    ) -> Result<Bytes, FetchError> {
        let mut loaded = self
            .run(self.look_up(
                Arc::new(segment.clone()),
                Vec::from_iter(ChunkRange::of(segment, side, chunk)),
            ))
            .await?;
        let (_, load) = loaded.pop().ok_or_else(|| FetchError::OutOfBounds {
            key: segment.key(ObjectKind::Log),
            position: chunk.saturating_mul(side.chunk_bytes),
        })?;
        load.await
    }

    pub(crate) fn can_look_up(&self, segment: &RemoteLogSegmentMetadata) -> bool {
        self.inner
            .permits
            .of_entry(segment)
            .lookups
            .available_permits()
            > 0
    }

    /// Loads chunks outside a turn. The returned loads have ended.
    pub(crate) fn look_up(
        &self,
        segment: Arc<RemoteLogSegmentMetadata>,
        chunks: Vec<ChunkRange>,
    ) -> impl Future<Output = Vec<(ChunkRange, Load<Bytes>)>> + use<> {
        let cache = self.clone();
        async move {
            let _permit = cache
                .inner
                .permits
                .of_entry(&segment)
                .lookups
                .acquire()
                .await;
            let loads = Requests::send_lookup(&cache, &segment, chunks);
            join_all(loads.iter().map(|(_, load)| load.clone())).await;
            loads
        }
    }

    pub(crate) fn request_chunks(
        &self,
        segment: &Arc<RemoteLogSegmentMetadata>,
        chunks: Vec<ChunkRange>,
    ) -> Vec<(ChunkRange, Load<Bytes>)> {
        Requests::send_now(self, |requests| requests.chunks(segment, chunks))
    }

    /// The memory for records that are read ahead.
    pub(crate) fn ahead_bytes(&self) -> u64 {
        self.inner.ahead_bytes
    }

    pub(crate) fn wanted_gets(&self) -> usize {
        self.inner.permits.wanted_gets()
    }

    pub(crate) fn quota_bytes_per_second(&self) -> u64 {
        self.inner.throttle.rate()
    }

    /// Runs work on the cache's threads until the shutdown, for the same kind of caller.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let caller = match Caller::in_effect() {
            Caller::Background => Caller::Maintenance,
            named => named,
        };
        self.inner.tasks.spawn_on(
            self.inner
                .stop
                .clone()
                .run_until_cancelled_owned(caller.scope(Box::pin(work))),
            &self.inner.threads,
        )
    }

    /// As [`Self::start`], for work that a fetch waits for or will need.
    pub(crate) fn start_for_consumer(&self, work: impl Future + Send + 'static) {
        self.start(Caller::Consumer.scope(async {
            work.await;
        }));
    }

    /// The work continues, and fills the cache, if the caller stops waiting.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = Result<T, FetchError>> {
        let task = self.start(work);
        async { task.await.ok().flatten().ok_or_else(stopped) }
    }

    /// Decodes one block of a Parquet file. Readers take turns, and the threads that move bytes stay free.
    pub(crate) async fn on_decoder<T: Send + 'static>(
        &self,
        decode: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, FetchError> {
        let permit = self.inner.decoders.clone().acquire_owned().await;
        let decoding = self.inner.threads.spawn_blocking(move || {
            let _permit = permit;
            decode()
        });
        decoding.await.map_err(|_| stopped())
    }

    /// Cancels the loads in flight, including those that wait for a low rate limit.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}
