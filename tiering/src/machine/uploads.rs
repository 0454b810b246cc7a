//! The uploads of a partition. Uploads overlap, because a store has a high latency but serves many
//! requests at once. Their commits are in order, so the remote log never has a hole.

use std::collections::VecDeque;

use rand::rngs::SmallRng;
use strandline_metadata::controller::{TierAction, TierRequest};
use strandline_metadata::features::LEVEL_3;
use strandline_types::{
    Contents, EpochStart, Extent, Offset, RemoteFormat, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, RemoteLogSegmentState, TimestampMs,
};

use super::{Action, Effect, Observation, Outcome, Plan, Sealed, StepError, Task, new_id};
use crate::planner::{LocalSegment, cleaned_limit, plan_copy};

/// Uploads of one partition that are in progress at once.
const MAX_UPLOADS: usize = 8;
/// Segments of one partition in one bundle.
const MAX_BUNDLED: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Announcing,
    Announced,
    Writing,
    Written,
    Finishing,
}

#[derive(Debug)]
struct Upload {
    entry: RemoteLogSegmentMetadata,
    phase: Phase,
    /// The upload cannot finish, and is dropped when its action has ended.
    is_cancelled: bool,
}

impl Upload {
    fn is_waiting(&self) -> bool {
        !matches!(self.phase, Phase::Announced | Phase::Written)
    }
}

/// In the order of their offsets.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    queue: VecDeque<Upload>,
    /// The first error, which is the cause of the others.
    error: Option<StepError>,
}

impl Uploads {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn contains(&self, id: RemoteLogSegmentId) -> bool {
        self.queue.iter().any(|upload| upload.entry.id == id)
    }

    /// Notes the end of an action; returns whether a segment has become readable.
    pub fn complete(&mut self, id: RemoteLogSegmentId, result: Result<Outcome, StepError>) -> bool {
        let mut from_it = self.queue.iter_mut().skip_while(|u| u.entry.id != id);
        let Some(upload) = from_it.next() else {
            return false;
        };
        match (upload.phase, result) {
            (Phase::Announcing, Ok(_)) => upload.phase = Phase::Announced,
            (Phase::Writing, Ok(Outcome::Uploaded(entry))) => {
                upload.entry = *entry;
                upload.phase = Phase::Written;
            }
            (Phase::Finishing, Ok(_)) => {
                self.queue.retain(|upload| upload.entry.id != id);
                return true;
            }
            (_, result) => {
                if !upload.is_cancelled {
                    self.error = self.error.take().or(result.err());
                }
                from_it.for_each(|later| later.is_cancelled = true);
                self.queue.retain(|upload| upload.entry.id != id);
            }
        }
        false
    }

    /// Adds the actions of single uploads to `effects`. The plan is an action that must precede the next upload, or the error
    /// that ends the step.
    pub fn advance(
        &mut self,
        seen: &Observation,
        ids: &mut SmallRng,
        now: TimestampMs,
        effects: &mut Vec<Effect>,
    ) -> Plan {
        self.cancel_overtaken(seen);
        for (position, upload) in self.queue.iter_mut().enumerate() {
            let action = match upload.phase {
                Phase::Announced => {
                    upload.phase = Phase::Writing;
                    Some(Action::UploadSegment(Box::new(upload.entry.clone())))
                }
                Phase::Written if position == 0 => {
                    upload.phase = Phase::Finishing;
                    upload.entry.event_timestamp_ms = now;
                    seen.commit(TierAction::FinishUpload(upload.entry.clone()))
                }
                _ => None,
            };
            effects.extend(action.map(|action| Effect::Run(Task::Upload(upload.entry.id), action)));
        }
        if self.error.is_some() {
            return self
                .error
                .take_if(|_| self.queue.is_empty())
                .map_or(Ok(None), Err);
        }
        // One announcement at a time: no upload may hold a slot that its predecessor waits for.
        let blocks = |upload: &Upload| upload.is_cancelled || upload.phase == Phase::Announcing;
        let has_space = self.queue.len() < MAX_UPLOADS && !self.queue.iter().any(blocks);
        if !has_space || !seen.manages_tier() || seen.is_being_cleaned {
            return Ok(None);
        }
        let waiting = self.next_segments(seen, now);
        let Some(sealed) = waiting.first() else {
            return Ok(None);
        };
        if self.queue.is_empty()
            && let Some(action) = seen.settle_log_start()
        {
            return Ok(Some(action));
        }
        // The first announcement at level 3 would hide that a lower level has released the records in front of the log.
        if seen.required_log_start().is_some() && !self.queue.is_empty() {
            return Ok(None);
        }
        let sizes: Vec<_> = waiting.iter().map(|sealed| sealed.segment.bytes).collect();
        // A disk that fills up cannot wait for the encoding. Such a segment is converted later.
        let format = match seen.image.requested_upload(seen.partition) {
            Some(_) => RemoteFormat::Segment,
            None => seen.image.remote_format(seen.partition.topic_id),
        };
        if seen.level() >= LEVEL_3
            && !format.is_parquet()
            && self.queue.is_empty()
            && seen.bundling.is_some_and(|rules| rules.takes(&sizes))
        {
            let leader = (seen.broker_id, seen.replica.leader_epoch);
            // Segments behind a hole may have their copies already.
            let copied = seen.remote().highest_remote_offset();
            let count = if sealed.segment.end_offset > copied {
                MAX_BUNDLED
            } else {
                1
            };
            let request = |sealed| {
                TierRequest::new(
                    &seen.image,
                    seen.partition,
                    leader,
                    TierAction::FinishUpload(started(seen, sealed, new_id(ids), now)),
                )
            };
            return Ok(Some(Action::AddToBundle(
                waiting.iter().take(count).map(request).collect(),
            )));
        }
        let id = seen.image.next_segment_id(new_id(ids).0).in_format(format);
        let entry = started(seen, sealed, id, now);
        if let Some(Action::Commit(command)) = seen.commit(TierAction::StartUpload(entry.clone())) {
            effects.push(Effect::Run(
                Task::Upload(entry.id),
                Action::Announce(command),
            ));
            self.queue.push_back(Upload {
                entry,
                phase: Phase::Announcing,
                is_cancelled: false,
            });
        }
        Ok(None)
    }

    /// Gives up the uploads that an election or the disabling of tiering has overtaken, and those behind them.
    fn cancel_overtaken(&mut self, seen: &Observation) {
        let remote = seen.remote();
        let mut is_cancelled = !seen.manages_tier();
        for upload in &mut self.queue {
            let known = remote.get(upload.entry.base_offset, upload.entry.id);
            let is_released = known.map_or(upload.phase != Phase::Announcing, |known| {
                known.state == RemoteLogSegmentState::DeleteSegmentStarted
            });
            is_cancelled |= upload.is_cancelled
                || upload.entry.leader_epoch != seen.replica.leader_epoch
                || is_released && upload.phase != Phase::Finishing;
            upload.is_cancelled = is_cancelled;
        }
        self.queue.retain(|u| u.is_waiting() || !u.is_cancelled);
    }

    pub(super) fn next_segments(&self, seen: &Observation, now: TimestampMs) -> Vec<Sealed> {
        let queued = self.queue.back().map(|upload| upload.entry.end_offset);
        let from = match queued {
            Some(end) => seen
                .remote()
                .covered_until(end)
                .min(seen.agreed_end_offset())
                .max(end),
            // Lower levels accept an upload only at the end of the remote log.
            None if seen.level() < LEVEL_3 => seen.agreed_end_offset(),
            None => seen.first_uncopied_offset(),
        };
        let last_copied = from.max(seen.replica.local_start_offset).saturating_sub(1);
        let limit = seen
            .replica
            .stable_offset
            .min(cleaned_end(seen, last_copied, now));
        let (segments, active) = (seen.segments(), seen.replica.active_bytes);
        let plans = plan_copy(&segments, active, last_copied, limit, &seen.rules, now);
        let base_offset = plans.first().map(|plan| plan.base_offset);
        seen.replica
            .sealed
            .iter()
            .skip_while(|s| Some(s.segment.base_offset) != base_offset)
            .take(plans.len())
            .copied()
            .collect()
    }
}

/// Where the uploads of a compacted topic wait for the log cleaner. The wait is counted from the last append, since the
/// timestamps of mirrored records may be of any age.
pub(super) fn cleaned_end(seen: &Observation, last_copied: Offset, now: TimestampMs) -> Offset {
    let Some(cleaning) = seen.cleaning else {
        return Offset::MAX;
    };
    let by_append = seen.replica.sealed.iter().map(|sealed| LocalSegment {
        newest_record_ms: sealed.last_append_ms,
        ..sealed.segment
    });
    cleaned_limit(&by_append.collect::<Vec<_>>(), last_copied, cleaning, now)
}

/// The entry that announces the two objects of a segment.
fn started(
    seen: &Observation,
    sealed: &Sealed,
    id: RemoteLogSegmentId,
    now: TimestampMs,
) -> RemoteLogSegmentMetadata {
    let segment = sealed.segment;
    let extent = |length| Extent {
        store: seen.store_id.clone(),
        ..Extent::own(length, 0)
    };
    let lineage = &seen.replica.lineage;
    let first = lineage.partition_point(|e| e.start_offset <= segment.base_offset);
    let epochs = lineage.iter().skip(first.saturating_sub(1));
    let epochs = epochs.take_while(|e| e.start_offset < segment.end_offset);
    RemoteLogSegmentMetadata {
        id,
        partition: seen.partition,
        base_offset: segment.base_offset,
        end_offset: segment.end_offset,
        max_timestamp_ms: sealed.max_timestamp_ms,
        broker_id: seen.broker_id,
        leader_epoch: seen.replica.leader_epoch,
        event_timestamp_ms: now,
        segment_leader_epochs: epochs.copied().collect::<Vec<EpochStart>>(),
        state: RemoteLogSegmentState::CopySegmentStarted,
        contents: Contents::Segment {
            log: vec![extent(segment.bytes)],
            side: vec![extent(0)],
        },
    }
}
