//! Opens tiered storage at the start: connects the stores, checks who owns each prefix, and opens
//! the cache.
//!
//! The start waits a few seconds for the verdict on each store, so that wrong settings end it with a
//! clear error. A slower store is checked while the broker serves its local logs.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::available_parallelism;
use std::time::Duration;

use strandline_metadata::config::{BrokerConfig, keys};
use strandline_metadata::controller::{other_remote_stores, remote_store_key};
use strandline_node::config::{Settings, open_stores};
use strandline_node::runtime::background_threads::BackgroundThreads;
use strandline_quorum::Quorum;
use strandline_tiering::cache::DiskCacheError;
use strandline_tiering::governor::Governor;
use strandline_tiering::ownership::ADOPT_SETTING;
use strandline_tiering::store::{RemoteStore, StoreError, store_setting};
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::ownership::OwnershipError;
use crate::ownership::SETTLE;
use crate::prefix_keeper::PrefixKeeper;
use crate::{Tier, switched_off};

/// How long a start waits for stores that are slow but have not failed.
const START_WAIT: Duration = Duration::from_secs(5);

/// The reasons for which tiered storage does not open.
#[derive(Debug, Error)]
pub enum OpenTierError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error(transparent)]
    Cache(#[from] DiskCacheError),
    #[error("remote.log.storage.system.enable: {0}")]
    TieredTopics(String),
    #[error(
        "{setting}: must be set, because segments may lie in that store; where none does, delete the \
         brokers' dynamic value {key}, and again if a running broker that still has the store sets it anew",
        setting = store_setting(Some(.0), "url"),
        key = remote_store_key(Some(.0))
    )]
    Forgotten(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The threads that read and write files, and the most that uploads add to them.
const FILE_THREADS: usize = 16;
const MAX_UPLOAD_THREADS: i64 = 256;

/// The tasks that check the prefix of each store. Dropping the value aborts them.
#[derive(Default)]
pub struct PrefixKeepers(JoinSet<()>);

impl PrefixKeepers {
    /// Lets the tasks run until `stop`, and returns when they have ended.
    pub async fn run_until(mut self, stop: CancellationToken) {
        stop.cancelled().await;
        self.0.shutdown().await;
    }
}

/// Opens tiered storage. While the bucket has no data, the broker waits for a store that fails, and
/// any lasting error ends the start. Once the bucket has data, only the prefix of another quorum
/// ends the start, because appends and local reads do not need the store.
pub async fn open_tier(
    settings: &Settings,
    config: &BrokerConfig,
    quorum: &Arc<Quorum>,
) -> Result<(Option<Arc<Tier>>, PrefixKeepers), OpenTierError> {
    if settings.remote.is_none() {
        return match switched_off::start_error(&quorum.image()) {
            Some(reason) => Err(OpenTierError::TieredTopics(reason)),
            None => Ok((None, PrefixKeepers::default())),
        };
    }
    let mut known = other_remote_stores(&quorum.image()).into_iter();
    if let Some(id) = known.find(|id| !settings.remote_others.contains_key(id)) {
        return Err(OpenTierError::Forgotten(id));
    }
    let processors = available_parallelism().map_or(1, usize::from);
    // Each upload may leave a thread blocked on a hung disk.
    let uploads = config.number_of(keys::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE);
    // Uploads of Parquet files have as many slots again, and each processor may encode and decode.
    let uploads = 2 * uploads.clamp(1, MAX_UPLOAD_THREADS) as usize;
    let file_threads = FILE_THREADS + uploads + 2 * processors;
    let threads = BackgroundThreads::start("remote", processors, file_threads)?;
    let own = settings.clone();
    let cluster_id = quorum.image().cluster_id.clone();
    let patience = config.number_of(keys::STRANDLINE_REMOTE_STORE_STARTUP_TIMEOUT_MS);
    let patience = Duration::from_millis(patience.max(0) as u64);
    // Connections to the store belong to the threads that opened them.
    #[expect(clippy::disallowed_methods, reason = "the start awaits it")]
    let opening = threads.handle().spawn(async move {
        let stores = open_stores(&own).await?;
        for (id, store) in stores.iter().flat_map(RemoteStore::all) {
            let checked = store.check_endpoint_variable(cluster_id.as_deref()).await;
            checked.map_err(|error| error.of_any_store(id))?;
        }
        Ok::<_, StoreError>(stores)
    });
    let Some(store) = opening.await.map_err(io::Error::other)?? else {
        return Ok((None, PrefixKeepers::default()));
    };
    let mut keepers = PrefixKeepers::default();
    let mut verdicts = Vec::new();
    for (id, store) in store.all() {
        let is_unreachable = Arc::new(AtomicBool::new(false));
        let keeper = PrefixKeeper {
            store: store.clone(),
            id: id.map(str::to_owned),
            quorum: quorum.clone(),
            node_id: settings.node_id,
            adopt: config.get(ADOPT_SETTING).unwrap_or_default(),
            patience,
            settle: if is_private(store.url(), settings) {
                Duration::ZERO
            } else {
                SETTLE
            },
            is_unreachable: is_unreachable.clone(),
            is_probed: AtomicBool::new(false),
        };
        let (sender, verdict) = oneshot::channel();
        keepers.0.spawn_on(keeper.run(sender), threads.handle());
        verdicts.push(wait_for_verdict(store, verdict, is_unreachable));
    }
    futures::future::try_join_all(verdicts).await?;
    let least = config.number_of(keys::STRANDLINE_REMOTE_FETCH_MIN_BYTES_PER_SECOND);
    let governor = Arc::new(Governor::start(u64::try_from(least).unwrap_or(0))?);
    let tier = Tier::new(store, config, &settings.cache_dir, threads, governor)?;
    Ok((Some(Arc::new(tier)), keepers))
}

/// Whether the store is a directory beside the logs, in a directory that no other user can enter, as
/// with `strandline dev -- COMMAND`. A rival of the same user is then noticed only by a later check.
fn is_private(url: &str, settings: &Settings) -> bool {
    let parent = url
        .strip_prefix("file://")
        .and_then(|path| Path::new(path).parent());
    parent.is_some_and(|parent| {
        settings
            .log_dirs
            .iter()
            .all(|logs| logs.parent() == Some(parent))
            && parent
                .metadata()
                .is_ok_and(|found| found.mode() & 0o777 == 0o700)
    })
}

/// Waits for a keeper's first attempt. An error ends the start.
async fn wait_for_verdict(
    store: &RemoteStore,
    mut verdict: oneshot::Receiver<Result<(), OpenTierError>>,
    is_unreachable: Arc<AtomicBool>,
) -> Result<(), OpenTierError> {
    if let Ok(verdict) = timeout(START_WAIT, &mut verdict).await {
        return verdict.map_err(io::Error::other)?;
    }
    if is_unreachable.load(Ordering::Relaxed) {
        return verdict.await.map_err(io::Error::other)?;
    }
    // From here on the keeper logs its verdict.
    verdict.close();
    verdict.try_recv().unwrap_or_else(|_| {
        tracing::warn!(place = store.place(), "the object store is still being checked; the broker serves its local logs and uploads nothing until then");
        Ok(())
    })
}
