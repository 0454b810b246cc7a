//! The decisions between a replica's election and its first request as the leader. The caller
//! executes one decision after the other, until it gets [`Takeover::Lead`] or [`Takeover::Resign`].

use strandline_metadata::RemoteLogImage;
use strandline_metadata::recovery::PendingTail;
use strandline_types::{EpochStart, Offset};

use crate::lineage::LocalLog;
use crate::reconciliation::{Election, Reconciliation, reconcile};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// Raise the log start to this offset, and lead.
    Lead { log_start_offset: Offset },
    /// The records are the same; the log takes these leader epochs.
    RepairEpochs(Vec<EpochStart>),
    /// Neither this log nor the remote log has the records below. Commit the offset, then raise the log start.
    AdvanceLogStart(Offset),
    /// The log ends too early and begins again, empty, at `offset`. Above the log start, leader epochs and producers come from
    /// the remote segment that ends there.
    Restart {
        offset: Offset,
        log_start_offset: Offset,
    },
    /// After an unclean election: commit that the remote segments end at `from`, with a gap up to `resumes_at`.
    Truncate { from: Offset, resumes_at: Offset },
    /// The tiers conflict from `offset` on, and no committed decision says which is right. Both stay as they are.
    Resign { offset: Offset },
    /// Download the records from a restore point, and commit that.
    RestoreTail(PendingTail),
}

/// The first offset from which a replica can serve everything, if disabling has released the records before it.
///
/// Replicas apply local retention independently, so each has its own result. The result never lies
/// above the replica's first record.
pub fn start_after_disabling(
    remote: &RemoteLogImage,
    local: &LocalLog<'_>,
    is_tiered: bool,
) -> Option<Offset> {
    let first = if is_tiered {
        let first = remote.covered_from(local.local_start_offset);
        let is_released = match remote.tiering() {
            Some(state) => first <= state.released_end_offset,
            // Lower levels keep no record of disabling. A hole in front of all segments has no other cause.
            None => !holds_any(remote, local.log_start_offset, first),
        };
        is_released.then_some(first)?
    } else {
        local.local_start_offset
    };
    (first > local.log_start_offset).then_some(first)
}

fn holds_any(remote: &RemoteLogImage, from: Offset, until: Offset) -> bool {
    let mut readable = remote.readable();
    readable.any(|segment| segment.end_offset > from && segment.base_offset < until)
}

/// The next decision for a replica that `remote`'s image, or an older one, has named the leader. `first_batch_from` is that of
/// [`reconcile`].
pub fn take_over<E>(
    remote: &RemoteLogImage,
    local: &LocalLog<'_>,
    is_tiered: bool,
    election: Election,
    first_batch_from: impl FnMut(Offset) -> Result<Option<EpochStart>, E>,
) -> Result<Takeover, E> {
    if let Some(pending) = &remote.origin().pending_tail {
        return Ok(Takeover::RestoreTail(pending.clone()));
    }
    let committed = remote.tiering().unwrap_or_default().log_start_offset;
    let log_start_offset = local.log_start_offset.max(committed);
    let local = LocalLog {
        log_start_offset,
        local_start_offset: local.local_start_offset.max(log_start_offset),
        ..*local
    };
    if let Some(first) = start_after_disabling(remote, &local, is_tiered) {
        return Ok(Takeover::AdvanceLogStart(first));
    }
    let restart = |offset| Takeover::Restart {
        offset,
        log_start_offset,
    };
    let first = remote.covered_from(local.local_start_offset);
    Ok(
        match reconcile(remote.readable(), &local, election, first_batch_from)? {
            Reconciliation::RepairEpochs(epochs) => Takeover::RepairEpochs(epochs),
            Reconciliation::TierIsAhead { end_offset } => restart(end_offset),
            Reconciliation::TruncateTier { from, resumes_at } => {
                Takeover::Truncate { from, resumes_at }
            }
            Reconciliation::Conflict { offset } => Takeover::Resign { offset },
            Reconciliation::Agrees if local.end_offset < log_start_offset => {
                restart(log_start_offset)
            }
            Reconciliation::Agrees
                if first > log_start_offset && !holds_any(remote, log_start_offset, first) =>
            {
                // No decision explains the missing records, so a replica that has them should lead.
                if election.has_successor && !election.is_unclean(&local) {
                    Takeover::Resign {
                        offset: log_start_offset,
                    }
                } else {
                    Takeover::AdvanceLogStart(first)
                }
            }
            Reconciliation::Agrees => Takeover::Lead { log_start_offset },
        },
    )
}

#[cfg(test)]
mod tests {
    use strandline_metadata::{ClusterImage, MetadataRecord, TieringState};

    use super::*;

    #[test]
    fn a_disabling_explains_only_the_records_that_it_has_released() {
        let partition = crate::planner::tests::remote_segment(0, 1).partition;
        let local = LocalLog {
            lineage: &[],
            log_start_offset: 0,
            local_start_offset: 10,
            end_offset: 20,
        };
        for (released_end_offset, start) in [(0, None), (9, None), (10, Some(10))] {
            let mut image = ClusterImage::default();
            image.apply(MetadataRecord::Tiering {
                partition,
                state: TieringState {
                    epoch: 1,
                    released_end_offset,
                    ..TieringState::default()
                },
            });
            assert_eq!(
                start_after_disabling(image.remote_state(partition).unwrap(), &local, true),
                start
            );
        }
    }
}
