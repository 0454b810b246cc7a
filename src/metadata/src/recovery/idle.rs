//! Idle partitions (ADR 77). A leader appends nothing to a partition that is marked as idle, so a
//! restore point knows its end even while the partition is offline. Level 4.

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, EpochStart, LeaderEpoch, Offset, TopicIdPartition};

use crate::ClusterImage;

/// Identifies the records of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LogEnd {
    #[n(0)]
    offset: Offset,
    #[n(1)]
    last_epoch: Option<LeaderEpoch>,
}

impl LogEnd {
    pub fn new(offset: Offset, epochs: &[EpochStart]) -> Self {
        Self {
            offset,
            last_epoch: EpochStart::epoch_at(epochs, offset.saturating_sub(1)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Activity {
    #[n(0)]
    pub(crate) partition: TopicIdPartition,
    /// The newest restore point at the change. Only a later one can mark the partition, so a
    /// delayed mark cannot overtake an append.
    #[n(1)]
    point: u64,
    #[n(2)]
    idle_end: Option<LogEnd>,
}

/// A leader's promise to append nothing until the mark is removed.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct IdleMark {
    #[n(0)]
    partition: TopicIdPartition,
    #[n(1)]
    leader_epoch: LeaderEpoch,
    #[n(2)]
    end: LogEnd,
}

impl IdleMark {
    pub fn new(partition: TopicIdPartition, leader_epoch: LeaderEpoch, end: LogEnd) -> Self {
        Self {
            partition,
            leader_epoch,
            end,
        }
    }

    /// `None` if the mark is out of date.
    pub(crate) fn decide(
        &self,
        image: &ClusterImage,
        leader: BrokerId,
        point: u64,
    ) -> Option<Activity> {
        let state = image.partition(self.partition)?;
        let known = image.recovery.activity.get(&self.partition);
        let is_current = (state.leader, state.leader_epoch) == (Some(leader), self.leader_epoch)
            && image.recovery.is_started(point)
            && known.is_none_or(|known| known.point < point);
        is_current.then_some(Activity {
            partition: self.partition,
            point,
            idle_end: Some(self.end),
        })
    }
}

impl ClusterImage {
    /// The end of a partition that is marked as idle.
    pub fn idle_end(&self, partition: TopicIdPartition) -> Option<LogEnd> {
        self.recovery.activity.get(&partition)?.idle_end
    }

    /// The record that removes a mark, also one that is still on its way.
    pub(crate) fn activate(&self, partition: TopicIdPartition) -> Option<Activity> {
        self.partition(partition).map(|_| Activity {
            partition,
            point: self.recovery.state.last_id,
            idle_end: None,
        })
    }
}
