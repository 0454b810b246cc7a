//! The loops of recovery. The first active broker takes the restore points, because a controller may
//! have no access to the bucket. The quorum admits only one at a time, whoever takes it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::ClusterImage;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::PointState;
use strandline_net::Backoff;
use strandline_node::Node;
use strandline_node::tasks::{Scope, Task};
use strandline_tiering::restore::RestoreHistory;
use strandline_types::LogWindow;
use thiserror::Error;

use super::taking::Predecessor;
use crate::{Recovery, RecoveryError};

const TICK: Duration = Duration::from_millis(250);

/// The first pause after an attempt without a complete restore point. The pause doubles up to the interval.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// The longest interval while replicas keep the logs of a deleted topic.
const AFTER_DELETION: Duration = Duration::from_secs(60);

const FENCE_CHECK: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The state of the cluster that an operator must end.
pub fn recovery_warning(image: &ClusterImage) -> Option<String> {
    let recovery = image.recovery();
    if let Some(cluster) = &recovery.state.superseded_by {
        return Some(format!(
            "this cluster accepts no records, because cluster {cluster} has its bucket prefix. Move the clients there, and stop this one; `strandline tier restore CONFIG --undo` reverses a mistaken restore"
        ));
    }
    if recovery.is_read_only() {
        return Some("this cluster was restored with --read-only: it never writes to the bucket, and retention is paused".into());
    }
    recovery
        .pauses_retention()
        .then(|| "retention is paused until `strandline tier restore --finish`".into())
}

pub struct RestorePoints {
    recovery: Arc<Recovery>,
    previous: Predecessor,
    began: Option<Instant>,
    backoff: Backoff,
    retry_pause: Option<Duration>,
}

#[derive(Debug, Error)]
#[error("no complete restore point was taken: {0}")]
pub struct NoCompletePoint(RecoveryError);

impl RestorePoints {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            previous: Predecessor::default(),
            began: None,
            backoff: Backoff::new(FIRST_RETRY, Duration::MAX),
            retry_pause: None,
        }
    }

    /// The time until the next attempt; `None` while this broker takes no restore points.
    fn due_in(&self) -> Option<Duration> {
        let recovery = self.recovery.is_driver().then_some(&self.recovery)?;
        let image = recovery.image();
        let interval = recovery.interval_ms();
        let is_started = image.recovery().newest(PointState::Started).is_some();
        if image.recovery().state.request.is_some() || interval.is_none() && is_started {
            return Some(Duration::ZERO);
        }
        let mut interval = Duration::from_millis(interval? as u64);
        if image.unsaved_topics().next().is_some() {
            interval = interval.min(AFTER_DELETION);
        }
        let pause = self.retry_pause.unwrap_or(interval).min(interval);
        let elapsed = self.began.map_or(pause, |began| began.elapsed());
        let is_owned = recovery.tier.store.is_owned();
        is_owned.then(|| pause.saturating_sub(elapsed))
    }

    async fn attempt(&mut self) -> Result<(), RecoveryError> {
        let recovery = &self.recovery;
        let taken = Box::pin(recovery.take_point(&mut self.previous)).await;
        if let Err(error) = &taken {
            let failure = RecoveryCommand::FailPoint(error.to_string());
            // The record would expire the restore point of a successor.
            if !recovery.is_driver() || recovery.commit(failure).await.is_err() {
                tokio::time::sleep(TICK).await;
            }
        }
        taken?;
        let partial = recovery.image().recovery().state.last_error.clone();
        partial.map_or(Ok(()), |reason| Err(RecoveryError::Unavailable(reason)))
    }
}

impl Task for RestorePoints {
    const NAME: &str = "restore-points";
    const SCOPE: Scope = Scope::FirstBroker;
    /// One election is enough for a partial restore point.
    const QUIET_FAILURES: u32 = 1;
    type Error = NoCompletePoint;

    async fn wait(&mut self, node: &Node) {
        let mut images = node.quorum.subscribe();
        while let pause = self.due_in().map_or(TICK, |left| left.min(TICK))
            && !pause.is_zero()
        {
            if let Ok(Err(_)) = tokio::time::timeout(pause, images.changed()).await {
                tokio::time::sleep(TICK).await;
            }
        }
    }

    async fn run(&mut self, _: &Node) -> Result<(), NoCompletePoint> {
        let recovery = self.recovery.clone();
        let _turn = recovery.point_turn.lock().await;
        self.began = Some(Instant::now());
        let result = self.attempt().await;
        if result.is_ok() {
            self.backoff.reset();
        }
        self.retry_pause = result.is_err().then(|| self.backoff.next_pause());
        result.map_err(NoCompletePoint)
    }

    fn stand_by(&mut self) {
        self.previous = Predecessor::default();
    }
}

impl Recovery {
    /// The work of every broker that must not wait for an upload. Never returns.
    pub(crate) async fn watch(&self) {
        let mut warnings = LogWindow::new(1, WARNING_INTERVAL);
        let mut checked = None::<Instant>;
        loop {
            let is_over = |point| !self.image().recovery().is_started(point);
            let mut session = self.session.lock().await;
            session.take_if(|session| is_over(session.attempt.point));
            drop(session);
            let image = self.image();
            let too_low = match self.check_enabled() {
                Err(RecoveryError::Disabled) => {
                    *self.enabled_since.lock() = Instant::now();
                    None
                }
                Err(error @ RecoveryError::LevelTooLow) => Some(error.to_string()),
                _ => None,
            };
            if let Some(warning) = recovery_warning(&image).or(too_low)
                && warnings.admit(Instant::now()).is_some()
            {
                tracing::warn!("{warning}");
            }
            let history = image.prefix_history(None);
            let is_disputed = history.is_some_and(|history| history.is_disputed);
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

    /// Fences the cluster if a restore or an undo has taken its prefix, and ends the fence once the prefix is back.
    async fn update_fence(&self, image: &ClusterImage) -> Result<(), RecoveryError> {
        let own = image.prefix_view(None).store_id;
        let mut successor = None;
        if let Some(own) = own.filter(|_| image.recovery().state.superseded_by.is_none()) {
            let history = RestoreHistory::read(&self.tier.store).await?;
            successor = history.successor_of(own).map(str::to_owned);
        }
        let command = RecoveryCommand::Supersede(successor);
        self.commit(command).await.map(drop)
    }
}
