//! The records that the repair of a mirror has voided, while a replica still has them (ADR 82).
//!
//! The repair commits an offset and a new leader epoch, and ends the remote segments. A log is
//! *diverged* if it has records from that offset on, and its last record is of an earlier epoch. An
//! elected replica truncates such a log before it leads. A follower truncates by leader epoch, as
//! after any election.
//!
//! | last step before a crash | what follows |
//! |---|---|
//! | the repair is committed | the log is still diverged, whichever replica is elected |
//! | the checkpointed high watermark is lowered | the same |
//! | some segments are removed | the same, because the newest are removed first |
//! | the log is truncated | the start finds no lost records, and lowers the other checkpoints |
//! | records are appended | their epoch shows that the log is no longer diverged |

use std::sync::Arc;

use strandline_log::{LogError, LogView, PartitionLog};
use strandline_metadata::link::LinkImage;
use strandline_types::{EpochStart, LeaderEpoch, Offset, TopicIdPartition};

use super::handle::{Partition, PartitionError};
use super::owned::OwnedPartition;
use super::table::PartitionManager;

impl Partition {
    /// The offset from which the log's leader epochs show its records to be void.
    #[doc(hidden)]
    pub fn diverged_offset(&self) -> Option<Offset> {
        self.diverged_offset_in(&self.view())
    }

    fn diverged_offset_in(&self, view: &LogView) -> Option<Offset> {
        let last = EpochStart::epoch_at(view.epochs.entries(), view.log_end_offset - 1)?;
        let truncation = self.gate.links.load().truncation_after(self.id(), last)?;
        Some(truncation.start_offset).filter(|offset| *offset < view.log_end_offset)
    }

    /// Kafka's `endOffsetFor` for a consumer, which goes back if its offset is higher. A repair may
    /// have deleted records that the copy brings back, and the consumer must not read them again.
    #[doc(hidden)]
    pub fn consumed_end_for(
        &self,
        view: &LogView,
        epoch: LeaderEpoch,
    ) -> Option<(LeaderEpoch, Offset)> {
        let end = view.epochs.end_offset_for(epoch, view.log_end_offset)?;
        let links = self.gate.links.load();
        let epochs = view.epochs.entries();
        let divergence = links.divergence_after(self.id(), epoch, epochs, view.log_end_offset);
        let higher = divergence.filter(|offset| *offset > end.1);
        Some(higher.map_or(end, |offset| (epoch, offset)))
    }

    /// Void records no longer count as committed, so their truncation is no loss.
    pub(super) fn without_void_records(&self, view: &LogView, committed_end: Offset) -> Offset {
        committed_end.min(self.diverged_offset_in(view).unwrap_or(Offset::MAX))
    }
}

/// The offset from which a repair up to `leader_epoch` has voided the records of a log.
pub(super) fn void_offset(
    log: &PartitionLog,
    links: &LinkImage,
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
) -> Result<Option<Offset>, LogError> {
    let end_offset = log.log_end_offset();
    let last = EpochStart::epoch_at(log.epochs().entries(), end_offset - 1);
    let next = links.truncation_after(id, last.unwrap_or(LeaderEpoch(-1)));
    let is_due = |next: &EpochStart| next.epoch <= leader_epoch && next.start_offset < end_offset;
    let Some(truncation) = next.filter(is_due) else {
        return Ok(None);
    };
    // A lineage may be an estimate, so a batch must confirm it if the log has one.
    let batch = log.first_batch_from(truncation.start_offset)?;
    let epoch = batch.map(|batch| batch.epoch).or(last);
    let is_void = epoch.is_some_and(|epoch| epoch < truncation.epoch);
    Ok(is_void.then_some(truncation.start_offset))
}

impl OwnedPartition {
    /// The offset at which the log must be truncated before this replica leads in `leader_epoch`.
    pub(super) fn due_truncation(
        &mut self,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<Offset>, LogError> {
        let links = self.handle.gate.links.load_full();
        void_offset(&self.log, &links, self.handle.id(), leader_epoch)
            .inspect_err(|error| self.report(error))
    }

    fn truncate_diverged(&mut self) -> Result<(), LogError> {
        let Some(leader_epoch) = self.takeover_epoch() else {
            return Ok(());
        };
        if let Some(to) = self.due_truncation(leader_epoch)? {
            let from = self.log.log_end_offset();
            self.change_log(|log| log.truncate(to))?;
            tracing::info!(partition = %self.handle.topic_partition, from, to, "the log was truncated for the repair of its mirror");
        }
        Ok(())
    }
}

impl PartitionManager {
    /// Precedes a truncation. Otherwise, a start after a crash could take the void records for lost
    /// ones, and the replica would resign.
    pub(crate) async fn uncommit_void_records(self: &Arc<Self>, partition: &Partition) {
        if let Some(offset) = partition.diverged_offset() {
            partition.lost_records.forget_from(offset);
            self.checkpoint(partition.log_dir()).await;
        }
    }

    /// Truncates the log of a replica that is taking over, if it is diverged.
    #[doc(hidden)]
    pub async fn truncate_diverged(
        self: &Arc<Self>,
        partition: &Partition,
    ) -> Result<Result<(), LogError>, PartitionError> {
        if !partition.gate.links.load().was_truncated(partition.id()) {
            return Ok(Ok(()));
        }
        self.uncommit_void_records(partition).await;
        self.run_and_checkpoint(partition, OwnedPartition::truncate_diverged)
            .await
    }
}
