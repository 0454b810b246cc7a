//! Chunks of remote segments: in memory, below it on disk, below that a shared ranged GET.
//!
//! Bytes that arrive damaged are fetched again before they count as damaged ([`loading`]).
//! A chunk is loaded once, however many readers ask for it; a reader that stops waiting does not stop the load.
//! Failures are not kept. Memory keeps the chunks that were used last (`moka`, LRU: admission by frequency would refuse
//! chunks that were just fetched ahead). The disk takes the chunks that memory drops, as long as it has room. When it is
//! full, it takes only chunks that had to be fetched from the bucket a second time, so that one long scan does not drive out
//! what is read again. Loading, checking and decoding run on the threads that the
//! cache was given.

mod ahead;
mod disk;
mod loading;
mod ranges;
mod recent;
mod space;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use moka::future::Cache;
use moka::policy::EvictionPolicy;
use strandline_types::{BufferPool, RemoteLogSegmentId, RemoteLogSegmentMetadata};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use ahead::ReadAhead;
pub use disk::{DiskCache, DiskCacheError};
pub(crate) use ranges::RANGE_IDLE;
use recent::RecentKeys;

use crate::governor::Governor;
use crate::manifest::ManifestPage;
use crate::sequential::Cursors;
use crate::side::{SideError, SideObject};
use crate::store::RemoteStore;
use crate::throttle::Throttle;
use crate::upload::PART_BYTES;

/// One chunk of one attempt's log object. Attempts are never written twice, so a key never changes its bytes.
pub type ChunkKey = (RemoteLogSegmentId, u64);

/// Why remote bytes could not be had.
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
    /// The metadata of old segments are not known; nothing says that there are none.
    #[error("{key}: {reason}")]
    Page { key: String, reason: String },
    #[error("{key}: the log object has no byte {position}")]
    OutOfBounds { key: String, position: u64 },
}

/// Hits by tier, misses and evictions.
#[derive(Debug, Default)]
pub struct CacheStats {
    pub hits: AtomicU64,
    pub misses: AtomicU64,
    pub evictions: AtomicU64,
    /// Answers of the store whose checksum did not fit.
    pub damaged: AtomicU64,
}

/// Limits of the cache.
#[derive(Clone, Debug)]
pub struct CacheConfig {
    pub memory_bytes: u64,
    /// `None`: no disk tier.
    pub disk: Option<(std::path::PathBuf, u64)>,
}

/// Share of the memory budget that parsed side objects may take, and share of manifest pages.
const SIDE_SHARE: u64 = 8;
const PAGE_SHARE: u64 = 8;
/// Share of the memory budget that chunks may take which were fetched ahead and not read yet. More readers than that
/// fetch less far ahead, instead of driving out each other's chunks.
const AHEAD_SHARE: u64 = 2;
/// Loads from the bucket at the same time; together with the chunk size this bounds memory in flight.
const CONCURRENT_LOADS: usize = 32;
/// Buffers of evicted chunks that are kept for the next ones.
const SPARE_BUFFERS: usize = 8;
/// Keys remembered for admission to the disk.
const RECENT_KEYS: usize = 1 << 16;

/// The cache. Clones share it.
#[derive(Clone)]
pub struct ChunkCache {
    inner: Arc<Inner>,
}

struct Inner {
    store: RemoteStore,
    chunks: Cache<ChunkKey, Bytes>,
    sides: Cache<RemoteLogSegmentId, Arc<SideObject>>,
    pages: Cache<RemoteLogSegmentId, Arc<ManifestPage>>,
    ahead: Arc<ReadAhead>,
    ranges: ranges::OpenRanges,
    cursors: Cursors,
    buffers: BufferPool,
    disk: Option<Arc<DiskCache>>,
    loads: Semaphore,
    throttle: Arc<Throttle>,
    governor: Arc<Governor>,
    fetched: RecentKeys,
    stats: Arc<CacheStats>,
    tasks: TaskTracker,
    /// Ends loads that are under way.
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
        let ahead = Arc::new(ReadAhead::new(config.memory_bytes / AHEAD_SHARE));
        let disk = disk.map(Arc::new);
        let (evicted, gone) = (stats.clone(), ahead.clone());
        let (below, writers) = (disk.clone(), threads.clone());
        let chunks = Cache::builder()
            .max_capacity(config.memory_bytes - side_bytes - page_bytes)
            .eviction_policy(EvictionPolicy::lru())
            .weigher(|_, chunk: &Bytes| chunk.len() as u32 + 100)
            .eviction_listener(move |key: Arc<ChunkKey>, chunk: Bytes, cause| {
                if !cause.was_evicted() {
                    return;
                }
                evicted.evictions.fetch_add(1, Ordering::Relaxed);
                gone.end(&key);
                if let Some(disk) = &below
                    && disk.has_room_for(*key, chunk.len() as u64)
                {
                    disk.put(*key, chunk, &writers);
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
        Ok(Self {
            inner: Arc::new(Inner {
                store,
                chunks,
                sides,
                pages,
                ahead,
                ranges: ranges::OpenRanges::new(),
                cursors: Cursors::new(),
                buffers: BufferPool::new(SPARE_BUFFERS, PART_BYTES),
                disk,
                loads: Semaphore::new(CONCURRENT_LOADS),
                throttle,
                governor,
                fetched: RecentKeys::new(RECENT_KEYS),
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

    pub fn stats(&self) -> &CacheStats {
        &self.inner.stats
    }

    /// The side object of a segment, checked.
    pub async fn side(
        &self,
        segment: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<SideObject>, FetchError> {
        if let Some(side) = self.inner.sides.get(&segment.id).await {
            return Ok(side);
        }
        let (inner, segment) = (self.inner.clone(), segment.clone());
        // In a task of its own: the load continues and serves other readers if this caller goes away.
        let load = async move {
            let load = inner.unless_stopped(inner.load_side(&segment));
            inner.sides.try_get_with(segment.id, load).await
        };
        self.inner
            .tasks
            .spawn_on(load, &self.inner.threads)
            .await
            .expect("loading a side object does not panic")
            .map_err(|e| FetchError::clone(&e))
    }

    /// The page of an entry that stands for one, checked.
    pub async fn page(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        if let Some(page) = self.inner.pages.get(&entry.id).await {
            return Ok(page);
        }
        let (inner, entry) = (self.inner.clone(), entry.clone());
        let load = async move {
            let load = inner.unless_stopped(inner.load_page(&entry));
            inner.pages.try_get_with(entry.id, load).await
        };
        self.inner
            .tasks
            .spawn_on(load, &self.inner.threads)
            .await
            .expect("loading a manifest page does not panic")
            .map_err(|e| FetchError::clone(&e))
    }

    /// Forgets a page, so that the next reader looks into the bucket.
    pub async fn forget_page(&self, id: RemoteLogSegmentId) {
        self.inner.pages.invalidate(&id).await;
    }

    /// One chunk, from the nearest place that has it, checked.
    pub async fn chunk(
        &self,
        segment: &RemoteLogSegmentMetadata,
        side: &Arc<SideObject>,
        chunk: u64,
    ) -> Result<Bytes, FetchError> {
        let key = (segment.id, chunk);
        self.inner.ahead.end(&key);
        if let Some(bytes) = self.inner.chunks.get(&key).await {
            self.inner.stats.hits.fetch_add(1, Ordering::Relaxed);
            return Ok(bytes);
        }
        self.start_load(segment, side, chunk)
            .await
            .expect("loading a chunk does not panic")
            .map_err(|e| FetchError::clone(&e))
    }

    /// Begins to load a chunk that will be asked for soon, if there is room for it. Returns at once.
    pub fn prefetch(&self, segment: &RemoteLogSegmentMetadata, side: &Arc<SideObject>, chunk: u64) {
        let key = (segment.id, chunk);
        let within = chunk * side.chunk_bytes < segment.log_bytes();
        if within
            && !self.inner.chunks.contains_key(&key)
            && self.inner.ahead.begin(key, side.chunk_bytes)
        {
            drop(self.start_load(segment, side, chunk));
        }
    }

    /// Has one request cover the chunks within `range_bytes` from this one, whenever those are loaded.
    pub(crate) fn plan_range(
        &self,
        segment: &RemoteLogSegmentMetadata,
        side: &Arc<SideObject>,
        chunk: u64,
        range_bytes: u64,
    ) {
        if !self.inner.ahead.contains(&(segment.id, chunk)) {
            self.inner.open_range(segment, side, chunk, range_bytes);
        }
    }

    pub(crate) fn cursors(&self) -> &Cursors {
        &self.inner.cursors
    }

    /// The bytes that each of so many readers may prefetch. A chunk waits for its reader while twice as many are loaded or
    /// read, and must not be evicted meanwhile.
    pub(crate) fn prefetch_share(&self, readers: u64) -> u64 {
        (self.inner.ahead.limit_bytes() / 3)
            .checked_div(readers)
            .unwrap_or(0)
    }

    fn start_load(
        &self,
        segment: &RemoteLogSegmentMetadata,
        side: &Arc<SideObject>,
        chunk: u64,
    ) -> tokio::task::JoinHandle<Result<Bytes, Arc<FetchError>>> {
        let (inner, segment, side) = (self.inner.clone(), segment.clone(), side.clone());
        let load = async move {
            let load = inner.unless_stopped(inner.load_chunk(&segment, &side, chunk));
            let loaded = inner.chunks.try_get_with((segment.id, chunk), load).await;
            if loaded.is_err() {
                inner.ahead.end(&(segment.id, chunk));
            }
            loaded
        };
        self.inner.tasks.spawn_on(load, &self.inner.threads)
    }

    /// Ends loads that are under way, also those that a low rate keeps waiting.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}
