//! Fences the transactional producers of a cluster that was lost and restored.
//!
//! Such a producer may have gone on after the restore point, so its next commit could end a
//! transaction that lacks records. A higher epoch cannot fence it, because it may have that epoch
//! already. The restored cluster gives out a new range of producer ids, and refuses all lower ones.

use strandline_types::{Mutant, is_mutant};
use strandline_wire::ErrorCode;
use strandline_wire::batch::BatchHeader;

use super::TransactionCoordinator;

/// The producer ids below the first one of the restored cluster. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostProducers {
    pub first_own_id: i64,
}

impl LostProducers {
    pub fn contains(self, producer_id: i64) -> bool {
        (0..self.first_own_id).contains(&producer_id) && !is_mutant(Mutant::AcceptLostProducers)
    }

    /// Whether a leader must refuse a batch. No coordinator verifies one that extends an open transaction.
    pub fn wrote(self, batch: &BatchHeader) -> bool {
        batch.is_transactional() && !batch.is_control() && self.contains(batch.producer_id)
    }
}

impl TransactionCoordinator {
    /// Call this before the load. Their decided transactions complete, and their open ones abort at once.
    pub fn fencing(self, lost: LostProducers) -> Self {
        Self { lost, ..self }
    }

    pub(super) fn check_not_lost(&self, producer_id: i64) -> Result<(), ErrorCode> {
        if self.lost.contains(producer_id) {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(())
        }
    }
}
