//! Executes the checks of `strandline_tiering::ownership` against a store and the quorum. Until a
//! check has passed, the broker neither writes to the prefix nor deletes from it (ADR 20).
//!
//! Read next: `prefix_keeper`, which decides when to check.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use strandline_log::LogDir;
use strandline_metadata::ClusterImage;
use strandline_metadata::controller::{Command, prefix_command};
use strandline_metadata::features::{LEVEL_4, PAGES, STRANDLINE_VERSION};
use strandline_node::config::Settings;
use strandline_quorum::{Quorum, SubmitError};
use strandline_tiering::marker::{
    MarkerError, OwnerListener, list_prefix, read_marks, write_generation_with, write_marker,
};
use strandline_tiering::ownership::{Effect, Event, OwnershipCheck, Purpose, StoreSettings};
use strandline_tiering::store::{RemoteStore, store_setting};
use strandline_types::{ObjectKey, PrefixChange};
use thiserror::Error;
use uuid::Uuid;

/// Between looks for a marker that another broker is about to write.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// Between writing a marker and looking whether another cluster wrote one at the same moment.
pub(crate) const SETTLE: Duration = Duration::from_millis(500);
/// A check ends after this many effects: a store that drops writes would keep it busy for ever.
const MAX_EFFECTS: usize = 400;
/// The same for writes alone.
const MAX_WRITES: usize = 16;
/// Failed writes of the generation that one check tries again.
const MAX_FAILED_WRITES: usize = 3;
/// The pause before that, in milliseconds. The range separates brokers that write together.
const WRITE_PAUSE_MS: Range<u64> = 1_000..2_000;

/// Why a prefix is not used.
#[derive(Debug, Error)]
pub enum OwnershipError {
    /// The prefix belongs to another quorum, or the properties name the wrong place.
    #[error("{setting}: {place}: {reason}")]
    Refused {
        setting: String,
        place: String,
        reason: String,
    },
    /// No check has passed yet, for this reason.
    #[doc(hidden)]
    #[error("{0}")]
    NotInUse(String),
    #[error(transparent)]
    Marker(#[from] MarkerError),
    #[error("the metadata quorum: {0}")]
    Quorum(String),
    #[error("a store with an id needs {STRANDLINE_VERSION} {PAGES}: strandline upgrade status")]
    LevelTooLow,
    #[error("{0}: the store does not return the marker or the generation that was written")]
    Unsettled(String),
}

/// The quorum as a check uses it. The simulation has its own.
pub(crate) trait PrefixQuorum {
    fn image(&self) -> Arc<ClusterImage>;
    async fn commit(&self, command: Command) -> Result<(), SubmitError>;
}

impl PrefixQuorum for Quorum {
    fn image(&self) -> Arc<ClusterImage> {
        Self::image(self)
    }

    async fn commit(&self, command: Command) -> Result<(), SubmitError> {
        self.submit(command).await.map(drop)
    }
}

/// The cluster that a process belongs to, as its properties or its log directories say.
pub fn cluster_of(settings: &Settings) -> Option<String> {
    let mut directories = settings.log_dirs.iter();
    let stored = directories.find_map(|directory| LogDir::stored_cluster_id(directory));
    settings.cluster_id.clone().or(stored)
}

/// An image that is certainly up to date, of a quorum that owns the prefix. Call this after choosing
/// objects and before deleting them, and delete nothing if it fails.
///
/// At level 3 the call writes a new generation, so that a quorum which is rolled back to before the
/// deletion is refused. The call then costs two GETs and one PUT.
pub async fn confirmed_image(
    store: &RemoteStore,
    id: Option<&str>,
    quorum: &Quorum,
) -> Result<Arc<ClusterImage>, OwnershipError> {
    recheck(store, id, quorum, Purpose::Renew).await
}

/// Fails with the reason if the broker does not use the prefix. Sends no request.
pub(crate) fn require_owned(store: &RemoteStore) -> Result<(), OwnershipError> {
    let obstacle = store.obstacle().map(OwnershipError::NotInUse);
    obstacle.map_or(Ok(()), Err)
}

/// Checks a prefix that the broker uses. A conflict stops every broker of the cluster from using it.
pub async fn recheck(
    store: &RemoteStore,
    id: Option<&str>,
    quorum: &Quorum,
    purpose: Purpose,
) -> Result<Arc<ClusterImage>, OwnershipError> {
    require_owned(store)?;
    let checked = check(store, id, quorum, purpose, "", SETTLE).await;
    if let Err(error @ OwnershipError::Refused { .. }) = &checked {
        store.clear_owned();
        tracing::error!(%error, "the cluster has lost its bucket prefix");
        if quorum.image().prefix_history(id).is_some() {
            // Without this record the other brokers notice at their own next check.
            let _ = submit(quorum, id, PrefixChange::Dispute).await;
        }
    }
    checked
}

/// Runs one check to its end; `adopt` has the operator's tokens. Cancel safe.
pub(crate) async fn check(
    store: &RemoteStore,
    id: Option<&str>,
    quorum: &impl PrefixQuorum,
    purpose: Purpose,
    adopt: &str,
    settle: Duration,
) -> Result<Arc<ClusterImage>, OwnershipError> {
    let url = store.url();
    let place = store.place();
    if url.starts_with("memory:") {
        return Ok(quorum.image());
    }
    check_quorum(&quorum.image(), id)?;
    let mut check = OwnershipCheck::new(purpose, StoreSettings { url, adopt });
    let mut event = Event::Continue;
    let mut writes = 0;
    let mut failed_writes = 0;
    for _ in 0..MAX_EFFECTS {
        writes += usize::from(event == Event::Written);
        failed_writes += usize::from(event == Event::WriteFailed);
        let image = quorum.image();
        event = match check.step(event, &image.prefix_view(id), Uuid::new_v4()) {
            Effect::Read => Event::Read(read_marks(store).await?),
            Effect::List => list(store, id, quorum, &check).await?,
            Effect::Submit(change) => {
                submit(quorum, id, change).await?;
                Event::Committed
            }
            Effect::WriteMarker(_) | Effect::WriteGeneration(_) if writes >= MAX_WRITES => break,
            Effect::WriteMarker(marker) => {
                write_marker(store, &marker).await?;
                tracing::info!(place, store_id = %marker.store_id, "the prefix is marked as this cluster's remote store");
                tokio::time::sleep(settle).await;
                Event::Written
            }
            Effect::WriteGeneration(generation) => {
                match write_generation_with(store, generation, published_listeners(&image)).await {
                    Err(error) if error.is_transient() && failed_writes < MAX_FAILED_WRITES => {
                        let pause = Duration::from_millis(rand::random_range(WRITE_PAUSE_MS));
                        tokio::time::sleep(pause).await;
                        Event::WriteFailed
                    }
                    written => written.map(|()| Event::Written)?,
                }
            }
            Effect::Pause => {
                tokio::time::sleep(LOOK_AGAIN).await;
                Event::Continue
            }
            Effect::Owned => {
                if let Some(conflict) = check.adopted() {
                    tracing::warn!(place, %conflict, "the bucket prefix is adopted; `strandline tier status --verify` lists missing objects, `strandline tier orphans` unknown ones");
                }
                return Ok(image);
            }
            Effect::Refuse(rejection) => {
                return Err(OwnershipError::Refused {
                    setting: store_setting(id, "url"),
                    place: place.to_owned(),
                    reason: rejection.to_string(),
                });
            }
        };
    }
    Err(OwnershipError::Unsettled(place.to_owned()))
}

/// The listeners that each generation names.
pub(crate) fn published_listeners(image: &ClusterImage) -> Vec<OwnerListener> {
    if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
        return Vec::new();
    }
    OwnerListener::of(image)
}

fn check_quorum(image: &ClusterImage, id: Option<&str>) -> Result<(), OwnershipError> {
    if image.cluster_id.is_none() {
        return Err(OwnershipError::Quorum("no cluster yet".into()));
    }
    if id.is_some() && image.feature_level(STRANDLINE_VERSION) < PAGES {
        return Err(OwnershipError::LevelTooLow);
    }
    Ok(())
}

/// Lists the prefix, unless another broker makes that unnecessary meanwhile.
async fn list(
    store: &RemoteStore,
    id: Option<&str>,
    quorum: &impl PrefixQuorum,
    check: &OwnershipCheck<'_>,
) -> Result<Event, MarkerError> {
    let is_known = |key: &ObjectKey| {
        let image = quorum.image();
        let log = image.remote_log(key.partition);
        log.is_some_and(|log| log.get(key.base_offset, key.id).is_some() || log.holds(key))
            || image.bundle(key.id).is_some()
    };
    let is_unnecessary = async {
        while !check.can_skip_listing(&quorum.image().prefix_view(id)) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    tokio::select! {
        listing = list_prefix(store, is_known) => listing.map(Event::Listed),
        () = is_unnecessary => Ok(Event::Continue),
    }
}

async fn submit(
    quorum: &impl PrefixQuorum,
    id: Option<&str>,
    change: PrefixChange,
) -> Result<(), OwnershipError> {
    let committed = quorum.commit(prefix_command(id, change)).await;
    committed.map_err(|error| OwnershipError::Quorum(error.to_string()))
}
