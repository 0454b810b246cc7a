//! Truncates a log that has diverged from its leader's, by leader epoch.

use strandline_replication::{must_truncate_fully, truncation_offset};
use strandline_types::{BrokerId, LeaderEpoch, Offset};

use super::error::FollowError;
use super::response::RequestedPartition;
use super::resync::Resynchroniser;
use crate::partition::{CleaningScope, Partition};

/// The offset at which a log is truncated.
#[derive(Clone, Copy)]
pub(super) enum TruncationPoint {
    /// At the end of the last common epoch: the leader reports the epoch in which the logs diverge,
    /// and where it ends in its log.
    Diverging(LeaderEpoch, Offset),
    /// At the leader's end, where no epoch shows the divergence.
    Offset(Offset),
}

pub(super) enum Truncated {
    Done,
    /// Truncation would remove all local records, and the leader has earlier ones: the log must
    /// begin where the leader's does. Also where the log may lack records that the truncated ones
    /// have replaced.
    MustRestart,
}

/// The end of the records that may have replaced others in this log. Only an unclean election
/// truncates such records, and the new leader may still have the values that they replaced.
fn compacted_with(partition: &Partition) -> Offset {
    if !partition.is_or_was_compacted() {
        return 0;
    }
    let cleaned = partition
        .cleaned
        .get(CleaningScope::BehindCopies)
        .unwrap_or(0);
    partition.view().high_watermark.max(cleaned)
}

impl Resynchroniser {
    pub(super) async fn truncate(
        &self,
        requested: &RequestedPartition,
        point: TruncationPoint,
        leaders_log_start: Offset,
    ) -> Result<Truncated, FollowError> {
        let node = self.parts.node.clone();
        let epoch = requested.leader_epoch;
        let truncated =
            self.parts
                .partitions
                .run_and_checkpoint(&requested.partition, move |owned| {
                    if owned.handle.leader_epoch() != epoch || owned.handle.is_leader() {
                        return Ok(Truncated::Done);
                    }
                    let own = BrokerId(node.id());
                    let image = node.quorum.image();
                    let state = image.partition(owned.handle.id());
                    let is_in_sync = state.is_some_and(|state| state.isr.contains(&own));
                    let is_electable = is_in_sync
                        || state.is_some_and(|state| state.eligible_leader_replicas.contains(&own));
                    let end = owned.log().log_end_offset();
                    let epochs = owned.log().epochs();
                    let to = match point {
                        TruncationPoint::Diverging(epoch, at) => {
                            truncation_offset((epoch, at), end, |e| epochs.end_offset_for(e, end))
                        }
                        TruncationPoint::Offset(at) => at,
                    };
                    let local = owned.log().local_log_start_offset()..end;
                    let log_start = owned.log().log_start_offset();
                    if must_truncate_fully(to, local, log_start, leaders_log_start, is_electable)
                        || !is_in_sync && to < end && to < compacted_with(&owned.handle)
                    {
                        return Ok(Truncated::MustRestart);
                    }
                    if owned.change_log(|log| log.truncate(to))? {
                        note_truncation(&owned.handle, end, to);
                    }
                    Ok(Truncated::Done)
                });
        truncated.await?
    }
}

fn note_truncation(partition: &Partition, from: Offset, to: Offset) {
    tracing::info!(partition = %partition.topic_partition, from, to, "the log was truncated to the leader's");
}
