//! The state that restore points, clones and scrubs of a running cluster share (ADR 67).

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::recovery::PointState;
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;
use strandline_tiering::ownership::Purpose;
use strandline_types::sync::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::backup::clone::pins::PointPins;
use crate::backup::restore::progress::FirstWrite;
use crate::backup::restore_point::participant::Session;
use crate::backup::restore_point::stale_runs::Comparisons;
use crate::backup::restore_point::unsaved_topics::UnsavedSince;
use crate::backup::scrub::Scrubber;
use crate::usage::history::UsageSamples;
use crate::{RecoveryError, Tier, ensure, recheck};

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Methods that use the store must run on its threads: see [`Tier::spawn`].
pub struct Recovery {
    pub node: Arc<Node>,
    pub tier: Arc<Tier>,
    pub scrubber: Scrubber,
    pub(crate) partitions: Arc<PartitionManager>,
    pub(crate) connections: Arc<BrokerConnections>,
    /// The threads that serve clients. A pause must not wait behind the background work of the store.
    foreground: Handle,
    /// Attempts and expiries alternate, because a restore point in progress keeps all tail bundles.
    pub(crate) point_turn: tokio::sync::Mutex<()>,
    pub(crate) session: tokio::sync::Mutex<Option<Session>>,
    pub(crate) comparisons: Arc<Comparisons>,
    pub(crate) first_write: FirstWrite,
    pub(crate) pins: PointPins,
    pub(crate) usage_samples: Mutex<UsageSamples>,
    /// When restore points were last seen to be disabled, or the process started.
    pub(crate) enabled_since: Mutex<Instant>,
    pub(crate) unsaved_since: Mutex<UnsavedSince>,
}

impl Recovery {
    pub fn new(
        node: Arc<Node>,
        partitions: Arc<PartitionManager>,
        connections: Arc<BrokerConnections>,
        tier: Arc<Tier>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            tier,
            scrubber: Scrubber::default(),
            usage_samples: Mutex::new(UsageSamples::load(&partitions)),
            partitions,
            connections,
            foreground: Handle::current(),
            point_turn: tokio::sync::Mutex::default(),
            session: tokio::sync::Mutex::default(),
            comparisons: Arc::default(),
            first_write: FirstWrite::default(),
            pins: PointPins::default(),
            enabled_since: Mutex::new(Instant::now()),
            unsaved_since: Mutex::default(),
        })
    }

    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(Box::pin(self.watch())).await;
        self.session.lock().await.take();
    }

    /// `None` while restore points are disabled.
    pub fn interval_ms(&self) -> Option<i64> {
        let key = keys::STRANDLINE_REMOTE_RESTORE_POINT_INTERVAL_MS;
        Some(self.node.config().number_of(key))
            .filter(|ms| *ms > 0 && !self.image().recovery().is_read_only())
    }

    /// The age of the newest complete restore point, or else the time for which one has been due.
    pub fn age_ms(&self) -> i64 {
        match self.image().recovery().newest(PointState::Complete) {
            Some(point) => now_ms().saturating_sub(point.time_ms).max(0),
            None => self.enabled_since.lock().elapsed().as_millis() as i64,
        }
    }

    pub(crate) fn check_enabled(&self) -> Result<(), RecoveryError> {
        let image = self.image();
        ensure(!image.recovery().is_read_only(), RecoveryError::ReadOnly)?;
        self.interval_ms().ok_or(RecoveryError::Disabled)?;
        let level = image.feature_level(STRANDLINE_VERSION);
        ensure(level >= LEVEL_3, RecoveryError::LevelTooLow)
    }

    /// Whether this broker does the work of the whole cluster.
    pub(crate) fn is_driver(&self) -> bool {
        let image = self.image();
        self.node.is_first_broker()
            && image.feature_level(STRANDLINE_VERSION) >= LEVEL_3
            && image.unplaced_topics().is_none()
            && !image.recovery().is_read_only()
            && !self.node.stopping.is_cancelled()
    }

    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.node.quorum.image()
    }

    /// An image with all that was committed before the call.
    pub(crate) async fn current_image(&self) -> Result<Arc<ClusterImage>, RecoveryError> {
        let image = self.node.quorum.current_image(CONFIRM_TIMEOUT).await;
        image.ok_or(RecoveryError::TimedOut("the active controller"))
    }

    /// The first image that satisfies a condition. `subject` completes "timed out waiting for".
    pub(crate) async fn wait_for(
        &self,
        subject: &'static str,
        limit: Duration,
        condition: impl Fn(&ClusterImage) -> bool,
    ) -> Result<Arc<ClusterImage>, RecoveryError> {
        let mut images = self.node.quorum.subscribe();
        match tokio::time::timeout(limit, images.wait_for(|image| condition(image))).await {
            Ok(Ok(image)) => Ok(image.clone()),
            _ => Err(RecoveryError::TimedOut(subject)),
        }
    }

    pub(crate) async fn commit(
        &self,
        command: RecoveryCommand,
    ) -> Result<Arc<ClusterImage>, RecoveryError> {
        Ok(self.node.quorum.submit(command.into()).await?.image)
    }

    pub(crate) async fn verify_owner(&self) -> Result<Arc<ClusterImage>, RecoveryError> {
        Ok(recheck(&self.tier.store, None, &self.node.quorum, Purpose::Verify).await?)
    }

    /// Runs work beside the requests of clients, until the handle is dropped.
    #[expect(clippy::disallowed_methods, reason = "aborted on drop")]
    pub(crate) fn in_foreground<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        AbortOnDropHandle::new(self.foreground.spawn(work))
    }
}
