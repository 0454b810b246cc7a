//! Manifest pages: old entries of a partition become one, whose segments are listed in the bucket (ADR 51). A page is announced,
//! uploaded and then committed in the place of its entries.

use std::sync::Arc;

use rand::rngs::SmallRng;
use strandline_metadata::controller::{NewPage, TierAction};
use strandline_metadata::features::PAGES;
use strandline_types::{
    Contents, Extent, ObjectKind, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState, TimestampMs,
};

use super::{Action, Effect, Observation, Outcome, Plan, Progress, StepError, new_id};
use crate::manifest::{ManifestPage, entry_of, plan_page};

/// The next thing to do with a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Announce,
    Upload,
    Finish,
}

#[derive(Debug)]
pub(super) struct Draft {
    entry: RemoteLogSegmentMetadata,
    page: Arc<ManifestPage>,
    replaces: Vec<RemoteLogSegmentId>,
    rebuilds: Option<RemoteLogSegmentId>,
    phase: Phase,
}

/// Notes that the action of the draft's phase has succeeded.
pub(super) fn complete(progress: &mut Progress, outcome: Outcome, effects: &mut Vec<Effect>) {
    let Some(draft) = &mut progress.draft else {
        return;
    };
    match (draft.phase, outcome) {
        (Phase::Announce, _) => draft.phase = Phase::Upload,
        (Phase::Upload, Outcome::Uploaded(entry)) => {
            draft.entry = *entry;
            draft.phase = Phase::Finish;
        }
        _ => {
            effects.extend(draft.rebuilds.map(Effect::PageRebuilt));
            progress.draft = None;
            progress.pages.clear();
        }
    }
}

pub(super) fn write(
    seen: &Observation,
    progress: &mut Progress,
    ids: &mut SmallRng,
    now: TimestampMs,
) -> Plan {
    if !seen.manages_tier() || seen.level() < PAGES {
        return Ok(None);
    }
    if progress.draft.is_none()
        && let Some(read) = begin(seen, progress, ids, now)?
    {
        return Ok(Some(read));
    }
    let Some(draft) = &mut progress.draft else {
        return Ok(None);
    };
    if draft.entry.leader_epoch != seen.replica.leader_epoch {
        return Ok(None);
    }
    if draft.phase == Phase::Announce {
        match seen.commit(TierAction::StartPage(announcement(seen, &draft.entry))) {
            Some(commit) => return Ok(Some(commit)),
            None => draft.phase = Phase::Upload,
        }
    }
    let entry = draft.entry.clone();
    Ok(match draft.phase {
        Phase::Finish => seen.commit(TierAction::FinishPage(NewPage {
            page: entry,
            replaces: draft.replaces.clone(),
        })),
        _ => Some(Action::UploadPage(Box::new(entry), draft.page.clone())),
    })
}

/// Drafts the next page if one is needed. The plan is the read that must come first.
fn begin(
    seen: &Observation,
    progress: &mut Progress,
    ids: &mut SmallRng,
    now: TimestampMs,
) -> Plan {
    let remote = seen.remote();
    let readable: Vec<_> = remote.readable().collect();
    let leader = (seen.broker_id, seen.replica.leader_epoch);
    let is_lost = |entry: &&&RemoteLogSegmentMetadata| seen.lost_pages.contains(&entry.id);
    if let Some(entry) = readable.iter().find(is_lost).copied() {
        let Some(Some(page)) = progress.pages.get(&entry.id) else {
            return Ok(Some(Action::RebuildPage(Box::new(entry.clone()))));
        };
        progress.draft = Some(Draft {
            // The entry's sums are right; the page alone was lost.
            entry: RemoteLogSegmentMetadata {
                id: new_id(ids).in_format(entry.id.format()),
                broker_id: leader.0,
                leader_epoch: leader.1,
                event_timestamp_ms: now,
                ..entry.clone()
            },
            page: page.clone(),
            replaces: vec![entry.id],
            rebuilds: Some(entry.id),
            phase: Phase::Announce,
        });
        return Ok(None);
    }
    if seen.is_being_rewritten {
        return Ok(None);
    }
    let mut candidates = readable.as_slice();
    let (entries, segments) = 'plan: loop {
        let Some(run) = plan_page(candidates) else {
            return Ok(None);
        };
        let entries = candidates.get(run.clone()).unwrap_or_default();
        let mut segments = Vec::new();
        for (position, entry) in run.zip(entries.iter().copied()) {
            match progress.pages.get(&entry.id) {
                _ if entry.page().is_none() => segments.push(entry.clone()),
                None => return Ok(Some(Action::ReadPage(Box::new(entry.clone())))),
                Some(None) => return Err(StepError::PageLost(entry.id)),
                // Only a truncated page names the objects behind its end, so it stays until retention releases them.
                Some(Some(page)) if is_truncated(page, entry) => {
                    candidates = candidates
                        .get(position.saturating_add(1)..)
                        .unwrap_or_default();
                    continue 'plan;
                }
                Some(Some(page)) => segments.extend(page.named_by(entry)),
            }
        }
        break (entries, segments);
    };
    let page = ManifestPage::new(segments).ok_or(StepError::NotPageable)?;
    // The upload fills in the extent.
    let entry = entry_of(new_id(ids), &page, Extent::own(0, 0), leader, now);
    progress.draft = Some(Draft {
        entry: entry.ok_or(StepError::EmptyPage)?,
        page: Arc::new(page),
        replaces: entries.iter().map(|entry| entry.id).collect(),
        rebuilds: None,
        phase: Phase::Announce,
    });
    Ok(None)
}

fn is_truncated(page: &ManifestPage, entry: &RemoteLogSegmentMetadata) -> bool {
    let last = page.segments().last();
    last.is_some_and(|segment| segment.base_offset >= entry.end_offset)
}

/// An entry that names the page's own object and none of its segments, so that abandoning it releases nothing else.
fn announcement(seen: &Observation, page: &RemoteLogSegmentMetadata) -> RemoteLogSegmentMetadata {
    let object = Extent {
        store: seen.store_id.clone(),
        key: Some(page.key(ObjectKind::Page)),
        ..Extent::own(0, 0)
    };
    RemoteLogSegmentMetadata {
        state: RemoteLogSegmentState::CopySegmentStarted,
        contents: Contents::Segment {
            log: vec![object],
            side: Vec::new(),
        },
        ..page.clone()
    }
}
