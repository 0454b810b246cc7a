//! One task for each store: it acquires the prefix at the start, tries again after a failure, and
//! writes a new generation when retention settings or listeners change. An idle cluster sends no request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use strandline_metadata::ClusterImage;
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_net::Backoff;
use strandline_quorum::Quorum;
use strandline_tiering::ownership::Purpose;
use strandline_tiering::store::{RemoteStore, StoreError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::opening::OpenTierError;
use crate::ownership::{OwnershipError, check, confirmed_image, published_listeners};

/// The pause between attempts to reach an object store that does not respond at the first start.
const STORE_PAUSE: Duration = Duration::from_millis(500);
/// Longer than the interval at which rotated keys are read from their files.
const ROTATION_PAUSE: Duration = Duration::from_secs(3);
/// The pause after a failure doubles up to this.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The pause after a conflict, which only an operator can resolve and which may cost a listing.
const MAX_REFUSED_BACKOFF: Duration = Duration::from_secs(600);
/// Changes of the metadata within this time are handled together.
const GATHER: Duration = Duration::from_millis(100);

pub(crate) struct PrefixKeeper {
    pub store: RemoteStore,
    pub id: Option<String>,
    pub quorum: Arc<Quorum>,
    pub node_id: i32,
    /// `strandline.remote.store.adopt`
    pub adopt: String,
    /// `strandline.remote.store.startup.timeout.ms`
    pub patience: Duration,
    /// The wait for a rival after a new marker.
    pub settle: Duration,
    /// Set when a store without data of the cluster has failed a request of the first attempt.
    pub is_unreachable: Arc<AtomicBool>,
    /// Whether the store has passed the probe.
    pub is_probed: AtomicBool,
}

/// Whether the bucket's generation is older than a change of retention.
#[derive(Default)]
struct Renewal {
    /// The generation's number when the change was seen.
    due_after: Option<u64>,
    /// This broker has failed to renew. A higher number may be committed and not written.
    has_failed: bool,
}

impl PrefixKeeper {
    /// Runs until the task is aborted, or `first` has taken an error that ends the start. A start
    /// that has stopped waiting takes none.
    pub async fn run(self, first: oneshot::Sender<Result<(), OpenTierError>>) {
        let before = self.quorum.image();
        if before.recovery().is_read_only() {
            return self.open_read_only(first).await;
        }
        let is_used = self.is_used(&before);
        let outcome = if is_used {
            self.reopen().await
        } else {
            self.open_unused().await
        };
        let unreported = match outcome {
            Err(error) if is_used && !is_conflict(&error) => {
                self.note_obstacle(&error);
                let _ = first.send(Ok(()));
                Err(error)
            }
            Err(error) => match first.send(Err(error)) {
                Ok(()) => return,
                Err(unsent) => unsent,
            },
            Ok(()) => first.send(Ok(())).or(Ok(())),
        };
        if let Err(error) = unreported {
            self.report(&error);
        }
        self.keep(before).await;
    }

    /// The store is neither probed nor owned, so nothing writes to it.
    async fn open_read_only(&self, first: oneshot::Sender<Result<(), OpenTierError>>) {
        while let Err(error) = self.store.find_prefix(false).await {
            self.report(&error.into());
            sleep(MAX_BACKOFF).await;
        }
        let reason = "the cluster was restored with --read-only";
        self.store.note_obstacle(reason.into());
        let _ = first.send(Ok(()));
    }

    /// Whether segments of the cluster may lie in the store.
    fn is_used(&self, image: &ClusterImage) -> bool {
        match self.id.as_deref() {
            None => {
                image.remote_logs().next().is_some() || image.recovery().points().next().is_some()
            }
            id => image.prefix_view(id).store_id.is_some(),
        }
    }

    /// Waits for a store that fails, because it may be starting too. A denied request gets one more
    /// attempt, because the keys may have been rotated since they were read.
    async fn open_unused(&self) -> Result<(), OpenTierError> {
        let began = Instant::now();
        let mut may_retry_denial = self.patience >= ROTATION_PAUSE;
        loop {
            let claimed = self.claim().await;
            match claimed.inspect_err(|error| self.note_obstacle(error)) {
                Err(error) if is_transient(&error) && began.elapsed() < self.patience => {
                    if !self.is_unreachable.swap(true, Ordering::Relaxed) {
                        tracing::warn!(%error, patience = ?self.patience, "waiting for the object store, which does not respond yet");
                    }
                    sleep(STORE_PAUSE).await;
                }
                Err(error) if may_retry_denial && is_denial(&error) => {
                    may_retry_denial = false;
                    self.is_unreachable.store(true, Ordering::Relaxed);
                    sleep(ROTATION_PAUSE).await;
                }
                claimed => return claimed,
            }
        }
    }

    /// The store must pass the probe before the cluster claims it.
    async fn claim(&self) -> Result<(), OpenTierError> {
        self.find_prefix().await?;
        if !self.is_probed.load(Ordering::Relaxed) {
            self.prepare().await?;
        }
        self.check().await?;
        self.store.set_owned();
        Ok(())
    }

    /// A conflict is reported without waiting for the probe. Uploads wait: until the probe has
    /// found a checksum that the store verifies, each upload would be read back.
    async fn reopen(&self) -> Result<(), OpenTierError> {
        self.find_prefix().await?;
        let checked = self.check().await.map_err(OpenTierError::from);
        // The probe of a failing store takes long.
        let checked = checked.inspect_err(|error| self.note_obstacle(error));
        if !checked.as_ref().is_err_and(is_conflict)
            && !self.is_probed.load(Ordering::Relaxed)
            && let Err(error) = self.prepare().await
        {
            tracing::error!(%error, "the object store does not respond; remote reads will fail until it does");
        }
        checked?;
        self.store.set_owned();
        Ok(())
    }

    async fn prepare(&self) -> Result<(), StoreError> {
        let prepared = self.store.prepare().await;
        self.is_probed.store(prepared.is_ok(), Ordering::Relaxed);
        prepared.map_err(|error| error.of_any_store(self.id.as_deref()))
    }

    /// Below level 3, a node of release 6b1f8dc may have to find the prefix.
    async fn find_prefix(&self) -> Result<(), StoreError> {
        if self.store.keys.is_settled() {
            return Ok(());
        }
        let image = self.quorum.image();
        let finding = async {
            if !self.is_used(&image) {
                self.store.create_bucket().await?;
            }
            let keeps_old_format = image.feature_level(STRANDLINE_VERSION) < LEVEL_3;
            self.store.find_prefix(keeps_old_format).await
        };
        let found = finding.await;
        found.map_err(|error| error.of_any_store(self.id.as_deref()))
    }

    async fn check(&self) -> Result<(), OwnershipError> {
        let id = self.id.as_deref();
        let checking = check(
            &self.store,
            id,
            &*self.quorum,
            Purpose::Acquire,
            &self.adopt,
            self.settle,
        );
        checking.await.map(drop)
    }

    /// Tries again until the broker may use the prefix.
    async fn acquire(&self) {
        let mut backoff = Backoff::new(STORE_PAUSE, MAX_REFUSED_BACKOFF);
        let mut pause = backoff.next_pause();
        let mut images = self.quorum.subscribe();
        while !self.store.is_owned() {
            // A new generation means that another broker has passed its check, or adopted the prefix.
            let seen = self.generation(&self.quorum.image());
            let advanced = async {
                let advanced = images.wait_for(|image| self.generation(image) != seen);
                if advanced.await.is_err() {
                    // The quorum has stopped, which is no reason to hurry.
                    std::future::pending::<()>().await;
                }
            };
            let _ = tokio::time::timeout(pause, advanced).await;
            if let Err(error) = self.reopen().await {
                self.report(&error);
                // An undo may give the prefix back at any time.
                let is_fenced = self.quorum.image().recovery().state.superseded_by.is_some();
                let most = if is_conflict(&error) && !is_fenced {
                    MAX_REFUSED_BACKOFF
                } else {
                    MAX_BACKOFF
                };
                pause = backoff.next_pause().min(most);
            }
        }
    }

    /// Follows the metadata, beginning with the image `seen`.
    async fn keep(&self, mut seen: Arc<ClusterImage>) {
        let id = self.id.as_deref();
        let mut images = self.quorum.subscribe();
        let mut renewal = Renewal::default();
        let mut backoff = Backoff::new(STORE_PAUSE, MAX_BACKOFF);
        let mut probed_at = Instant::now();
        loop {
            let image = images.borrow_and_update().clone();
            if image.prefix_history(id).is_some_and(|h| h.is_disputed) {
                self.store.clear_owned();
            }
            if !self.store.is_owned() {
                self.acquire().await;
                continue;
            }
            self.note_changes(&mut renewal, &seen, &image);
            let is_first = image.first_active_broker().map(|id| id.0) == Some(self.node_id);
            seen = image;
            if is_first && renewal.due_after.is_some() {
                if let Err(error) = confirmed_image(&self.store, id, &self.quorum).await {
                    tracing::warn!(%error, place = self.store.place(), "a new generation was not written to the bucket");
                    renewal.has_failed = true;
                    sleep(backoff.next_pause()).await;
                    continue;
                }
                renewal = Renewal::default();
                backoff.reset();
            }
            if !self.store.copies.is_known() && probed_at.elapsed() >= MAX_BACKOFF {
                self.store.learn_proof().await;
                probed_at = Instant::now();
            }
            // The timeout serves the probe, and a conflict that has left no record.
            let _ = tokio::time::timeout(MAX_BACKOFF, images.changed()).await;
            sleep(GATHER).await;
        }
    }

    fn note_changes(&self, renewal: &mut Renewal, seen: &ClusterImage, image: &ClusterImage) {
        if self.store.url().starts_with("memory:") {
            return;
        }
        let number = self.generation(image);
        let has_generations = image.feature_level(STRANDLINE_VERSION) >= LEVEL_3;
        // Number 0: the level has just been raised.
        let has_changed = || {
            image.remote_retention_differs_from(seen)
                || published_listeners(image) != published_listeners(seen)
        };
        if has_generations && (number == 0 || has_changed()) {
            renewal.due_after = Some(number);
        } else if !renewal.has_failed {
            renewal.due_after.take_if(|due_after| number > *due_after);
        }
    }

    fn generation(&self, image: &ClusterImage) -> u64 {
        let history = image.prefix_history(self.id.as_deref());
        history.map_or(0, |history| history.current.number)
    }

    /// Only a conflict shows that the prefix has another owner.
    fn note_obstacle(&self, error: &OpenTierError) {
        let place = self.store.place();
        if is_conflict(error) {
            self.store.clear_owned();
        } else if is_of_store(error) && is_transient(error) {
            let reason = format!("the object store {place} is unavailable: {error}");
            self.store.note_obstacle(reason);
        } else {
            let reason = format!("the check of the prefix {place} has failed: {error}");
            self.store.note_obstacle(reason);
        }
    }

    fn report(&self, error: &OpenTierError) {
        self.note_obstacle(error);
        let place = self.store.place();
        if is_transient(error) {
            tracing::warn!(%error, place, "the bucket prefix could not be checked; uploads and deletions wait for the next attempt");
        } else {
            tracing::error!(%error, place, "the bucket prefix is not in use: nothing is uploaded to it or deleted from it");
        }
    }
}

/// Whether the store or the quorum is unavailable, which needs no operator.
fn is_transient(error: &OpenTierError) -> bool {
    match error {
        OpenTierError::Store(error) => error.is_transient(),
        OpenTierError::Ownership(OwnershipError::Marker(error)) => error.is_transient(),
        OpenTierError::Ownership(OwnershipError::Quorum(_)) => true,
        _ => false,
    }
}

fn is_of_store(error: &OpenTierError) -> bool {
    matches!(
        error,
        OpenTierError::Store(_) | OpenTierError::Ownership(OwnershipError::Marker(_))
    )
}

/// Whether the store has rejected a request with a lasting error.
fn is_denial(error: &OpenTierError) -> bool {
    is_of_store(error) && !is_transient(error)
}

fn is_conflict(error: &OpenTierError) -> bool {
    matches!(
        error,
        OpenTierError::Ownership(OwnershipError::Refused { .. })
    )
}
