//! The parts of tiered storage that a broker has once: the store, the reader, the uploader and their limits.

use std::collections::HashSet;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use strandline_metadata::config::{BrokerConfig, keys};
use strandline_tiering::cache::{CacheConfig, ChunkCache, DiskCache};
use strandline_tiering::governor::Governor;
use strandline_tiering::reader::{BatchOutline, RemoteReader};
use strandline_tiering::store::{RemoteStore, store_setting};
use strandline_tiering::streams::RemoteStreams;
use strandline_tiering::table::TableStore;
use strandline_tiering::throttle::Throttle;
use strandline_tiering::upload::{CopyMemory, Encoders, Uploader};
use strandline_types::sync::Mutex;
use strandline_types::{RemoteLogSegmentId, TopicIdPartition};
use strandline_wire::batch::BatchHeader;
use tokio_util::sync::CancellationToken;

use crate::read::failing::FailingReads;
use crate::relay_stats::RelayStats;
use crate::status::TierStatus;
use crate::time_lookup::LookupResults;
use crate::upload::copy_slots::CopySlots;
use crate::{compaction, eviction};
use strandline_node::runtime::background_threads::BackgroundThreads;
use strandline_node::telemetry::log_limit::LogLimit;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

const FETCH_RATE: keys::NumberKey = keys::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND;
const COPY_RATE: keys::NumberKey = keys::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND;
const COPIERS: keys::NumberKey = keys::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE;

/// The tiered storage of this broker.
pub struct Tier {
    pub store: RemoteStore,
    pub reader: RemoteReader,
    pub streams: RemoteStreams,
    pub uploader: Uploader,
    pub status: TierStatus,
    pub eviction: eviction::EvictionStatus,
    pub opened: std::time::Instant,
    pub threads: BackgroundThreads,
    pub governor: Arc<Governor>,
    /// Reads by consumers that failed, and steps of copying and deleting.
    pub failed_reads: AtomicU64,
    pub failed_steps: AtomicU64,
    pub rewrites: compaction::RewriteStats,
    pub relay: RelayStats,
    #[doc(hidden)]
    pub lookup_results: LookupResults,
    /// Held while a bundle is written.
    pub(crate) bundle_turn: tokio::sync::Mutex<()>,
    read_throttle: Arc<Throttle>,
    pub(crate) copy_slots: CopySlots,
    /// Uploads of Parquet files wait for the encoders, so they leave `copy_slots` to the others.
    pub(crate) parquet_slots: CopySlots,
    #[doc(hidden)]
    pub encoders: Arc<Encoders>,
    /// The bytes that conversions have written.
    #[doc(hidden)]
    pub converted_bytes: AtomicU64,
    pub(crate) tables: TableStore,
    pub(crate) table_interval_ms: AtomicI64,
    pub(crate) read_lines: Mutex<LogLimit<TopicIdPartition>>,
    pub(crate) failing_reads: Mutex<FailingReads>,
    /// A scrub waits for a lost manifest page.
    pub(crate) page_is_wanted: Notify,
}

fn outline(bytes: &[u8]) -> Option<BatchOutline> {
    let header = BatchHeader::decode(bytes).ok()?;
    Some(BatchOutline {
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        max_timestamp_ms: header.newest_timestamp(),
        size: header.size() as u64,
    })
}

fn rate(config: &BrokerConfig, key: keys::NumberKey) -> u64 {
    match config.number_of(key) {
        i64::MAX => u64::MAX,
        n => n.max(1) as u64,
    }
}

fn bytes(config: &BrokerConfig, key: keys::NumberKey) -> u64 {
    config.number_of(key).max(0) as u64
}

pub fn uploader(store: RemoteStore, config: &BrokerConfig, throttle: Arc<Throttle>) -> Uploader {
    Uploader {
        store,
        store_id: config
            .get("strandline.remote.copy.store")
            .filter(|id| !id.is_empty()),
        throttle,
        chunk_bytes: config.number_of(keys::STRANDLINE_REMOTE_CHUNK_BYTES) as u32,
        memory: CopyMemory::new(bytes(config, keys::STRANDLINE_REMOTE_COPY_MEMORY_BYTES)),
        stop: CancellationToken::new(),
    }
}

impl Tier {
    pub fn new(
        store: RemoteStore,
        config: &BrokerConfig,
        cache_dir: &std::path::Path,
        threads: BackgroundThreads,
        governor: Arc<Governor>,
    ) -> Result<Self, strandline_tiering::cache::DiskCacheError> {
        let disk_bytes = bytes(config, keys::STRANDLINE_REMOTE_CACHE_BYTES);
        if disk_bytes == 0 && cache_dir.exists() {
            // Evicts the chunks of earlier runs. A directory with other files is left as it is.
            let _ = DiskCache::open(cache_dir, 0);
        }
        let cache = CacheConfig {
            memory_bytes: bytes(config, keys::STRANDLINE_REMOTE_CACHE_MEMORY_BYTES),
            disk: (disk_bytes > 0).then(|| (cache_dir.to_path_buf(), disk_bytes)),
        };
        let reads = Arc::new(Throttle::new(rate(config, FETCH_RATE)));
        let copies = Arc::new(Throttle::new(rate(config, COPY_RATE)));
        let cache = ChunkCache::open(
            store.clone(),
            cache,
            reads.clone(),
            governor.clone(),
            threads.handle().clone(),
        )?;
        let reader = RemoteReader {
            cache,
            decode: outline,
        };
        let uploader = uploader(store.clone(), config, copies);
        // Encoding is the heaviest background work, so it never has all processors.
        let encoders = std::thread::available_parallelism().map_or(1, usize::from) / 2;
        Ok(Self {
            streams: RemoteStreams::new(reader.clone()),
            tables: TableStore::new(
                store.clone(),
                uploader.store_id.clone(),
                reader.cache.clone(),
            ),
            encoders: Arc::new(Encoders::new(encoders)),
            converted_bytes: AtomicU64::new(0),
            table_interval_ms: config.number_of(keys::STRANDLINE_TABLE_INTERVAL_MS).into(),
            parquet_slots: CopySlots::new(config.number_of(COPIERS)),
            reader,
            uploader,
            store,
            status: TierStatus::default(),
            eviction: eviction::EvictionStatus::default(),
            opened: std::time::Instant::now(),
            threads,
            governor,
            failed_reads: AtomicU64::new(0),
            failed_steps: AtomicU64::new(0),
            rewrites: compaction::RewriteStats::default(),
            relay: RelayStats::default(),
            lookup_results: LookupResults::default(),
            failing_reads: Mutex::default(),
            bundle_turn: tokio::sync::Mutex::default(),
            read_throttle: reads,
            copy_slots: CopySlots::new(config.number_of(COPIERS)),
            read_lines: Mutex::default(),

            page_is_wanted: Notify::new(),
        })
    }

    /// Runs work on the threads to which the connections to the store belong, until the handle is dropped.
    #[expect(clippy::disallowed_methods, reason = "aborted on drop")]
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.threads.handle().spawn(work))
    }

    /// Applies the dynamic limits.
    pub fn follow(&self, config: &BrokerConfig) {
        self.read_throttle.set_rate(rate(config, FETCH_RATE));
        self.uploader.throttle.set_rate(rate(config, COPY_RATE));
        self.copy_slots.resize(config.number_of(COPIERS));
        self.parquet_slots.resize(config.number_of(COPIERS));
        let interval_ms = config.number_of(keys::STRANDLINE_TABLE_INTERVAL_MS);
        self.table_interval_ms.store(interval_ms, Ordering::Relaxed);
    }

    /// Whether the prefix that segments are copied to is known to be this cluster's.
    pub fn is_owned(&self) -> bool {
        let store = self.store.named(self.uploader.store_id.as_deref());
        store.is_some_and(RemoteStore::is_owned)
    }

    /// The reason for which [`Self::is_owned`] is false.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let id = self.uploader.store_id.as_deref();
        match self.store.named(id) {
            Some(store) => store.obstacle(),
            None => Some(format!("{} is not set", store_setting(id, "url"))),
        }
    }

    pub(crate) fn lost_pages(&self) -> MutexGuard<'_, HashSet<RemoteLogSegmentId>> {
        self.reader.cache.lost_pages()
    }

    pub(crate) fn count_failed_step(&self) {
        self.failed_steps.fetch_add(1, Ordering::Relaxed);
    }
}
