//! A replica that starts with fewer records than its checkpoint calls committed: its directory or its last segment was
//! removed while the broker was down.
//!
//! The controller still counts such a replica as eligible. As a leader it would make the other replicas truncate their whole
//! logs. So the replica follows as usual, but resigns from a clean election until it has the records again. The checkpoint
//! keeps the old high watermark meanwhile, so the next start finds the loss again. A missing directory is the exception for a
//! moment: its name leaves the checkpoints before the new directory is made, and returns with the next checkpoint.

use std::sync::atomic::{AtomicI64, Ordering};

use strandline_types::Offset;

/// The committed end that one replica has lost; 0 if it has lost nothing.
#[derive(Debug, Default)]
pub(super) struct LostRecords(AtomicI64);

impl LostRecords {
    /// Compares a log that was just opened with its checkpointed high watermark. Returns whether records are missing.
    pub fn detect(&self, checkpointed: Offset, log_end_offset: Offset) -> bool {
        let is_short = log_end_offset < checkpointed;
        if is_short {
            self.0.store(checkpointed, Ordering::Release);
        }
        is_short
    }

    /// The offset that the log must reach before the replica leads.
    pub fn committed_end(&self) -> Offset {
        self.0.load(Ordering::Acquire)
    }

    /// The replica is in sync with a leader, or leads.
    pub fn forget(&self) {
        self.0.store(0, Ordering::Release);
    }
}
