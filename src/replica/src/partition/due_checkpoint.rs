//! Keeps appends out of a truncated log until the checkpoints show the truncation.
//!
//! Crash consistency: the old entries describe records that are gone. If new records got their
//! offsets, a start after a crash would apply the entries to these:
//!
//! | old entry | effect on the new records |
//! |---|---|
//! | recovery point | They count as flushed. A torn tail is corruption, and their epochs are lost. |
//! | high watermark | They count as committed, although no other replica may have them. |
//! | first dirty offset | They count as clean, so a value can outlast its tombstone. |
//! | log start offset | They count as deleted. |
//!
//! Without new records, the log ends below the old entries, and the start lowers them.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use strandline_wire::ErrorCode;

use super::handle::{Partition, PartitionError};
use super::owned::OwnedPartition;
use super::table::PartitionManager;

/// After a failed write, appends fail at once for so long, because each attempt logs an error.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A change of a replica that the checkpoints may not show yet.
pub(super) struct DueCheckpoint {
    manager: Weak<PartitionManager>,
    failed_at: Option<Instant>,
}

impl PartitionManager {
    /// Runs a change, such as a truncation, that the checkpoints must show before the next append.
    /// If the call is cancelled or its write fails, that append writes them.
    pub(crate) async fn run_and_checkpoint<T: Send + 'static>(
        self: &Arc<Self>,
        partition: &Partition,
        change: impl FnOnce(&mut OwnedPartition) -> T + Send + 'static,
    ) -> Result<T, PartitionError> {
        let manager = Arc::downgrade(self);
        let changed = partition.run(move |owned| {
            owned.due_checkpoint = Some(DueCheckpoint {
                manager,
                failed_at: None,
            });
            (change(owned), owned.log.cuts())
        });
        let (result, truncations) = changed.await?;
        // A failed directory writes nothing, and counts no failure.
        if self.checkpoint(partition.log_dir()).await == 0 && !partition.is_on_failed_directory() {
            let written = partition.run_in_memory(move |owned| {
                owned
                    .due_checkpoint
                    .take_if(|_| owned.log.cuts() == truncations);
            });
            written.await?;
        }
        Ok(result)
    }
}

impl OwnedPartition {
    /// Precedes each append, which must fail with the retriable error. Blocks if a checkpoint is
    /// due.
    pub(super) fn write_due_checkpoint(&mut self) -> Result<(), PartitionError> {
        let Some(due) = &mut self.due_checkpoint else {
            return Ok(());
        };
        if due.failed_at.is_none_or(|at| at.elapsed() >= RETRY_BACKOFF) {
            let manager = due.manager.upgrade().ok_or(PartitionError::Gone)?;
            if manager.write_checkpoints_for(&self.handle) {
                self.due_checkpoint = None;
                return Ok(());
            }
            due.failed_at = Some(Instant::now());
        }
        Err(PartitionError::Refused {
            code: ErrorCode::KafkaStorageError,
            message: "the checkpoints of the log directory cannot be written, and do not show the last change of this log".into(),
        })
    }
}
