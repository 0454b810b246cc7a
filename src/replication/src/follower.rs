//! The offsets from which a follower fetches, and at which its log diverges from its leader's.

use strandline_types::{LeaderEpoch, Offset, is_named_mutant};

/// The offset below which a replica's records count towards the high watermark. A follower fetches
/// only when this is its log end offset.
#[doc(hidden)]
pub fn durable_end(flush_messages: i64, flushed_offset: Offset, log_end_offset: Offset) -> Offset {
    if flush_messages <= 1 && !is_named_mutant("trust-unflushed-records") {
        flushed_offset
    } else {
        log_end_offset
    }
}

/// Whether a fetcher's log diverges. `leaders_end` is the leader's last epoch up to
/// `last_fetched_epoch`, with its end offset.
pub(crate) fn diverges(
    last_fetched_epoch: LeaderEpoch,
    fetch_offset: Offset,
    leaders_end: (LeaderEpoch, Offset),
) -> bool {
    (leaders_end.0 < last_fetched_epoch || leaders_end.1 < fetch_offset)
        && !is_named_mutant("never-truncate")
}

/// Where to truncate, given that epoch `diverging.0` ends at `diverging.1` in the leader's log.
///
/// `own_end` is this log's end for an epoch: the largest epoch at or below the one asked for, and
/// where it ends. If this epoch is not the leader's, the log is truncated at the end of the records
/// that both may have, and the next fetch asks again from there.
pub fn truncation_offset(
    diverging: (LeaderEpoch, Offset),
    log_end_offset: Offset,
    own_end: impl Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
) -> Offset {
    let (epoch, leader_end) = diverging;
    match own_end(epoch) {
        Some((own_epoch, end)) if own_epoch == epoch => end.min(leader_end).min(log_end_offset),
        Some((_, end)) => end.min(log_end_offset),
        None => leader_end.min(log_end_offset),
    }
}

/// Whether a follower that truncates at `to` must truncate its whole log, and start at the leader's
/// log start offset. This is the case if no record would stay, and the leader has earlier ones,
/// which after an unclean election may be of another history.
///
/// A replica that can be elected cleanly has the leader's history. A full truncation would take its
/// log end offset below the high watermark, and as the leader it would assign committed offsets a
/// second time.
pub fn must_truncate_fully(
    to: Offset,
    local: std::ops::Range<Offset>,
    log_start_offset: Offset,
    leaders_log_start_offset: Offset,
    is_electable: bool,
) -> bool {
    let keeps_nothing = to < local.end && to <= local.start;
    keeps_nothing && !is_electable && log_start_offset.min(to) > leaders_log_start_offset
}
