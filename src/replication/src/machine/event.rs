//! The inputs and outputs of a [`super::ReplicaMachine`]. `W` is the caller's handle of a waiting
//! request.

use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, Offset};

use crate::{AlterPartitionRequest, Leadership, durable_end};

/// The log and its configuration at the time of an event.
#[derive(Clone, Copy, Debug)]
pub struct LogState {
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub flushed_offset: Offset,
    pub high_watermark: Offset,
    pub truncations: u64,
    pub is_offline: bool,
    pub min_insync_replicas: usize,
    /// The metadata has replicas outside the ISR that may win a clean election (KIP-966).
    pub has_eligible_replicas: bool,
    pub flush_messages: i64,
    pub flush_ms: i64,
    /// The records below this offset are flushed, whatever the configuration.
    pub flush_until: Offset,
}

impl LogState {
    /// The replicas that must be in sync for a commit. An eligible replica must have every
    /// committed record, even if the controller assumes a higher minimum than this broker has.
    pub(super) fn required_replicas(&self) -> usize {
        if self.has_eligible_replicas {
            usize::MAX
        } else {
            self.min_insync_replicas
        }
    }

    pub fn durable_end(&self) -> Offset {
        durable_end(self.flush_messages, self.flushed_offset, self.end_offset)
    }
}

/// A producer's `acks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAcks {
    None,
    Leader,
    All,
}

/// A request to make the log durable up to `end_offset`. A flush that also covers later appends
/// raises that offset in its report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    pub end_offset: Offset,
    pub(super) truncations: u64,
    pub(super) number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushResult {
    Durable,
    /// Nothing is lost, and the flush can be repeated.
    Postponed,
    Failed,
}

#[derive(Clone, Copy, Debug)]
pub struct FollowerFetch {
    pub follower: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub leader_epoch: LeaderEpoch,
    pub fetch_offset: Offset,
    pub log_start_offset: Offset,
}

/// The last fetch of a follower whose fetch session has left its fetch offset unchanged.
#[derive(Clone, Copy, Debug)]
pub struct FollowerPoll {
    pub follower: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub at: MonotonicMs,
}

#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// `replica.lag.time.max.ms`
    pub max_lag_ms: i64,
    /// `Some` while the controller is silent. A leader is then isolated if an in-sync follower has
    /// not fetched for this long.
    pub max_silence_ms: Option<i64>,
}

/// The offsets in a leader's fetch response.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderOffsets {
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    NotLeader,
    NotEnoughReplicas,
    NotEnoughReplicasAfterAppend,
    Offline,
    /// The replica is removed, or the broker stops.
    Closed,
}

#[derive(Debug)]
pub enum Event<W> {
    /// The metadata name this replica the leader. In a new epoch, the log has begun that epoch.
    Lead(Leadership),
    /// Another replica leads, or none, or this one is not ready to.
    Follow(LeaderEpoch),
    /// Whether the leader has lost contact with the controller and its followers, so that another
    /// replica may lead without its knowledge.
    Isolated(bool),
    /// The leader has appended a producer's batches, or found their first copies.
    Appended {
        end_offset: Offset,
        acks: RequiredAcks,
        waiter: W,
    },
    /// The leader has raised its log start offset.
    Deleted {
        offset: Offset,
        waiter: W,
    },
    FollowerFetched(FollowerFetch),
    /// All followers that wait for records. Precedes a timer, and the first event after one.
    FollowersPolled(Vec<FollowerPoll>),
    /// Due at the machine's deadline, after a change of the timeouts, and soon after any other event.
    Timer(Timeouts),
    /// The part of a timer that changes the ISR.
    CheckIsr {
        max_lag_ms: i64,
    },
    /// Both name the request's partition epoch.
    AlterPartitionRejected(i32),
    AlterPartitionLost(i32),
    /// The follower has a fetch response of its leader epoch.
    LeaderResponded(LeaderOffsets),
    /// The follower has appended the records of that response.
    Replicated(W),
    Flushed(Flush, FlushResult),
    /// The log is in another directory, so the flush in flight means nothing.
    Moved,
    /// Ends a group of events, and any other change of the log or its configuration.
    Changed,
    RejectWaiters(Rejection),
}

/// The caller executes effects in order.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect<W> {
    /// Ends with [`Event::Flushed`].
    Flush(Flush),
    MarkFlushed(Offset),
    AdvanceHighWatermark(Offset),
    /// As far as the high watermark allows.
    AdvanceLogStart(Offset),
    /// Only a planted defect asks for this.
    Truncate(Offset),
    GoOffline,
    /// Shows the log to readers, and then the leadership.
    Publish,
    /// A success has the offset that the request has waited for, or a later one.
    Complete(W, Result<Offset, Rejection>),
    AlterPartition(AlterPartitionRequest),
}
