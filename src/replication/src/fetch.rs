//! The decisions of one fetch between a follower and its leader, in the order in which they are made.
//!
//! 1. The follower fetches from its [`FetchPosition`].
//! 2. The leader compares that position with its log: [`check_fetch`].
//! 3. If the position does not fit, the follower finds the [`Mismatch`].
//! 4. The follower truncates its log, or starts it again: [`plan_truncation`].
//!
//! `epoch_end` is always a log's last epoch up to the given one, with the offset at which it ends.

use strandline_types::{LeaderEpoch, Offset};

use crate::follower::{diverges, must_truncate_fully, truncation_offset};

/// The offsets of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogRange {
    pub log_start_offset: Offset,
    /// Earlier records are only in remote segments.
    pub local_log_start_offset: Offset,
    pub log_end_offset: Offset,
}

/// A follower's fetch offset, with the other fields of its partition in a fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
    pub last_epoch: Option<LeaderEpoch>,
    pub log_start: Offset,
}

impl FetchPosition {
    /// `None` while the log is not durable up to its end, because a fetch offset confirms all
    /// records below it.
    pub fn of(
        leader_epoch: LeaderEpoch,
        log: LogRange,
        durable_end: Offset,
        epoch_of: impl FnOnce(Offset) -> Option<LeaderEpoch>,
    ) -> Option<Self> {
        (durable_end >= log.log_end_offset).then(|| Self {
            leader_epoch,
            offset: log.log_end_offset,
            last_epoch: epoch_of(log.log_end_offset - 1),
            log_start: log.log_start_offset,
        })
    }
}

/// The place of a fetch offset in the log that serves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchTarget {
    Local,
    /// A follower gets `OFFSET_MOVED_TO_TIERED_STORAGE`.
    Remote,
    OutOfRange,
    /// The last epoch that both logs may have, and its end in the serving log (KIP-595).
    Diverging(LeaderEpoch, Offset),
}

pub fn check_fetch(
    log: LogRange,
    fetch_offset: Offset,
    last_epoch: Option<LeaderEpoch>,
    epoch_end: impl FnOnce(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
) -> FetchTarget {
    // Divergence is checked first, because a log that has diverged from this one may be longer.
    if let Some(last_epoch) = last_epoch
        && let Some((epoch, end)) = epoch_end(last_epoch)
        && diverges(last_epoch, fetch_offset, (epoch, end))
    {
        FetchTarget::Diverging(epoch, end)
    } else if fetch_offset < log.log_start_offset || fetch_offset > log.log_end_offset {
        FetchTarget::OutOfRange
    } else if fetch_offset < log.local_log_start_offset {
        FetchTarget::Remote
    } else {
        FetchTarget::Local
    }
}

/// The way in which a follower's log does not continue in its leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The logs diverge in this epoch, which ends at this offset in the leader's log.
    Diverging(LeaderEpoch, Offset),
    /// The leader was elected uncleanly on an empty disk, so no epoch shows the divergence. Kafka
    /// truncates to the leader's log end offset too.
    Ahead,
    /// The records that this log needs next are deleted, compacted away or remote.
    Behind,
}

impl Mismatch {
    /// `None` if the follower can append the response.
    pub fn of(
        target: FetchTarget,
        log_end_offset: Offset,
        leaders_log_start_offset: Offset,
    ) -> Option<Self> {
        match target {
            FetchTarget::Local => None,
            FetchTarget::Diverging(epoch, end) => Some(Self::Diverging(epoch, end)),
            FetchTarget::OutOfRange if log_end_offset >= leaders_log_start_offset => {
                Some(Self::Ahead)
            }
            FetchTarget::OutOfRange | FetchTarget::Remote => Some(Self::Behind),
        }
    }
}

/// The leader's word on where two logs diverge.
#[derive(Clone, Copy, Debug)]
pub enum TruncationPoint {
    /// As [`Mismatch::Diverging`].
    Diverging(LeaderEpoch, Offset),
    /// The leader's log end offset, after [`Mismatch::Ahead`].
    Offset(Offset),
}

/// A follower as it is about to truncate.
#[derive(Clone, Copy, Debug)]
pub struct TruncatingFollower {
    pub log: LogRange,
    pub is_in_sync: bool,
    /// An eligible leader replica (KIP-966).
    pub is_eligible: bool,
    /// The end of the records that may have replaced others in this log; 0 without compaction.
    pub compacted_end: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncation {
    To(Offset),
    /// The log starts again where the leader's local log does.
    Fully,
}

pub fn plan_truncation(
    follower: TruncatingFollower,
    point: TruncationPoint,
    leaders_log_start_offset: Offset,
    epoch_end: impl Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
) -> Truncation {
    let log = follower.log;
    let end = log.log_end_offset;
    let to = match point {
        TruncationPoint::Diverging(epoch, at) => truncation_offset((epoch, at), end, epoch_end),
        TruncationPoint::Offset(at) => at,
    };
    let keeps_nothing = must_truncate_fully(
        to,
        log.local_log_start_offset..end,
        log.log_start_offset,
        leaders_log_start_offset,
        follower.is_in_sync || follower.is_eligible,
    );
    // Only an unclean election truncates records that have replaced others. The new leader may
    // still have the replaced values, which this log lacks.
    let lacks_values = !follower.is_in_sync && to < end && to < follower.compacted_end;
    if keeps_nothing || lacks_values {
        Truncation::Fully
    } else {
        Truncation::To(to)
    }
}
