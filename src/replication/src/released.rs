//! Names and wrappers that only remain because a release has exported them (ADR 72).

use strandline_types::MonotonicMs;

pub use crate::directories::OfflineReason as Doubt;
pub use crate::follower::must_truncate_fully as must_begin_again;
pub use crate::leader::AlterPartitionRequest as IsrWish;
use crate::leader::LeaderState;

impl LeaderState {
    /// The AlterPartition request to send, if the ISR should change and no request is in flight.
    pub fn wish(&mut self, now: MonotonicMs, max_lag_ms: i64) -> Option<IsrWish> {
        self.next_alter_partition(now, max_lag_ms)
    }

    /// The controller has rejected the AlterPartition request of this partition epoch.
    pub fn wish_refused(&mut self, partition_epoch: i32) {
        self.alter_partition_rejected(partition_epoch);
    }

    /// The response to the AlterPartition request of this partition epoch is lost.
    pub fn wish_unanswered(&mut self, partition_epoch: i32) {
        self.alter_partition_lost(partition_epoch);
    }
}
