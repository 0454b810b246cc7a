//! Chooses the segments that a round rewrites, and those that become one.

use roaring::RoaringTreemap;
use strandline_types::{Offset, RemoteLogSegmentMetadata};

use super::plan::{RoundPlan, RoundRules};
use super::survey::DeadRecords;

/// Superseded records are worth a rewrite from this share of a segment's records on.
const MIN_DEAD_SHARE: f64 = 0.1;
/// So many small segments in a row are merged, even without dead records.
const MIN_SMALL_RUN: usize = 8;

#[derive(Debug, Default)]
pub struct RewritePlan {
    /// The inputs of each new segment, oldest first.
    pub outputs: Vec<Vec<RemoteLogSegmentMetadata>>,
    pub(super) keeps_superseded: bool,
}

/// Splits the segments of a round where none overlaps another. Segments of different leaders overlap, and are
/// rewritten together, so that no copy of a dead record stays.
pub fn overlap_groups<'a>(
    segments: &'a [RemoteLogSegmentMetadata],
    plan: &RoundPlan,
) -> Vec<&'a [RemoteLogSegmentMetadata]> {
    let mut end_offset = 0;
    let groups = segments.chunk_by(|last, next| {
        end_offset = end_offset.max(last.end_offset);
        next.base_offset < end_offset
    });
    groups
        .take_while(|group| {
            group
                .first()
                .is_some_and(|first| first.base_offset < plan.end_offset)
        })
        .collect()
}

struct Candidate<'a> {
    segments: &'a [RemoteLogSegmentMetadata],
    /// Estimated from the share of dead records.
    live_bytes: u64,
    has_superseded: bool,
    is_due: bool,
}

impl<'a> Candidate<'a> {
    fn new(
        segments: &'a [RemoteLogSegmentMetadata],
        plan: &RoundPlan,
        dead: &DeadRecords,
    ) -> Option<Self> {
        let offsets = segments.first()?.base_offset
            ..segments.iter().map(|segment| segment.end_offset).max()?;
        let below = |set: &RoaringTreemap, offset: Offset| {
            (offset as u64)
                .checked_sub(1)
                .map_or(0, |last| set.rank(last))
        };
        let [superseded, deleted] = [&dead.superseded, &dead.deleted]
            .map(|set| below(set, offsets.end).saturating_sub(below(set, offsets.start)));
        let share =
            (superseded + deleted) as f64 / (*dead.records.get(&offsets.start)?).max(1) as f64;
        Some(Self {
            segments,
            live_bytes: (segments
                .iter()
                .map(RemoteLogSegmentMetadata::log_bytes)
                .sum::<u64>() as f64
                * (1.0 - share)) as u64,
            has_superseded: superseded > 0,
            is_due: deleted > 0
                || share >= MIN_DEAD_SHARE
                || (plan.is_overdue || dead.exceeds_memory) && superseded > 0,
        })
    }
}

/// `groups` have no gaps among their segments.
pub fn plan_rewrites(
    groups: &[&[RemoteLogSegmentMetadata]],
    plan: &RoundPlan,
    rules: &RoundRules,
    dead: &DeadRecords,
) -> RewritePlan {
    let candidates: Vec<_> = groups
        .iter()
        .filter_map(|group| Candidate::new(group, plan, dead))
        .collect();
    let (mut rewrites, mut chosen) = (RewritePlan::default(), Vec::new());
    for run in mergeable_runs(
        candidates
            .iter()
            .filter(|one| one.is_due || one.live_bytes < rules.small_bytes),
        rules,
    ) {
        let merges_all = run.len() >= MIN_SMALL_RUN;
        chosen.extend(run.into_iter().filter(|one| one.is_due || merges_all));
    }
    rewrites.keeps_superseded = chosen.iter().filter(|one| one.has_superseded).count()
        < candidates.iter().filter(|one| one.has_superseded).count();
    for run in mergeable_runs(chosen.into_iter(), rules) {
        rewrites.outputs.push(
            run.into_iter()
                .flat_map(|one| one.segments)
                .cloned()
                .collect(),
        );
    }
    rewrites
}

fn mergeable_runs<'a>(
    candidates: impl Iterator<Item = &'a Candidate<'a>>,
    rules: &RoundRules,
) -> Vec<Vec<&'a Candidate<'a>>> {
    let (mut runs, mut inputs, mut bytes) = (Vec::<Vec<_>>::new(), Vec::new(), 0);
    for candidate in candidates {
        bytes += candidate.live_bytes;
        if let Some(run) = runs.last_mut()
            && candidate
                .segments
                .first()
                .is_some_and(|next| rules.merging.allow(&inputs, next, bytes))
        {
            run.push(candidate);
        } else {
            runs.push(vec![candidate]);
            (inputs, bytes) = (Vec::new(), candidate.live_bytes);
        }
        inputs.extend_from_slice(candidate.segments);
    }
    runs
}
