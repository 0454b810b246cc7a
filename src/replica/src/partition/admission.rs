//! The steps that every append of a leader passes on its way to the mailbox, markers and the records
//! of coordinators included. For a produce, they end the list in `api`'s `produce/admission.rs`.

use strandline_replication::machine::Rejection;
use strandline_wire::ErrorCode;
use strandline_wire::batch::ValidatedBatch;
use tokio::sync::{RwLockReadGuard, SemaphorePermit};

use super::effects::error_of;
use super::handle::{Partition, PartitionError};

/// The caller holds both until the mailbox has the append.
pub(super) struct Admission<'a> {
    pub mailbox_place: SemaphorePermit<'a>,
    pub gate: RwLockReadGuard<'a, ()>,
}

impl Partition {
    pub(super) async fn admit(
        &self,
        batches: &[ValidatedBatch],
    ) -> Result<Admission<'_>, PartitionError> {
        if self.is_offline() {
            return Err(error_of(Rejection::Offline));
        }
        // The gate is shared, so an append must not wait inside it for this replica.
        let mailbox_place = self.mailbox.reserve().await?;
        let gate = self.enter_gate(batches).await?;
        Ok(Admission {
            mailbox_place,
            gate,
        })
    }

    /// Each change that a restore point must see happens while the result is held.
    pub async fn enter_gate(
        &self,
        batches: &[ValidatedBatch],
    ) -> Result<RwLockReadGuard<'_, ()>, PartitionError> {
        self.reject_if_mirror()?;
        self.pass_gate(batches).await
    }

    /// The steps that also apply to a mirror's own appends.
    pub(super) async fn pass_gate(
        &self,
        batches: &[ValidatedBatch],
    ) -> Result<RwLockReadGuard<'_, ()>, PartitionError> {
        self.check_restore_fence(batches)?;
        loop {
            let entered = self.gate.enter().await;
            if self.idleness.admit() {
                return Ok(entered);
            }
            drop(entered);
            Box::pin(self.activate()).await?;
        }
    }

    /// A restore fences the old cluster, and that cluster's producers in the new one (ADR 67).
    fn check_restore_fence(&self, batches: &[ValidatedBatch]) -> Result<(), PartitionError> {
        let recovery = self.gate.recovery.load();
        if let Some(cluster) = &recovery.superseded_by {
            // Clients retry this error, so their records can still reach the restored cluster.
            return Err(PartitionError::Refused {
                code: ErrorCode::NotEnoughReplicas,
                message: format!(
                    "this cluster is fenced: cluster {cluster} has its bucket prefix; `strandline tier restore CONFIG --undo` reverses a mistaken restore"
                ),
            });
        }
        let lost = super::gate::lost_producers(recovery.restore);
        if batches.iter().any(|batch| lost.wrote(&batch.header)) {
            return Err(PartitionError::Refused {
                code: ErrorCode::InvalidProducerEpoch,
                message: "the producer is fenced: the cluster was restored".into(),
            });
        }
        Ok(())
    }
}
