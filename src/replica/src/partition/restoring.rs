//! Appends a restored tail to the log of a leader that does not serve yet.
//!
//! Crash consistency: every step only extends the log, so the next attempt continues at its end.

use bytes::Bytes;
use strandline_coordinator::{Producer, ProducerMarker};
use strandline_log::AppendError;
use strandline_metadata::recovery::PendingTail;
use strandline_node::runtime::clock::now_ms;
use strandline_types::{EpochStart, LeaderEpoch, Offset};
use strandline_wire::batch::{TransactionResult, split_batches};

use super::handle::PartitionError;
use super::owned::OwnedPartition;

impl OwnedPartition {
    /// Appends whole batches, without those that the log has already.
    pub fn append_restored(&mut self, mut records: Bytes) -> Result<(), PartitionError> {
        let end = self.log.log_end_offset();
        let Some((at, _)) = split_batches(&records)
            .map_while(Result::ok)
            .find(|(_, header)| header.end_offset() > end)
        else {
            return Ok(());
        };
        let records = records.split_off(at);
        self.write_due_checkpoint()?;
        self.take_space(records.len())?;
        self.log
            .append_fetched(&records, now_ms())
            .map_err(|error| self.report_fetched(error))
    }

    /// Ends the tail, and requests a flush. Returns the log end offset.
    pub fn end_restored(
        &mut self,
        pending: &PendingTail,
        mut epochs: Vec<EpochStart>,
        leader_epoch: LeaderEpoch,
    ) -> Result<Offset, PartitionError> {
        self.write_due_checkpoint()?;
        // A longer log has the markers of an earlier attempt, and their epoch.
        if self.log.log_end_offset() <= pending.end_offset {
            epochs.retain(|epoch| epoch.start_offset < pending.end_offset);
            self.change_log(|log| {
                log.skip_to(pending.end_offset)?;
                log.repair_epochs(epochs)?;
                // Release 0.1.3 could save a deleted topic's tail without some of its epochs.
                log.correct_epochs()?;
                log.epoch_checkpoint().store()
            })
            .map_err(AppendError::Log)?;
        }
        if let Some(committed) = &pending.committed_producers {
            self.end_transactions(committed, leader_epoch)?;
        }
        self.flush_until = self.log.log_end_offset();
        Ok(self.flush_until)
    }

    /// No coordinator knows the partitions of a clone.
    fn end_transactions(
        &mut self,
        committed: &[i64],
        leader_epoch: LeaderEpoch,
    ) -> Result<(), AppendError> {
        let open = self
            .log
            .producers()
            .active()
            .filter(|active| active.current_transaction_first_offset.is_some());
        let markers: Vec<_> = open
            .map(|active| {
                let is_committed = committed.contains(&active.producer_id);
                let marker = ProducerMarker {
                    producer: Producer {
                        id: active.producer_id,
                        epoch: active.producer_epoch,
                    },
                    result: if is_committed {
                        TransactionResult::Commit
                    } else {
                        TransactionResult::Abort
                    },
                    coordinator_epoch: active.coordinator_epoch,
                    transaction_version: 0,
                };
                marker.batch(now_ms())
            })
            .collect();
        self.log.start_leader_epoch(leader_epoch);
        self.log
            .append(&markers, leader_epoch, now_ms())
            .into_iter()
            .try_for_each(|result| result.map(drop))
    }

    /// The restore point has the records, so consumers need not wait for the followers.
    pub fn commit_restored(&mut self) {
        self.log.advance_high_watermark(self.log.flushed_offset());
    }
}
