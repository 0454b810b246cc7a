//! The decisions of one fetch between a follower and its leader, in the order in which they are made.
//!
//! 1. The follower fetches from its [`FetchPosition`].
//! 2. The leader compares that position with its log: [`check_fetch`].
//! 3. If the position does not fit, the follower finds the [`Mismatch`].
//! 4. The follower truncates its log, or starts it again: [`plan_truncation`], [`Restart`].
//!
//! An empty follower whose next records are uploaded sends a [`FetchPosition::probe`] first.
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

impl LogRange {
    /// Whether the log has no local record, and remote segments have its next ones (KIP-1023).
    pub fn may_skip(&self, remote_end_offset: impl FnOnce() -> Option<Offset>) -> bool {
        self.local_log_start_offset >= self.log_end_offset
            && remote_end_offset().is_some_and(|end| end > self.log_end_offset)
    }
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

    /// A position that is out of range on every leader. The response has no records, and tells the
    /// leader's log start offset as soon as the leader serves. The leader does not count the fetch.
    pub fn probe(self) -> Self {
        Self {
            offset: PROBE_OFFSET,
            last_epoch: None,
            ..self
        }
    }

    pub fn is_probe(&self) -> bool {
        self.offset == PROBE_OFFSET
    }
}

const PROBE_OFFSET: Offset = -1;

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

/// The reason why a follower looks for an offset at which its log starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// The log has no local record, and ends at this offset. The follower has sent a probe.
    Empty(Offset),
    /// Nothing of the log continues in the leader's.
    Mismatch,
    /// The leader has compacted away the marker of a transaction that is open in this log.
    MissingMarker,
}

impl Restart {
    /// Whether the log may start after the uploaded segments. Their producer snapshot may have the
    /// transaction whose marker is missing.
    pub fn may_skip(self) -> bool {
        self != Self::MissingMarker
    }

    /// Whether the log starts again at `offset`. An empty log never moves back, because its replica
    /// may be electable.
    pub fn moves_to(self, offset: Offset) -> bool {
        match self {
            Self::Empty(end_offset) => offset > end_offset,
            Self::Mismatch | Self::MissingMarker => true,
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
    /// The log starts again, as for [`Restart::Mismatch`].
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
