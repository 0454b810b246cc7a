//! Executes the decisions of a takeover (`tiering::machine::Takeover`) that wait for the quorum or the store. Until the last one
//! the broker does not lead the partition: clients and followers ask again. After a crash the next takeover decides anew.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use strandline_log::LogError;
use strandline_metadata::Eviction;
use strandline_metadata::controller::{Refusal, RemoteLogCut, TierAction, tier_command};
use strandline_metadata::recovery::PendingTail;
use strandline_net::Backoff;
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::SubmitError;
use strandline_replica::partition::{OwnedPartition, Partition, PartitionManager};
use strandline_replica::{RemoteState, RemoteStateError};
use strandline_tiering::bootstrap::eviction_below;
use strandline_tiering::machine::Takeover;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, LeaderEpoch, Offset, RemoteLogSegmentId, TopicIdPartition};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::group_commit::GroupCommit;
use crate::error::RemoteLogError;
use crate::eviction::commit_evictions;
use crate::read::state::state_at;
use crate::{Tier, ensure};

/// Between two attempts; doubled up to the second one.
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

/// The step of a takeover that fills the log of a restored partition. `backup` implements it.
pub(crate) trait RestoreTails: Send + Sync {
    fn restore_tail<'a>(
        &'a self,
        takeovers: &'a Takeovers,
        partition: &'a Partition,
        epoch: LeaderEpoch,
        pending: PendingTail,
    ) -> BoxFuture<'a, Result<(), RemoteLogError>>;
}

/// The state that the takeovers of one broker share.
pub(crate) struct Takeovers {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    /// `None` on a broker without tiered storage, which may still lead partitions that had it.
    pub tier: Option<Arc<Tier>>,
    pub evictions: GroupCommit<Eviction>,
}

impl Takeovers {
    /// A log that begins at `offset` lacks records which its local retention may keep. These count
    /// as evicted, so that a disabling of tiered storage does not drop them unasked.
    pub(crate) async fn commit_remote_only(
        &self,
        partition: TopicIdPartition,
        offset: Offset,
    ) -> Result<(), RemoteLogError> {
        let quorum = &self.node.quorum;
        let Some(request) = eviction_below(&quorum.image(), partition, offset) else {
            return Ok(());
        };
        let (_turn, all) = self.evictions.add(request).await;
        commit_evictions(&self.node, &all).await?;
        let state = quorum.image().eviction(partition);
        let is_committed = state.is_none_or(|state| state.covers(&request));
        ensure(is_committed, RemoteLogError::EvictionNotCommitted)
    }
}

/// Takes over the partitions for which the metadata name this broker the leader, until `stop`.
pub(crate) async fn run_takeovers(
    takeovers: Arc<Takeovers>,
    tails: Arc<dyn RestoreTails>,
    stop: CancellationToken,
) {
    let busy = Arc::new(Mutex::new(HashSet::new()));
    // When the set is dropped at the end, it aborts running work.
    let mut work = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = takeovers.partitions.takeover_began() => {}
        }
        while work.try_join_next().is_some() {}
        for partition in takeovers.partitions.new_takeovers() {
            let key = partition.key();
            if !busy.lock().insert(key) {
                continue;
            }
            let takeovers = takeovers.clone();
            let tails = tails.clone();
            let busy = busy.clone();
            work.spawn(async move {
                loop {
                    take_over(&takeovers, &*tails, &partition).await;
                    // Under the lock, so that either this task or a new one has the next takeover.
                    let mut busy = busy.lock();
                    if !partition.is_taking_over() || partition.is_offline() {
                        busy.remove(&key);
                        return;
                    }
                }
            });
        }
    }
}

/// Repairs until the broker leads the partition or need not.
async fn take_over(takeovers: &Takeovers, tails: &dyn RestoreTails, partition: &Arc<Partition>) {
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    while partition.is_taking_over() && !partition.is_offline() {
        let Err(error) = step(takeovers, tails, partition).await else {
            continue;
        };
        let quorum = &takeovers.node.quorum;
        if let RemoteLogError::Commit(SubmitError::Refused(Refusal::Fenced(_))) = &error {
            tracing::info!(partition = %partition.topic_partition, %error, "the metadata changed during a takeover");
        } else if matches!(
            error,
            RemoteLogError::Commit(SubmitError::Unavailable(_))
                | RemoteLogError::Stopping
                | RemoteLogError::Deleted
                | RemoteLogError::NotFlushed
                | RemoteLogError::Overtaken
                | RemoteLogError::Partition(_)
                | RemoteLogError::Task(_)
        ) {
            tracing::warn!(partition = %partition.topic_partition, %error, "a takeover was interrupted, and is repeated");
        } else if quorum.image().pending_tail(partition.id()).is_some() {
            tracing::error!(partition = %partition.topic_partition, %error, "the partition has no leader yet: its records were not restored from the restore point");
        } else {
            tracing::error!(partition = %partition.topic_partition, %error, "the partition has no leader yet: its local log and its remote segments do not match");
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// Compares once, and does the repair if one is needed.
async fn step(
    takeovers: &Takeovers,
    tails: &dyn RestoreTails,
    partition: &Arc<Partition>,
) -> Result<(), RemoteLogError> {
    let image = takeovers.node.quorum.image();
    let log = image.remote_state(partition.id()).cloned();
    let log = log.unwrap_or_default();
    let Some(named) = image.partition(partition.id()).map(|p| p.leader_epoch) else {
        return Err(RemoteLogError::Deleted);
    };
    if image.pending_tail(partition.id()).is_none() {
        takeovers.partitions.truncate_diverged(partition).await??;
    }
    let is_tiered = image.is_tiered(partition.id().topic_id);
    let compared = {
        let log = log.clone();
        let compared = partition.run(move |owned| {
            // An older image may lack segments, and the election that explains a difference.
            if owned.takeover_epoch() > Some(named) {
                return Ok(None);
            }
            owned.try_takeover(&log, is_tiered)
        });
        compared.await??
    };
    let Some((leader_epoch, decision)) = compared else {
        return Ok(());
    };
    let leader = (BrokerId(takeovers.node.id()), leader_epoch);
    let name = &partition.topic_partition;
    // `image` is the one that the decision was made on, so that a later tiering epoch refuses the command.
    let commit = async |action| match tier_command(&image, partition.id(), leader, action) {
        Some(command) => takeovers.node.quorum.submit(command).await.map(drop),
        None => Ok(()),
    };
    match decision {
        Takeover::Lead { .. } | Takeover::Resign { .. } => {}
        Takeover::RestoreTail(pending) => {
            tails
                .restore_tail(takeovers, partition, leader_epoch, pending)
                .await?;
        }
        Takeover::RepairEpochs(_) => return Err(RemoteLogError::EpochsDiffer),
        Takeover::AdvanceLogStart(offset) => {
            commit(TierAction::AdvanceLogStart(offset)).await?;
            change(partition, leader_epoch, move |owned| owned.begin_at(offset)).await?;
            tracing::warn!(partition = %name, log_start_offset = offset, "the log start is raised: neither the log nor the remote segments have the records below");
        }
        Takeover::Truncate { from, resumes_at } => {
            let truncation = RemoteLogCut {
                partition: partition.id(),
                broker_id: leader.0,
                leader_epoch,
                from,
                resumes_at,
                gap: RemoteLogSegmentId(Uuid::new_v4()),
                gap_leader_epochs: partition.view().epochs.range(from, resumes_at),
                event_timestamp_ms: now_ms(),
            };
            commit(TierAction::Truncate(truncation)).await?;
            tracing::warn!(partition = %name, from, resumes_at, "the remote segments diverge from the leader's log and are truncated at the divergence");
        }
        Takeover::Restart {
            offset,
            log_start_offset,
        } => {
            let (lineage, producers) = if offset > log_start_offset {
                let tier = takeovers.tier.as_ref().ok_or(RemoteStateError::Disabled)?;
                let (epochs, mut producers) = state_at(tier, &log, offset).await?;
                producers.note_foreign();
                (epochs, producers)
            } else {
                RemoteState::default()
            };
            takeovers.commit_remote_only(partition.id(), offset).await?;
            let ended = partition.view().log_end_offset;
            let restart = move |owned: &mut OwnedPartition| {
                owned.change_log(|log| {
                    log.start_behind_cold_tier(offset, log_start_offset, lineage, producers)
                })
            };
            change(partition, leader_epoch, restart).await?;
            takeovers.partitions.checkpoint(partition.log_dir()).await;
            tracing::warn!(partition = %name, ended, end_offset = offset, "the local log ended below the remote segments and continues after them");
        }
    }
    Ok(())
}

/// Changes the log, unless the takeover in this epoch is over.
async fn change(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    change: impl FnOnce(&mut OwnedPartition) -> Result<(), LogError> + Send + 'static,
) -> Result<(), RemoteLogError> {
    let changed = partition.run(move |owned| {
        if owned.takeover_epoch() == Some(leader_epoch) {
            change(owned)
        } else {
            Ok(())
        }
    });
    Ok(changed.await??)
}
