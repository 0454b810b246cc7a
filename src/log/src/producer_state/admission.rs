//! The decision which batches a leader takes: sequence numbers, open transactions, verifications and markers together.

use strandline_wire::batch::{BatchHeader, BatchOrigin, EndTransactionMarker, ValidatedBatch};

use super::{Producer, ProducerState, SequenceError, Verifications};

impl Verifications {
    /// Begins a transactional batch: returns the number of the verification that must pass before the batch is appended, or `None`
    /// where its transaction is open here, or the batch is in the log already. With `adds`, the coordinator adds the partition.
    /// `deleted` is the one of [`ProducerState::check`].
    pub fn begin_batch(
        &mut self,
        producers: &ProducerState,
        header: &BatchHeader,
        adds: bool,
        deleted: bool,
    ) -> Result<Option<u64>, SequenceError> {
        match producers.check(header, deleted) {
            Err(error @ SequenceError::StaleEpoch { .. }) => Err(error),
            Err(SequenceError::Duplicate { .. }) => Ok(None),
            _ if producers.has_open_transaction(header.producer_id, header.producer_epoch) => {
                Ok(None)
            }
            _ => Ok(Some(self.begin(header, adds))),
        }
    }

    /// Whether a leader takes a batch next. Duplicates are found before anything else is asked, so that a producer which did not
    /// hear of its success may ask again after the end of its transaction. `deleted` is the one of [`ProducerState::check`].
    pub fn check_batch(
        &self,
        producers: &ProducerState,
        batch: &ValidatedBatch,
        deleted: bool,
    ) -> Result<(), SequenceError> {
        let header = &batch.header;
        if let BatchOrigin::Marker {
            transaction_version,
        } = batch.origin
        {
            let marker = EndTransactionMarker::decode(header, &batch.bytes);
            return marker.map_or(Ok(()), |marker| {
                producers.check_marker(header, &marker, transaction_version)
            });
        }
        let sequence = producers.check(header, deleted);
        let is_settled = matches!(
            sequence,
            Err(SequenceError::Duplicate { .. } | SequenceError::StaleEpoch { .. })
        );
        if is_settled || !header.has_producer_id() {
            return sequence;
        }
        let id = header.producer_id;
        let is_open = |known: &Producer| known.current_transaction_first_offset.is_some();
        if header.is_transactional() {
            if !producers.has_open_transaction(id, header.producer_epoch) {
                self.check(header, batch.origin, producers)?;
                // Before `transaction.version` 2, sequences continue across markers.
                if !self.adds(id) && producers.may_have_lost_sequence(header, deleted) {
                    return Ok(());
                }
            }
        } else if producers.producers.get(&id).is_some_and(is_open) {
            // In any epoch: a higher one would fence the marker of the open transaction.
            return Err(SequenceError::TransactionState {
                producer_id: id,
                reason: "a transaction is open, and the batch belongs to none",
            });
        }
        sequence
    }
}
