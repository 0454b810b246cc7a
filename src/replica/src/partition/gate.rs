//! The gate that every append of a leader passes (`admission.rs`). A restore point closes it for an
//! instant, and reads the logs of all leaders meanwhile (ADR 67).

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures::future::join_all;
use strandline_coordinator::transaction::LostProducers;
use strandline_log::LogView;
use strandline_metadata::ClusterImage;
use strandline_metadata::link::LinkImage;
use strandline_metadata::recovery::{RecoveryState, RestoreState};
use strandline_types::LeaderEpoch;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard, oneshot};

use super::handle::Partition;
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
    pub async fn enter(&self) -> RwLockReadGuard<'_, ()> {
        self.lock.read().await
    }
}

pub(super) fn lost_producers(restore: Option<RestoreState>) -> LostProducers {
    LostProducers {
        first_own_id: restore.map_or(0, |restore| restore.first_producer_id),
    }
}

impl Partition {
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
