//! Decides whether a leader accepts a producer that its log does not know.
//!
//! A rejected batch gets `NOT_ENOUGH_REPLICAS`. Java and librdkafka retry that error with the same
//! sequence, and do not look for another leader.

use std::collections::BTreeSet;

use strandline_types::is_internal_topic;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, ValidatedBatch};

use super::append_group::AppendGroup;
use super::handle::PartitionError;
use super::owned::OwnedPartition;
use super::producer_pool::Claim;
use super::rejected_batches::{ConnectionId, NO_CONNECTION};

pub(super) const GAP: &str = "the batch before it is still to come";

impl OwnedPartition {
    /// Removes the batches of rejected producers. Returns their positions and errors, in order.
    pub(super) fn admit_producers(
        &mut self,
        AppendGroup { batches, requests }: &mut AppendGroup,
    ) -> Vec<(usize, PartitionError)> {
        let mut rejected = Vec::new();
        let mut admitted = BTreeSet::new();
        let mut seen = 0;
        let mut connections = requests
            .iter()
            .flat_map(|request| std::iter::repeat_n(request.connection, request.count));
        batches.retain(|ValidatedBatch { header, .. }| {
            seen += 1;
            let connection = connections.next().unwrap_or(NO_CONNECTION);
            // A coordinator's writes are never rejected, because they serve other clients too.
            if !header.has_producer_id()
                || self.log.producers().knows(header.producer_id)
                || admitted.contains(&header.producer_id)
                || header.is_control()
                || is_internal_topic(&self.handle.topic_partition.topic)
            {
                return true;
            }
            let Err(error) = self.admit_producer(header, connection) else {
                admitted.insert(header.producer_id);
                return true;
            };
            rejected.push((seen - 1, error));
            false
        });
        rejected
    }

    fn admit_producer(
        &mut self,
        header: &BatchHeader,
        connection: ConnectionId,
    ) -> Result<(), PartitionError> {
        let rejected_batches = self.handle.rejected_batches();
        // A log that has forgotten producers accepts any sequence, and would not notice the gap.
        if let Some(code) = rejected_batches.of_earlier_batch(header) {
            let message = GAP.into();
            return Err(PartitionError::Refused { code, message });
        }
        // With `transaction.version` 2, each transaction begins an epoch at sequence 0.
        let has_written =
            header.base_sequence > 0 || header.is_transactional() && header.producer_epoch > 0;
        let claim = if has_written {
            Claim::Returning
        } else {
            Claim::New
        };
        // Such a log may have forgotten nobody, and the previous leader may have rejected a batch.
        let is_complete = self.log.producers().is_inherited() && self.log.log_start_offset() == 0;
        let may_be_ahead =
            rejected_batches.may_have_dropped_earlier_batch(header, connection, self.led_since)
                || is_complete
                    && rejected_batches
                        .explain(header, 0, self.led_since)
                        .is_some();
        let message = if may_be_ahead {
            GAP
        } else if self.producer_account.admit(claim) {
            return Ok(());
        } else {
            "the topic has too many producer ids: reuse producers, or raise strandline.producer.memory.bytes"
        };
        let code = ErrorCode::NotEnoughReplicas;
        rejected_batches.note_unknown(header, code, connection);
        let message = message.into();
        Err(PartitionError::Refused { code, message })
    }
}
