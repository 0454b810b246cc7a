//! The gate that every append of a leader passes on its way to a mailbox, markers and the records
//! of coordinators included. A restore point closes it for an instant; a restore closes it
//! permanently, in the old cluster and for the old cluster's producers (ADR 67). A mirror admits
//! only its link.

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures::future::join_all;
use strandline_coordinator::transaction::LostProducers;
use strandline_log::LogView;
use strandline_metadata::ClusterImage;
use strandline_metadata::link::LinkImage;
use strandline_metadata::recovery::{RecoveryState, RestoreState};
use strandline_types::LeaderEpoch;
use strandline_wire::ErrorCode;
use strandline_wire::batch::ValidatedBatch;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard, oneshot};

use super::handle::{Partition, PartitionError};
use super::message::Message;
use super::owned::OwnedPartition;
use super::table::PartitionManager;

#[derive(Default)]
pub(super) struct AppendGate {
    /// An append holds a read lock until the mailbox has its message.
    lock: Arc<RwLock<()>>,
    pub recovery: ArcSwap<RecoveryState>,
    pub links: ArcSwap<LinkImage>,
}

/// Appends wait until this is dropped. Fetches, replication and flushes continue.
pub struct AppendPause {
    _locks: Vec<OwnedRwLockWriteGuard<()>>,
}

/// A leader's log during a pause. The view keeps files that compaction or retention remove.
#[derive(Clone)]
pub struct LeaderLog {
    pub partition: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    pub view: LogView,
    /// The producers with an open transaction.
    pub open_producers: Vec<i64>,
}

impl AppendGate {
    fn check(&self, batches: &[ValidatedBatch]) -> Result<(), PartitionError> {
        let recovery = self.recovery.load();
        if let Some(cluster) = &recovery.superseded_by {
            // Clients retry this error, so their records can still reach the restored cluster.
            return Err(PartitionError::Refused {
                code: ErrorCode::NotEnoughReplicas,
                message: format!(
                    "this cluster is fenced: cluster {cluster} has its bucket prefix; `strandline tier restore CONFIG --undo` reverses a mistaken restore"
                ),
            });
        }
        let lost = lost_producers(recovery.restore);
        if batches.iter().any(|batch| lost.wrote(&batch.header)) {
            return Err(PartitionError::Refused {
                code: ErrorCode::InvalidProducerEpoch,
                message: "the producer is fenced: the cluster was restored".into(),
            });
        }
        Ok(())
    }
}

fn lost_producers(restore: Option<RestoreState>) -> LostProducers {
    LostProducers {
        first_own_id: restore.map_or(0, |restore| restore.first_producer_id),
    }
}

impl Partition {
    /// Each change that a restore point must see happens while the result is held.
    pub async fn enter_gate(
        &self,
        batches: &[ValidatedBatch],
    ) -> Result<RwLockReadGuard<'_, ()>, PartitionError> {
        self.reject_if_mirror()?;
        self.pass_gate(batches).await
    }

    pub(super) async fn pass_gate(
        &self,
        batches: &[ValidatedBatch],
    ) -> Result<RwLockReadGuard<'_, ()>, PartitionError> {
        let gate = &self.gate;
        gate.check(batches)?;
        loop {
            let entered = gate.lock.read().await;
            if self.idleness.admit() {
                return Ok(entered);
            }
            drop(entered);
            Box::pin(self.activate()).await?;
        }
    }

    /// The restore from which the cluster came.
    pub fn restore(&self) -> Option<RestoreState> {
        self.gate.recovery.load().restore
    }

    pub fn lost_producers(&self) -> LostProducers {
        lost_producers(self.restore())
    }
}

impl OwnedPartition {
    pub(super) fn leader_log(&self) -> Option<LeaderLog> {
        let state = self.machine.leader()?;
        Some(LeaderLog {
            partition: self.handle.clone(),
            leader_epoch: state.leader_epoch(),
            view: self.log.view(),
            open_producers: self
                .log
                .producers()
                .open_transactions()
                .map(|(id, _)| id)
                .collect(),
        })
    }
}

impl PartitionManager {
    /// Cancel safe. The caller sets a deadline, because an append may hang on its disk.
    pub async fn pause_appends(&self) -> AppendPause {
        AppendPause {
            _locks: join_all(
                self.shards
                    .gates
                    .iter()
                    .map(|gate| gate.lock.clone().write_owned()),
            )
            .await,
        }
    }

    /// The logs that this broker leads, with every append that has passed the gate.
    pub async fn leader_logs(&self) -> Option<Vec<LeaderLog>> {
        let mut replies = Vec::new();
        for partition in self.shards.partitions()? {
            let is_settled = partition.is_on_hung_disk() || !self.updates.has(&partition);
            if is_settled && partition.role().leader != Some(self.node_id) {
                continue;
            }
            let (reply, log) = oneshot::channel();
            partition.mailbox.deliver(Message::LeaderLog(reply));
            replies.push(log);
            tokio::task::consume_budget().await;
        }
        let mut logs = Vec::new();
        for log in replies {
            // A replica that is closed meanwhile leads no more.
            logs.extend(log.await.ok().flatten());
        }
        self.shards.is_running().then_some(logs)
    }

    pub(super) fn update_gates(&self, image: &ClusterImage) {
        let state = Arc::new(image.recovery().state.clone());
        let links = Arc::new(image.links().clone());
        for gate in &self.shards.gates {
            gate.recovery.store(state.clone());
            gate.links.store(links.clone());
        }
    }
}
