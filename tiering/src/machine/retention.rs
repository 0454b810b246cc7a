//! The steps that remove data: retention over both tiers, local retention, and the consequences of disabling.

use strandline_metadata::controller::{TakenFromPage, TierAction};
use strandline_metadata::recovery::Pins;
use strandline_types::{Offset, RemoteLogSegmentMetadata, RemoteLogSegmentState, TimestampMs};

use super::uploads::Uploads;
use super::{Action, LogChange, Observation, Plan, Progress, Role, StepError};
use crate::manifest::Taken;
use crate::planner::{TierRules, plan_local_retention, plan_total_retention};
use crate::reconciliation::Election;

/// Segments that one decision takes out of a page.
const TAKEN_AT_ONCE: usize = 256;
/// No more segments leave their pages while the collector has this many of the partition to delete.
const MAX_RELEASED: usize = 2 * TAKEN_AT_ONCE;
/// Parquet files wait for the queries that may still read them.
const MAX_RELEASED_PARQUET: usize = 16 * MAX_RELEASED;

/// Raises the log start over the records that disabling has released. A controller below level 3 may have left readable entries.
pub(super) fn disable(seen: &Observation, now: TimestampMs) -> Option<Action> {
    if !seen.leads() {
        return None;
    }
    let required = seen.required_log_start();
    if let Some(action) = required.and_then(|offset| seen.advance_log_start(offset)) {
        return Some(action);
    }
    if seen.is_tiered() || seen.remote().readable().next().is_none() {
        return None;
    }
    seen.commit(TierAction::Release {
        below: Offset::MAX,
        event_timestamp_ms: now,
    })
}

pub(super) fn finish_deletions(
    seen: &Observation,
    progress: &mut Progress,
    uploads: &Uploads,
    now: TimestampMs,
) -> Plan {
    if !seen.leads() || !seen.owns_prefix {
        return Ok(None);
    }
    let remote = seen.remote();
    let abandoned = remote.segments().find(|entry| {
        entry.state == RemoteLogSegmentState::CopySegmentStarted && !uploads.contains(entry.id)
    });
    if let Some(entry) = abandoned.filter(|_| !seen.is_being_rewritten) {
        return Ok(seen.commit(TierAction::AbandonUpload(entry.id)));
    }
    let mut pages = remote.segments().filter(|entry| entry.page().is_some());
    match pages.find(|page| !page.is_readable()) {
        Some(page) => release_from_page(seen, progress, page, now),
        None => Ok(None),
    }
}

/// Gives the expired segments of a page entries of their own, in which the collector finds them.
fn release_from_page(
    seen: &Observation,
    progress: &mut Progress,
    entry: &RemoteLogSegmentMetadata,
    now: TimestampMs,
) -> Plan {
    let remote = seen.remote();
    let pins = Pins::of(&seen.image);
    let waiting = remote
        .segments()
        .filter(|e| !e.is_readable() && e.page().is_none() && !pins.holds_entry(e));
    let (parquet, plain): (Vec<_>, Vec<_>) = waiting.partition(|e| e.id.format().is_parquet());
    if plain.len() >= MAX_RELEASED || parquet.len() >= MAX_RELEASED_PARQUET {
        return Ok(None);
    }
    progress.pages.retain(|id, _| *id == entry.id);
    let taken = match progress.pages.get(&entry.id) {
        None => return Ok(Some(Action::ReadPage(Box::new(entry.clone())))),
        Some(Some(page)) if entry.is_readable() => {
            let log_start = seen.replica.log_start_offset;
            let segments = page.named_by(entry);
            let kept = segments.iter().find(|s| s.end_offset > log_start);
            match kept.map(|segment| segment.base_offset) {
                Some(until) if until > entry.base_offset => page.take(entry, until, TAKEN_AT_ONCE),
                _ => return Ok(None),
            }
        }
        Some(Some(page)) => page.take(entry, Offset::MAX, TAKEN_AT_ONCE),
        Some(None) if entry.is_readable() => return Err(StepError::PageLost(entry.id)),
        // Nothing names the objects of its segments any more; they are reported as unknown.
        Some(None) => Taken::default(),
    };
    Ok(seen.commit(TierAction::ReleaseFromPage(TakenFromPage {
        partition: seen.partition,
        broker_id: seen.broker_id,
        leader_epoch: seen.replica.leader_epoch,
        page: entry.id,
        segments: taken.segments,
        rest: taken.rest,
        event_timestamp_ms: now,
    })))
}

/// Total retention: commits a new log start offset, raises the log's, and releases the entries below.
pub(super) fn expire(seen: &Observation, progress: &mut Progress, now: TimestampMs) -> Plan {
    if !seen.manages_tier() {
        return Ok(None);
    }
    if let Some(action) = seen.settle_log_start() {
        return Ok(Some(action));
    }
    let (remote, log_start) = (seen.remote(), seen.replica.log_start_offset);
    if remote.readable().any(|entry| entry.end_offset <= log_start) {
        return Ok(seen.commit(TierAction::Release {
            below: log_start,
            event_timestamp_ms: now,
        }));
    }
    let has_expired_segment = |entry: &&RemoteLogSegmentMetadata| {
        let summary = entry.page();
        summary.is_some_and(|page| page.oldest.end_offset <= log_start)
    };
    if let Some(page) = remote.readable().find(has_expired_segment)
        && let Some(action) = release_from_page(seen, progress, page, now)?
    {
        return Ok(Some(action));
    }
    if seen.image.recovery().pauses_retention() {
        return Ok(None);
    }
    let start = if remote.covered_until(log_start) > log_start {
        match remote_start(seen, progress, now)? {
            Ok(start) => start,
            Err(read) => return Ok(Some(read)),
        }
    } else {
        local_start(seen, now)
    };
    Ok(start.and_then(|start| seen.advance_log_start(start)))
}

/// The log start that retention asks for where the oldest records are remote, or the action that reads the page which tells.
pub(super) fn remote_start(
    seen: &Observation,
    progress: &Progress,
    now: TimestampMs,
) -> Result<Result<Option<Offset>, Action>, StepError> {
    let (remote, log_start) = (seen.remote(), seen.replica.log_start_offset);
    // Entries behind a hole count as local: the log has their records.
    let end = remote.covered_until(log_start);
    let mut entries: Vec<_> = remote
        .readable()
        .take_while(|e| e.base_offset < end)
        .collect();
    let local_bytes = seen.local_bytes_from(end);
    let plan = plan_total_retention(&entries, local_bytes, log_start, &seen.rules, now);
    let mut positions = entries.iter().copied().enumerate();
    let Some((position, entry)) = positions.find(|(_, entry)| Some(entry.id) == plan.look_into)
    else {
        return Ok(Ok(plan.new_log_start_offset));
    };
    let segments = match progress.pages.get(&entry.id) {
        // The entries before the page need not wait for it.
        _ if plan.new_log_start_offset.is_some() => return Ok(Ok(plan.new_log_start_offset)),
        None => return Ok(Err(Action::ReadPage(Box::new(entry.clone())))),
        Some(None) => return Err(StepError::PageLost(entry.id)),
        Some(Some(page)) => page.named_by(entry),
    };
    entries.splice(position..=position, &segments);
    let plan = plan_total_retention(&entries, local_bytes, log_start, &seen.rules, now);
    Ok(Ok(plan.new_log_start_offset))
}

/// The log start that retention asks for where the oldest records have no copy.
pub(super) fn local_start(seen: &Observation, now: TimestampMs) -> Option<Offset> {
    let replica = &seen.replica;
    if replica.local_start_offset > replica.log_start_offset {
        return None;
    }
    let total = TierRules {
        local_retention_ms: seen.rules.retention_ms,
        local_retention_bytes: seen.rules.retention_bytes,
        ..seen.rules
    };
    let last_committed = Some(replica.high_watermark.saturating_sub(1));
    plan_local_retention(
        &seen.segments(),
        replica.active_bytes,
        last_committed,
        &total,
        now,
    )
}

pub(super) fn roll(seen: &Observation, progress: &Progress) -> Option<Action> {
    let retention_ms = seen.rules.retention_ms;
    let is_needed = seen.manages_tier() && retention_ms >= 0 && progress.changes.is_empty();
    is_needed.then(|| seen.change(LogChange::RollIfExpired { retention_ms }))
}

/// Local retention of leaders and followers: deletes segments whose copies are committed.
pub(super) fn trim(seen: &Observation, progress: &Progress, now: TimestampMs) -> Plan {
    let replica = &seen.replica;
    if replica.role == Role::TakingOver || !seen.owns_prefix || !seen.is_tiered() {
        return Ok(None);
    }
    let remote = seen.remote();
    let agreed = seen.agreed_end_offset();
    if replica.role == Role::Follower
        && agreed <= remote.highest_remote_offset()
        && progress.changes.is_empty()
        && let Some(state) = seen.image.partition(seen.partition)
        && state.leader_epoch == replica.leader_epoch
    {
        return Ok(Some(seen.change(LogChange::RepairEpochs(Election {
            // Only a replica that could be elected cleanly is known to have the history of the remote segments.
            is_recovering: state.leader_recovering || !state.isr.contains(&seen.broker_id),
            unclean_epoch: remote.unclean_election(),
            has_successor: true,
        }))));
    }
    let uncopied = seen.first_uncopied_offset();
    let last_copied = Some(uncopied.min(replica.high_watermark).saturating_sub(1));
    let (segments, active) = (seen.segments(), replica.active_bytes);
    if let Some(below) = plan_local_retention(&segments, active, last_copied, &seen.rules, now) {
        return Ok(Some(seen.change(LogChange::DeleteLocalSegments { below })));
    }
    if seen.leads() && uncopied < agreed {
        return Err(StepError::Uncopied(uncopied));
    }
    Ok(None)
}
