//! A broker's registration and its controlled shutdown.
//!
//! A broker registers as fenced, and reads the metadata up to its registration. The controller then
//! unfences it. Before a stop, the broker asks the controller to move its leaderships, and waits
//! until all brokers know the change.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_log::{LogDir, LogDirError};
use strandline_metadata::config::keys;
use strandline_metadata::controller::{
    Command, FoundReplica, OUTDATED_DIRECTORIES, Refusal, Registration,
};
use strandline_metadata::{BrokerImage, ClusterImage, Listener};
use strandline_node::Node;
use strandline_quorum::{Change, Quorum, SubmitError};
use strandline_replica::partition::{LogDirs, PartitionManager};
use strandline_types::{BrokerEpoch, BrokerId};
use thiserror::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

const RETRY: Duration = Duration::from_millis(200);
/// How often a waiting broker logs that it waits.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a registration is retried while another process with this `node.id` seems to be live.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a stopping broker waits for the others to learn of its shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Error)]
pub enum LifecycleError {
    #[error("strandline.cluster.id: this directory belongs to cluster {found}, not to {wanted}")]
    Cluster { found: String, wanted: String },
    #[error("the broker could not register: {0}")]
    Register(String),
    /// Another live process has the `node.id`.
    #[error("{0}")]
    Duplicate(String),
    #[error(transparent)]
    LogDir(#[from] LogDirError),
}

/// The state of this process's registration in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegistrationState {
    Unfenced,
    Fenced,
    /// There is no registration, or another process's.
    Missing,
    /// An operator has removed this broker. The process stays, so that nothing restarts it.
    Decommissioned,
}

fn registration_state(
    broker: Option<&BrokerImage>,
    own: &Registration,
    epoch: BrokerEpoch,
) -> RegistrationState {
    match broker {
        Some(broker) if broker.incarnation == own.incarnation => {
            if broker.fenced {
                RegistrationState::Fenced
            } else {
                RegistrationState::Unfenced
            }
        }
        // The image is older than this process's registration.
        Some(broker) if broker.epoch < epoch => RegistrationState::Fenced,
        _ => RegistrationState::Missing,
    }
}

fn epoch_in(image: &ClusterImage, id: BrokerId) -> BrokerEpoch {
    let broker = image.brokers.get(&id);
    broker.map_or(BrokerEpoch(-1), |broker| broker.epoch)
}

/// Repeats `attempt` until a controller responds, without a deadline.
async fn wait_for_controller<F: Future<Output = Result<Change, SubmitError>>>(
    quorum: &Quorum,
    attempt: impl Fn() -> F,
) -> Result<Result<Arc<ClusterImage>, Refusal>, LifecycleError> {
    let mut warned_at = Instant::now();
    loop {
        let submitted = tokio::select! {
            submitted = attempt() => submitted,
            reason = quorum.refused() => return Err(LifecycleError::Duplicate(reason)),
        };
        match submitted {
            Ok(change) => return Ok(Ok(change.image)),
            Err(SubmitError::Refused(error)) => return Ok(Err(error)),
            Err(SubmitError::Unavailable(reason)) => {
                if warned_at.elapsed() > WARNING_INTERVAL {
                    warned_at = Instant::now();
                    let unreachable = quorum.missing_voters().join(", ");
                    tracing::warn!(%reason, unreachable, "waiting for the controllers (controller.quorum.voters or controller.quorum.bootstrap.servers)");
                }
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// An empty command brings the controller's image, also if that controller knows no read index.
async fn read_current_image(quorum: &Quorum) -> Result<Change, SubmitError> {
    let was_controller = quorum.active_controller_term().is_some();
    let change = quorum.submit(Command::AlterQuotas(Vec::new())).await?;
    // A restored controller takes itself for the active one, and responds without a majority.
    let is_own = was_controller || quorum.active_controller_term().is_some();
    if !is_own {
        return Ok(change);
    }
    if !quorum.confirm_image(Instant::now()).await {
        let reason = "no majority of the controllers responds".to_owned();
        return Err(SubmitError::Unavailable(reason));
    }
    quorum.submit(Command::AlterQuotas(Vec::new())).await
}

/// Whether the broker has registered again since the clean stop that has left these directories.
async fn are_outdated(
    quorum: &Quorum,
    id: BrokerId,
    log_dirs: &LogDirs,
) -> Result<bool, LifecycleError> {
    let epochs: Option<Vec<_>> = log_dirs.dirs.iter().map(LogDir::broker_epoch).collect();
    // A disk that has missed a start is older than the others, so all of them must be here.
    let Some(stopped) = epochs.into_iter().flatten().max() else {
        return Ok(false);
    };
    let image = wait_for_controller(quorum, || read_current_image(quorum)).await?;
    let image = image.map_err(|error| LifecycleError::Register(error.to_string()))?;
    Ok(image.brokers.get(&id).is_some_and(|last| {
        let is_here = |id: &Uuid| log_dirs.dirs.iter().any(|dir| dir.directory_id == *id);
        last.epoch > stopped && last.log_dirs.iter().all(is_here)
    }))
}

fn set_epoch_of(log_dirs: &LogDirs, epoch: Option<BrokerEpoch>) {
    for dir in &log_dirs.dirs {
        dir.set_broker_epoch(epoch);
    }
}

/// Registers, and waits for a controller without a deadline. Adopts the cluster's id unless one is
/// `known`.
async fn submit_registration(
    quorum: &Quorum,
    registration: &mut Registration,
    found: &[FoundReplica],
    known: Option<&str>,
) -> Result<Arc<ClusterImage>, LifecycleError> {
    let mut duplicate_since: Option<Instant> = None;
    loop {
        let command = Command::RegisterBroker(registration.clone(), found.to_vec());
        match wait_for_controller(quorum, || quorum.submit(command.clone())).await? {
            Ok(image) => return Ok(image),
            Err(Refusal::InconsistentClusterId(found)) => {
                if let Some(wanted) = known {
                    let wanted = wanted.to_owned();
                    return Err(LifecycleError::Cluster { found, wanted });
                }
                registration.cluster_id = found;
            }
            Err(Refusal::DuplicateBroker(reason)) => {
                // The predecessor may have crashed without closing its connections.
                if duplicate_since.get_or_insert_with(Instant::now).elapsed() > DUPLICATE_TIMEOUT {
                    return Err(LifecycleError::Duplicate(reason));
                }
                tokio::time::sleep(RETRY).await;
            }
            Err(error) => return Err(LifecycleError::Register(error.to_string())),
        }
    }
}

/// This broker's registration.
pub struct Lifecycle {
    node: Arc<Node>,
    registration: Registration,
    /// Why this process cannot be the broker any more.
    lost: watch::Sender<Option<String>>,
}

impl Lifecycle {
    /// Registers, and waits for a controller without a deadline.
    pub async fn register(
        node: Arc<Node>,
        incarnation: Uuid,
        log_dirs: &LogDirs,
        listeners: &[Listener],
    ) -> Result<Self, LifecycleError> {
        let settings = &node.settings;
        let quorum = &node.quorum;
        let id = BrokerId(settings.node_id);
        let mut paths = settings.log_dirs.iter();
        let stored = paths.find_map(|p| LogDir::stored_cluster_id(p));
        let known = settings.cluster_id.clone().or(stored);
        let mut registration = Registration {
            id,
            incarnation,
            rack: settings.rack.clone(),
            listeners: listeners.to_vec(),
            log_dirs: log_dirs.dirs.iter().map(|d| d.directory_id).collect(),
            // Kafka's form: a random id in URL-safe base 64.
            cluster_id: known
                .clone()
                .unwrap_or_else(|| strandline_types::base64_id(Uuid::new_v4())),
            clean_start: log_dirs.dirs.iter().all(|d| d.clean),
            defers_flushes: Some(settings.file().number_of(keys::LOG_FLUSH_INTERVAL_MESSAGES) > 1),
        };
        let found = log_dirs.found_replicas();
        if are_outdated(quorum, id, log_dirs).await? {
            tracing::warn!(
                "the log directories are a copy from before this broker's last start; a replica leads only after it has caught up, unless it is the only one"
            );
            registration.log_dirs.push(OUTDATED_DIRECTORIES);
        } else {
            // A stop may leave the result of the registration unknown.
            set_epoch_of(log_dirs, None);
        }
        let image =
            submit_registration(quorum, &mut registration, &found, known.as_deref()).await?;
        let cluster_id = image.cluster_id.clone().unwrap_or_default();
        for dir in &log_dirs.dirs {
            dir.adopt_cluster_id(settings.node_id, &cluster_id)?;
        }
        node.set_broker_epoch(epoch_in(&image, id));
        set_epoch_of(log_dirs, Some(node.broker_epoch()));
        registration
            .log_dirs
            .retain(|id| *id != OUTDATED_DIRECTORIES);
        // `CordonReport` logs a failure, and retries.
        let _ = super::cordon::report_cordon(&node).await;
        registration.cluster_id = cluster_id;
        Ok(Self {
            node,
            registration,
            lost: watch::channel(None).0,
        })
    }

    /// Watches this broker's registration until `stop`. Registers again if the registration is
    /// missing or belongs to a process that is down. If another live process has the `node.id`,
    /// [`Self::lost`] returns.
    pub async fn keep_registered(
        self: Arc<Self>,
        partitions: Arc<PartitionManager>,
        stop: CancellationToken,
    ) {
        let mut images = self.node.quorum.subscribe();
        let mut before = RegistrationState::Fenced;
        loop {
            let now = {
                let image = images.borrow_and_update();
                let broker = image.brokers.get(&self.registration.id);
                if image.balancing().is_decommissioned(self.registration.id) {
                    RegistrationState::Decommissioned
                } else {
                    registration_state(broker, &self.registration, self.node.broker_epoch())
                }
            };
            match (before, now) {
                (RegistrationState::Unfenced, RegistrationState::Fenced) => tracing::warn!(
                    "this broker is fenced: the controller missed its heartbeats, and other brokers lead its partitions; it is \
                     unfenced when its heartbeats arrive again"
                ),
                (RegistrationState::Fenced, RegistrationState::Unfenced) => {
                    tracing::info!("this broker is unfenced: it may lead and follow partitions");
                }
                (
                    RegistrationState::Unfenced | RegistrationState::Fenced,
                    RegistrationState::Decommissioned,
                ) => {
                    tracing::info!("this broker is decommissioned, and can be stopped");
                }
                _ => {}
            }
            before = now;
            let again = async {
                if now == RegistrationState::Missing {
                    tracing::warn!("this broker's registration is gone; it registers again");
                    Some(self.register_again(&partitions).await)
                } else if images.changed().await.is_err() {
                    std::future::pending().await
                } else {
                    None
                }
            };
            match stop.run_until_cancelled(again).await {
                None => return,
                Some(Some(Err(error))) => {
                    self.lost.send_replace(Some(error.to_string()));
                    return;
                }
                Some(_) => {}
            }
        }
    }

    /// Returns the reason when this process cannot be the broker any more.
    pub async fn lost(&self) -> String {
        let mut lost = self.lost.subscribe();
        let reason = lost.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|reason| reason.clone());
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    async fn register_again(&self, partitions: &PartitionManager) -> Result<(), LifecycleError> {
        let online = partitions.all().into_iter().filter(|p| !p.is_offline());
        let found: Vec<FoundReplica> = online
            .map(|p| FoundReplica {
                partition: p.id(),
                has_records: true,
            })
            .collect();
        let mut registration = self.registration.clone();
        let known = registration.cluster_id.clone();
        let quorum = &self.node.quorum;
        set_epoch_of(&partitions.log_dirs, None);
        let image = submit_registration(quorum, &mut registration, &found, Some(&known)).await?;
        let epoch = epoch_in(&image, registration.id);
        self.node.set_broker_epoch(epoch);
        set_epoch_of(&partitions.log_dirs, Some(epoch));
        tracing::info!(epoch = epoch.0, "this broker has registered again");
        Ok(())
    }

    /// Waits until the controller lets this broker lead.
    pub async fn wait_until_unfenced(&self) {
        let mut images = self.node.quorum.subscribe();
        loop {
            self.node.quorum.announce();
            let unfenced = images.wait_for(|image| {
                let broker = image.brokers.get(&self.registration.id);
                broker.is_some_and(|b| b.epoch == self.node.broker_epoch() && !b.fenced)
            });
            if tokio::time::timeout(WARNING_INTERVAL, unfenced)
                .await
                .is_ok()
            {
                return;
            }
            tracing::warn!("waiting for the controller to unfence this broker");
        }
    }

    /// Moves the leaderships that other brokers can take. Returns when all live brokers have the
    /// change, or when no controller responds.
    #[doc(hidden)]
    pub async fn controlled_shutdown(&self) {
        let image = self.node.quorum.image();
        if image.balancing().is_decommissioned(self.registration.id) {
            return;
        }
        let command = Command::ShutDownBroker {
            id: self.registration.id,
            epoch: self.node.broker_epoch(),
        };
        // The command may have to wait for the commit before it.
        let limit =
            SHUTDOWN_TIMEOUT.saturating_add(self.node.quorum.commit_latency().saturating_mul(2));
        let submitted = tokio::time::timeout(limit, self.node.quorum.submit(command)).await;
        let index = match submitted {
            Ok(Ok(change)) => change.image.applied_index as i64,
            Ok(Err(error)) => {
                tracing::warn!(%error, "leaderships were not handed over");
                return;
            }
            Err(_) => {
                tracing::warn!("leaderships were not handed over: no controller responds");
                return;
            }
        };
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while Instant::now() < deadline {
            let Some(quorum) = self.node.quorum.describe().await else {
                return;
            };
            let image = self.node.quorum.image();
            let is_live = |node_id: i32| {
                let broker = image.brokers.get(&BrokerId(node_id));
                broker.is_some_and(|b| !b.fenced)
            };
            let members = quorum.voters.iter().chain(&quorum.observers);
            if members
                .filter(|m| is_live(m.node_id))
                .all(|m| m.log_end_offset > index)
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_registers_again_when_its_registration_is_gone_or_another_process_has_it() {
        let own = Registration {
            id: BrokerId(1),
            incarnation: Uuid::from_u128(1),
            rack: None,
            listeners: vec![],
            log_dirs: vec![],
            cluster_id: String::new(),
            clean_start: true,
            defers_flushes: None,
        };
        let broker = |incarnation, epoch, fenced| BrokerImage {
            id: BrokerId(1),
            incarnation: Uuid::from_u128(incarnation),
            epoch: BrokerEpoch(epoch),
            rack: None,
            listeners: vec![],
            log_dirs: vec![],
            fenced,
            in_controlled_shutdown: false,
        };
        for (image, expected) in [
            (Some(broker(1, 10, false)), RegistrationState::Unfenced),
            (Some(broker(1, 10, true)), RegistrationState::Fenced),
            (Some(broker(2, 11, false)), RegistrationState::Missing),
            (Some(broker(2, 11, true)), RegistrationState::Missing),
            // An older image, in which the predecessor is still registered.
            (Some(broker(2, 9, false)), RegistrationState::Fenced),
            (None, RegistrationState::Missing),
        ] {
            let found = registration_state(image.as_ref(), &own, BrokerEpoch(10));
            assert_eq!(found, expected, "{image:?}");
        }
    }
}
