//! The restored cluster until `tier restore --finish`: it records its milestones in the bucket,
//! notices an undo, and spreads its partitions over the brokers that come.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use strandline_metadata::controller::{BalancingCommand, Command, RecoveryCommand, check_restored};
use strandline_metadata::{ClusterImage, CommandExtension, ControllerCommand};
use strandline_node::Node;
use strandline_node::tasks::{Scope, Task};
use strandline_quorum::SubmitError;
use strandline_tiering::restore::{Milestone, RestoreHistory};
use strandline_types::BrokerId;
use thiserror::Error;
use tokio::time::timeout;

use crate::backup::restore_point::requests::superseded_points;
use crate::{Recovery, RecoveryError, SupersededPoint, ensure};

/// Without a further broker for so long, the topics are placed on those that are up.
const BROKER_WAIT: Duration = Duration::from_secs(30);
const OWNER_CHECK: Duration = Duration::from_secs(5);

const MILESTONE_TIMEOUT: Duration = Duration::from_secs(10);
/// A failure is repeated for so long, because one request may have many partitions.
const FAILURE_LASTS: Duration = Duration::from_secs(1);
/// In a log directory: the store id for which the bucket has [`Milestone::Written`].
const WRITTEN_FILE: &str = ".restore-written";

/// The bucket does not say yet that the restored cluster has accepted records.
#[derive(Clone, Debug, Error)]
#[error("the restored cluster accepts no records yet: {0}")]
#[doc(hidden)]
pub struct FirstWriteError(Arc<RecoveryError>);

#[derive(Default)]
pub(crate) struct FirstWrite {
    is_recorded: AtomicBool,
    failure: tokio::sync::Mutex<Option<(Instant, FirstWriteError)>>,
}

impl Recovery {
    /// Must succeed before a broker accepts a producer's records. Needs the store once after a restore.
    #[doc(hidden)]
    pub async fn admit_produce(self: &Arc<Self>) -> Result<(), FirstWriteError> {
        let state = &self.first_write;
        if state.is_recorded.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut failure = state.failure.lock().await;
        if let Some((_, reason)) = failure
            .as_ref()
            .filter(|(at, _)| at.elapsed() < FAILURE_LASTS)
        {
            return Err(reason.clone());
        }
        let image = self.image();
        let is_needed = image.recovery().pauses_retention() && !image.recovery().is_read_only();
        if is_needed && !state.is_recorded.load(Ordering::Relaxed) {
            let recovery = self.clone();
            let recording = self
                .tier
                .spawn(async move { recovery.record_first_write().await });
            if let Err(error) = async { recording.await? }.await {
                let reason = FirstWriteError(Arc::new(error));
                *failure = Some((Instant::now(), reason.clone()));
                return Err(reason);
            }
        }
        state.is_recorded.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn record_first_write(&self) -> Result<(), RecoveryError> {
        let store_id = self.image().prefix_view(None).store_id.unwrap_or_default();
        let log_dirs = &self.partitions.log_dirs;
        let files: Vec<_> = log_dirs
            .usable()
            .map(|(index, dir)| (index, dir.path.join(WRITTEN_FILE)))
            .collect();
        for (index, file) in &files {
            let text = log_dirs
                .unless_hung(*index, tokio::fs::read_to_string(file))
                .await;
            if text.and_then(Result::ok) == Some(store_id.to_string()) {
                return Ok(());
            }
        }
        self.reach(Milestone::Written).await?;
        if let Some((index, file)) = files.iter().find(|(index, _)| !log_dirs.is_hung(*index)) {
            // Without the file, the next start asks the store again.
            let writing = tokio::fs::write(file, store_id.to_string());
            let _ = log_dirs.unless_hung(*index, writing).await;
        }
        Ok(())
    }

    async fn reach(&self, milestone: Milestone) -> Result<(), RecoveryError> {
        let store_id = self.image().prefix_view(None).store_id.unwrap_or_default();
        let store = &self.tier.store;
        ensure(
            store.keys.is_settled(),
            RecoveryError::Unavailable("the bucket prefix is not found yet".into()),
        )?;
        let reaching = timeout(
            MILESTONE_TIMEOUT,
            RestoreHistory::reach(store, store_id, milestone),
        );
        let is_reached = reaching
            .await
            .map_err(|_| RecoveryError::TimedOut("the object store"))??;
        let undone = "`strandline tier restore CONFIG --undo` has undone the restore, or was interrupted and must run again";
        ensure(is_reached, RecoveryError::Invalid(undone.into()))
    }

    /// Resumes retention. Returns the restore points that are deleted; `None` if it was not paused.
    pub async fn finish_restore(&self) -> Result<Option<Vec<SupersededPoint>>, RecoveryError> {
        let image = self.current_image().await?;
        if !image.recovery().pauses_retention() {
            return Ok(None);
        }
        // A rejected request must leave the restore undoable.
        check_restored(&image).map_err(SubmitError::Refused)?;
        self.reach(Milestone::Finished).await?;
        self.commit(RecoveryCommand::FinishRestore).await?;
        let deleted = superseded_points(&image);
        tracing::info!(
            deleted_restore_points = deleted.len(),
            "the restore is finished, and retention resumes"
        );
        Ok(Some(deleted))
    }
}

pub struct RestoreProgress {
    recovery: Arc<Recovery>,
    brokers: BTreeSet<BrokerId>,
    brokers_changed: Instant,
    /// The brokers for which a balance was started.
    served: BTreeSet<BrokerId>,
    owner_checked: Instant,
}

impl RestoreProgress {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            brokers: BTreeSet::new(),
            brokers_changed: Instant::now(),
            served: BTreeSet::new(),
            owner_checked: Instant::now(),
        }
    }

    async fn spread(&mut self, node: &Node, image: &ClusterImage) -> Result<(), RecoveryError> {
        let active = image.brokers.values().filter(|broker| broker.is_active());
        let active: BTreeSet<_> = active.map(|broker| broker.id).collect();
        if active != self.brokers {
            self.brokers = active;
            self.brokers_changed = Instant::now();
        }
        if let Some(unplaced) = image.unplaced_topics() {
            if self.brokers_changed.elapsed() > BROKER_WAIT
                && self.brokers.len() >= unplaced.fewest_brokers().into()
            {
                let command = ControllerCommand::Extension(CommandExtension::PlaceRestored);
                node.quorum.submit_command(command).await?;
            }
            return Ok(());
        }
        let balancing = image.balancing();
        if self.brokers.is_subset(&self.served)
            || balancing.is_balancing
            || check_restored(image).is_err()
        {
            return Ok(());
        }
        let mut empty = &self.brokers - &self.served;
        empty.retain(|id| !balancing.is_draining(*id) && !image.is_cordoned(*id));
        let mut replicas = 0_usize;
        for (_, partition) in image.partitions() {
            empty.retain(|id| !partition.replicas.contains(id));
            replicas = replicas.saturating_add(partition.replicas.len());
        }
        if !empty.is_empty() && replicas >= self.brokers.len() {
            node.quorum
                .submit(Command::Balancing(BalancingCommand::StartBalance))
                .await?;
            tracing::info!(brokers = ?empty, "started a balance for brokers that came after the restored topics were placed");
        }
        self.served.extend(&self.brokers);
        Ok(())
    }
}

impl Task for RestoreProgress {
    const NAME: &str = "restore-progress";
    const SCOPE: Scope = Scope::FirstBroker;
    type Error = RecoveryError;

    fn is_due(&mut self, node: &Node) -> bool {
        let image = node.quorum.image();
        image.recovery().pauses_retention() || image.unplaced_topics().is_some()
    }

    async fn run(&mut self, node: &Node) -> Result<(), RecoveryError> {
        self.spread(node, &node.quorum.image()).await?;
        if self.owner_checked.elapsed() > OWNER_CHECK && self.recovery.tier.store.is_owned() {
            self.owner_checked = Instant::now();
            self.recovery.verify_owner().await?;
        }
        Ok(())
    }
}
