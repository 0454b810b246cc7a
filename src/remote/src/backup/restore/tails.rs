//! Downloads a partition's tail from a restore point, before its first leader serves.
//!
//! | last step before a crash | what follows |
//! |---|---|
//! | the remote records are committed as evicted | the next attempt commits them again |
//! | some runs appended | the next attempt continues at the log end offset |
//! | all flushed | the next attempt only commits |
//! | `TailsRestored` committed | an ordinary takeover; the followers copy the log |

use std::sync::{Arc, Weak};
use std::time::Duration;

use strandline_log::AppendError;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::PendingTail;
use strandline_node::Node;
use strandline_replica::partition::{OwnedPartition, Partition, PartitionError};
use strandline_replica::{RemoteState, RemoteStateError};
use strandline_tiering::restore_point::{
    PointKey, RestorePoint, Tail, read_point_object, read_run,
};
use strandline_types::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use tokio::sync::Semaphore;

use crate::hung_disk::unless_hung;
use crate::read::state::state_at;
use crate::upload::group_commit::GroupCommit;
use crate::upload::takeover::Takeovers;
use crate::{RemoteLogError, Tier};

/// Partitions that download at the same time, and requests of each.
const PARTITIONS: usize = 32;
const RUNS_AHEAD: usize = 3;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);
const FLUSH_POLL: Duration = Duration::from_millis(10);

/// The state that the downloads of one broker share.
pub struct TailRestorer {
    point: tokio::sync::Mutex<Weak<RestorePoint>>,
    downloads: Semaphore,
    flushed: GroupCommit<(TopicIdPartition, LeaderEpoch)>,
}

impl Default for TailRestorer {
    fn default() -> Self {
        Self {
            point: tokio::sync::Mutex::default(),
            downloads: Semaphore::new(PARTITIONS),
            flushed: GroupCommit::new(),
        }
    }
}

impl TailRestorer {
    pub(crate) async fn restore(
        &self,
        takeovers: &Takeovers,
        partition: &Partition,
        epoch: LeaderEpoch,
        pending: PendingTail,
    ) -> Result<(), RemoteLogError> {
        let tier = takeovers.tier.as_ref().ok_or(RemoteStateError::Disabled)?;
        let point = self.point(&takeovers.node, tier, pending.point).await?;
        let tail = point.tails.get(&TopicIdPartition {
            topic_id: pending.topic_id,
            ..partition.id()
        });
        let tail = tail.ok_or(RemoteLogError::NoTail(pending.point))?;
        let download = self.download(takeovers, tier, partition, epoch, tail, pending.end_offset);
        unless_hung(&takeovers.partitions, partition.log_dir(), download).await?;
        let epochs = tail.epochs.clone();
        let end_offset = change(partition, epoch, move |owned| {
            owned.end_restored(&pending, epochs, epoch)
        })
        .await?;
        let flushing = async {
            while partition.view().flushed_offset < end_offset {
                tokio::time::sleep(FLUSH_POLL).await;
            }
        };
        tokio::time::timeout(FLUSH_TIMEOUT, flushing)
            .await
            .map_err(|_| RemoteLogError::NotFlushed)?;
        change(partition, epoch, |owned| {
            owned.commit_restored();
            Ok(())
        })
        .await?;
        // Before the shared commit, so that no other directory waits for this one.
        takeovers.partitions.checkpoint(partition.log_dir()).await;
        self.commit_tail(takeovers, partition.id(), epoch).await
    }

    /// Appends the runs of the tail that the log lacks. Cancel safe: the next attempt begins with a
    /// call that waits for an append in flight.
    async fn download(
        &self,
        takeovers: &Takeovers,
        tier: &Arc<Tier>,
        partition: &Partition,
        epoch: LeaderEpoch,
        tail: &Tail,
        end_offset: Offset,
    ) -> Result<(), RemoteLogError> {
        let _slot = self.downloads.acquire().await;
        if partition.view().log_end_offset < tail.start_offset {
            Self::begin_log(takeovers, tier, partition, epoch, tail).await?;
        }
        let missing = partition.view().log_end_offset..end_offset;
        let mut runs = tail.runs.clone();
        runs.retain(|run| run.end_offset > missing.start && run.end_offset <= missing.end);
        for runs in runs.chunks(RUNS_AHEAD) {
            let bytes = runs.iter().map(|run| run.length).sum();
            let _reservation = tier.uploader.memory.reserve(bytes).await;
            let reads: Vec<_> = runs
                .iter()
                .map(|&run| {
                    let store = tier.store.clone();
                    tier.spawn(async move { read_run(&store, run).await })
                })
                .collect();
            for read in reads {
                let records = read.await??;
                change(partition, epoch, |owned| owned.append_restored(records)).await?;
            }
        }
        Ok(())
    }

    async fn point(
        &self,
        node: &Node,
        tier: &Tier,
        id: u64,
    ) -> Result<Arc<RestorePoint>, RemoteLogError> {
        let mut cached = self.point.lock().await;
        if let Some(point) = cached.upgrade().filter(|point| point.key.id == id) {
            return Ok(point);
        }
        let key = node.quorum.image().recovery().point(id).map(PointKey::of);
        let key = key.ok_or(RemoteLogError::NoTail(id))?;
        let store = tier.store.clone();
        let reading = tier.spawn(async move { read_point_object(&store, key).await });
        let point = Arc::new(reading.await??.1);
        *cached = Arc::downgrade(&point);
        Ok(point)
    }

    async fn begin_log(
        takeovers: &Takeovers,
        tier: &Arc<Tier>,
        partition: &Partition,
        epoch: LeaderEpoch,
        tail: &Tail,
    ) -> Result<(), RemoteLogError> {
        let start = tail.start_offset;
        let log_start = tail.log_start_offset;
        let epochs = tail.epochs.clone();
        takeovers.commit_remote_only(partition.id(), start).await?;
        let remote = takeovers
            .node
            .quorum
            .image()
            .remote_log(partition.id())
            .cloned();
        let (_, producers) = match remote
            .filter(|log| start > log_start && log.segment_for(start.saturating_sub(1)).is_some())
        {
            Some(log) => state_at(tier, &log, start).await?,
            None => RemoteState::default(),
        };
        change(partition, epoch, move |owned| {
            Ok(owned
                .change_log(|log| log.start_behind_cold_tier(start, log_start, epochs, producers))
                .map_err(AppendError::Log)?)
        })
        .await
    }

    /// A tail that another partition's command failed to commit is still pending, and comes here again.
    async fn commit_tail(
        &self,
        takeovers: &Takeovers,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> Result<(), RemoteLogError> {
        let (_turn, all) = self.flushed.add((partition, epoch)).await;
        if !all.is_empty() {
            let command = RecoveryCommand::TailsRestored(BrokerId(takeovers.node.id()), all);
            takeovers.node.quorum.submit(command.into()).await?;
        }
        Ok(())
    }
}

/// Changes the log, unless the takeover in this epoch is over.
async fn change<T: Send + 'static>(
    partition: &Partition,
    epoch: LeaderEpoch,
    change: impl FnOnce(&mut OwnedPartition) -> Result<T, PartitionError> + Send + 'static,
) -> Result<T, RemoteLogError> {
    let changed = partition.run(move |owned| {
        if owned.takeover_epoch() == Some(epoch) {
            change(owned)
        } else {
            Err(PartitionError::Gone)
        }
    });
    Ok(changed.await??)
}
