//! The loops of recovery. The first active broker takes the restore points, because a controller may
//! have no access to the bucket. The quorum admits only one at a time, whoever takes it.

use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::PointState;
use strandline_node::runtime::clock::monotonic;
use strandline_node::telemetry::log_limit::LogLimit;
use strandline_tiering::restore::{StoreHandover, read_claims};
use strandline_tiering::restore_point::RestorePoint;
use strandline_types::MonotonicMs;

use super::cleanup::Cleanup;
use crate::Recovery;
use crate::recovery_error::RecoveryError;

const TICK: Duration = Duration::from_millis(250);

/// The first pause after an attempt without a complete restore point. The pause doubles up to the interval.
const RETRY_MS: i64 = 1000;

/// A cleanup costs two listings, so it runs once in so many intervals.
const CLEANUP_INTERVALS: i64 = 10;
const MAX_CLEANUP_PAUSE_MS: i64 = 600_000;

const FENCE_CHECK: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The state of the cluster that an operator must end.
pub fn recovery_warning(image: &ClusterImage) -> Option<String> {
    let recovery = image.recovery();
    if let Some(cluster) = &recovery.state.superseded_by {
        return Some(format!(
            "this cluster accepts no records, because it was restored as cluster {cluster}; move the clients there, and stop this one"
        ));
    }
    if recovery.is_read_only() {
        return Some("this cluster was restored with --read-only: it never writes to the bucket, and retention is paused".into());
    }
    recovery
        .pauses_retention()
        .then(|| "retention is paused until `strandline tier restore --finish`".into())
}

impl Recovery {
    /// Never returns.
    pub(crate) async fn take_points(self: &Arc<Self>) {
        let mut images = self.node.quorum.subscribe();
        let (mut previous, mut cleanup, mut lines) =
            (None, Cleanup::default(), LogLimit::default());
        let (mut began, mut cleaned, mut retry_ms) =
            (None::<MonotonicMs>, monotonic(), None::<i64>);
        loop {
            let image = images.borrow_and_update().clone();
            let interval = self.interval_ms();
            let (recovery, drives) = (image.recovery(), self.is_driver());
            let pause_ms = interval
                .map(|interval| retry_ms.unwrap_or(interval).min(interval))
                .filter(|_| drives && self.tier.store.is_owned());
            let left_ms =
                pause_ms.map(|pause| began.map_or(0, |at| at.plus_ms(pause).ms_since(monotonic())));
            let is_left_over = interval.is_none() && recovery.newest(PointState::Started).is_some();
            if left_ms == Some(0) || drives && (recovery.state.request.is_some() || is_left_over) {
                began = Some(monotonic());
                let error = self.attempt(&mut previous).await;
                retry_ms = error
                    .as_ref()
                    .map(|_| retry_ms.map_or(RETRY_MS, |ms| ms.saturating_mul(2)));
                // One election is enough for a partial restore point.
                if retry_ms > Some(RETRY_MS)
                    && let Some(unsaid) = lines.line((), monotonic())
                {
                    tracing::warn!(error, unsaid, "no complete restore point was taken");
                }
            } else {
                let pause = left_ms.map_or(TICK, |ms| TICK.min(Duration::from_millis(ms as u64)));
                if let Ok(Err(_)) = tokio::time::timeout(pause, images.changed()).await {
                    tokio::time::sleep(TICK).await;
                }
            }
            let retention_ms = self
                .node
                .config()
                .number_of(keys::STRANDLINE_REMOTE_RESTORE_POINT_RETENTION_MS);
            let cleanup_ms = interval
                .unwrap_or(i64::MAX)
                .saturating_mul(CLEANUP_INTERVALS)
                .min(retention_ms.max(RETRY_MS))
                .min(MAX_CLEANUP_PAUSE_MS);
            if drives && self.tier.store.is_owned() && monotonic().ms_since(cleaned) >= cleanup_ms {
                if let Err(error) = cleanup.run(self, retention_ms).await
                    && let Some(unsaid) = lines.line((), monotonic())
                {
                    tracing::warn!(%error, unsaid, "expired restore points are still in the bucket; the deletion is tried again");
                }
                cleaned = monotonic();
            }
        }
    }

    /// Returns the reason why the attempt gave no complete restore point.
    async fn attempt(self: &Arc<Self>, previous: &mut Option<RestorePoint>) -> Option<String> {
        match Box::pin(self.take_point(previous.take())).await {
            Ok(point) => {
                *previous = Some(point);
                self.image().recovery().state.last_error.clone()
            }
            Err(error) => {
                // The record would expire the restore point of a successor.
                if !self.is_driver()
                    || self
                        .commit(RecoveryCommand::FailPoint(error.to_string()))
                        .await
                        .is_err()
                {
                    tokio::time::sleep(TICK).await;
                }
                Some(error.to_string())
            }
        }
    }

    /// The work of every broker that must not wait for an upload. Never returns.
    pub(crate) async fn watch(&self) {
        let (mut warned, mut checked) = (None::<Instant>, None::<Instant>);
        loop {
            self.session
                .lock()
                .await
                .take_if(|session| !self.image().recovery().is_started(session.attempt.point));
            let image = self.image();
            let enabled = self.check_enabled();
            if let Err(RecoveryError::Disabled) = enabled {
                *self
                    .enabled_since
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner) = Instant::now();
            }
            let too_low = enabled
                .err()
                .filter(|error| matches!(error, RecoveryError::LevelTooLow));
            if let Some(warning) =
                recovery_warning(&image).or(too_low.map(|error| error.to_string()))
                && warned.is_none_or(|at| at.elapsed() > WARNING_INTERVAL)
            {
                warned = Some(Instant::now());
                tracing::warn!("{warning}");
            }
            let is_disputed = image
                .prefix_history(None)
                .is_some_and(|history| history.is_disputed);
            if is_disputed != image.recovery().state.superseded_by.is_some()
                && self.is_driver()
                && checked.is_none_or(|at| at.elapsed() > FENCE_CHECK)
            {
                checked = Some(Instant::now());
                if let Err(error) = self.update_fence(&image).await {
                    tracing::debug!(%error, "the claims of restores were not checked");
                }
            }
            tokio::time::sleep(TICK).await;
        }
    }

    /// Fences the cluster if a restore has taken its prefix, and ends the fence once the prefix is back.
    async fn update_fence(&self, image: &ClusterImage) -> Result<(), RecoveryError> {
        let own = image.prefix_view(None).store_id;
        let mut successor = None;
        if image.recovery().state.superseded_by.is_none() {
            let took_prefix = |handover: &StoreHandover| {
                handover
                    .previous_marker
                    .as_ref()
                    .is_some_and(|marker| Some(marker.store_id) == own)
            };
            let claims = read_claims(&self.tier.store).await?.into_iter();
            successor = claims
                .filter(|claim| claim.stores.iter().any(took_prefix))
                .max_by_key(|claim| claim.number);
        }
        self.commit(RecoveryCommand::Supersede(
            successor.map(|claim| claim.cluster_id),
        ))
        .await
        .map(drop)
    }
}
