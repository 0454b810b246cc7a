//! The producers of a log: which batches a leader takes, and the transactions of the log.

use strandline_types::{MonotonicMs, Offset};
use strandline_wire::batch::{BatchHeader, BatchOrigin, ValidatedBatch};

use super::PartitionLog;
use crate::producer_state::{ProducerState, SequenceError};

impl PartitionLog {
    /// The sequence numbers and transactions of every producer.
    pub fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// Forgets producers that have been silent for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: MonotonicMs) {
        self.expire_producers_after(now, self.config.producer_id_expiration_ms);
    }

    pub fn expire_producers_after(&mut self, now: MonotonicMs, expiration_ms: i64) {
        self.producers.expire(now, expiration_ms);
        self.verifications.expire(now, expiration_ms);
    }

    /// Forgets the producers that [`PartitionLog::expire_producers`] has found idle for longer than
    /// clients retry.
    #[doc(hidden)]
    pub fn expire_idle_producers(&mut self, now: MonotonicMs) {
        self.producers.expire_idle(now);
    }

    /// Producers cannot get an acknowledgement now, so none of them counts as idle.
    #[doc(hidden)]
    pub fn postpone_early_expiry(&mut self, now: MonotonicMs) {
        self.producers.note_outage(now);
    }

    /// Forgets the producers that the leader has forgotten. `known` is sorted, and has the leader's
    /// producers at a time when its log reached `offset`.
    #[doc(hidden)]
    pub fn forget_unknown_producers(&mut self, known: &[i64], offset: Offset) {
        self.producers.forget_unknown(known, offset);
    }

    /// The base offset of the active segment. A start replays that segment and the one before it.
    #[doc(hidden)]
    pub fn active_base_offset(&self) -> Offset {
        self.active().base_offset
    }

    /// Up to where a `read_committed` consumer may read.
    pub fn last_stable_offset(&self) -> Offset {
        let unstable = self.producers.first_unstable_offset(self.high_watermark);
        // The first records of an open transaction may have been deleted.
        let unstable = unstable.map(|first| first.max(self.log_start_offset));
        unstable.map_or(self.high_watermark, |first| first.min(self.high_watermark))
    }

    /// Begins a transactional batch: returns the number of the verification that must pass before the batch is appended, or `None`
    /// where its transaction is open here, or the batch is in the log already. With `adds`, the coordinator adds the partition.
    pub fn begin_verification(
        &mut self,
        header: &BatchHeader,
        adds: bool,
    ) -> Result<Option<u64>, SequenceError> {
        let deleted = self.log_start_offset > 0;
        let verifications = &mut self.verifications;
        verifications.begin_batch(&self.producers, header, adds, deleted)
    }

    /// Whether a batch was verified in an earlier leader epoch. Its transaction may still be open, so its producer should retry.
    pub fn is_verification_outdated(&self, origin: BatchOrigin) -> bool {
        self.verifications.is_forgotten(origin)
    }

    /// Whether this log, as its leader's, takes a batch next.
    pub(super) fn check_producer(&self, batch: &ValidatedBatch) -> Result<(), SequenceError> {
        let deleted = self.log_start_offset > 0;
        let verifications = &self.verifications;
        verifications.check_batch(&self.producers, batch, deleted)
    }
}
