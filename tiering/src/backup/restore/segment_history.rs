//! Chooses one log among all uploads of a partition, without the quorum. Pure.
//!
//! An upload holds only committed records, so it counts whether or not the quorum saw it finish.
//! Uploads contradict each other only after an unclean election. A leader reconciles its log with
//! the remote segments before it uploads, so the upload of the later leader decides.

use std::ops::Range;

use strandline_types::{
    Contents, EpochStart, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata,
};

/// In ascending order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentCondition {
    /// Only the offsets and the leader epochs are known.
    Unreadable,
    /// The log object is intact, and a side object can be derived from it.
    WithoutSideObject,
    Whole,
}

#[derive(Debug, Default)]
pub struct SegmentHistory {
    lineage: Vec<EpochStart>,
    end_offset: Offset,
    /// Each ends where it leaves `lineage`.
    segments: Vec<(RemoteLogSegmentMetadata, SegmentCondition)>,
    diverged: Vec<Range<Offset>>,
    is_compacted: bool,
}

#[derive(Debug, Default)]
pub struct SalvagedLog {
    pub offsets: Range<Offset>,
    /// Segments and gaps that cover `offsets`, by base offset.
    pub entries: Vec<RemoteLogSegmentMetadata>,
    /// Offsets that are known to have existed, and that no entry has records for.
    pub lost: Vec<Range<Offset>>,
    /// Offsets at which an upload of an earlier leader has other records.
    pub diverged: Vec<Range<Offset>>,
}

impl SegmentHistory {
    /// Uploads must come by descending leader epoch. `lineage` is the uploader's, up to the segment's end.
    pub fn add(
        &mut self,
        mut segment: RemoteLogSegmentMetadata,
        lineage: &[EpochStart],
        condition: SegmentCondition,
    ) {
        let end = self.agreed_end(lineage, segment.end_offset);
        if end < segment.end_offset {
            self.diverged
                .push(end.max(segment.base_offset)..segment.end_offset);
        }
        if end > segment.base_offset {
            self.extend(lineage, end);
            segment.end_offset = end;
            self.segments.push((segment, condition));
        }
    }

    /// Each offset then comes from its newest upload. An older one may have a value whose tombstone is gone.
    pub fn note_compaction(&mut self) {
        self.is_compacted = true;
    }

    /// Covers the offsets with the fewest segments. `new_id` names the gaps.
    pub fn finish(mut self, mut new_id: impl FnMut() -> RemoteLogSegmentId) -> SalvagedLog {
        self.segments
            .sort_by_key(|(segment, _)| segment.base_offset);
        let mut at = self
            .segments
            .first()
            .map_or(0, |(first, _)| first.base_offset);
        self.segments
            .retain(|(_, condition)| *condition != SegmentCondition::Unreadable);
        let (mut rest, mut log) = (self.segments.into_iter().peekable(), SalvagedLog::default());
        let mut begun = Vec::new();
        while at < self.end_offset {
            begun.extend(std::iter::from_fn(|| {
                rest.next_if(|(segment, _)| segment.base_offset <= at)
            }));
            begun.retain(|(segment, _)| segment.end_offset > at);
            let version = |segment: &RemoteLogSegmentMetadata| {
                self.is_compacted.then(|| segment.id.upload_number())
            };
            // Readers take the segment that begins later, so an older one must not begin within a newer one.
            let hides = |segment: &RemoteLogSegmentMetadata| {
                segment.base_offset < at && version(segment) < log.entries.last().and_then(version)
            };
            let best = begun.iter().max_by_key(|(segment, condition)| {
                (
                    !hides(segment),
                    version(segment),
                    segment.end_offset,
                    *condition,
                )
            });
            if let Some((segment, _)) = best {
                if let Some(last) = log.entries.last_mut()
                    && version(last) < version(segment)
                    && last.base_offset < segment.base_offset
                {
                    last.end_offset = segment.base_offset;
                }
                at = segment.end_offset;
                log.entries.push(segment.clone());
                continue;
            }
            let end_offset = rest
                .peek()
                .map_or(self.end_offset, |(next, _)| next.base_offset);
            // A gap at the end keeps its offsets from being assigned again.
            let gap = log.entries.last().map(|before| RemoteLogSegmentMetadata {
                id: new_id(),
                base_offset: at,
                end_offset,
                max_timestamp_ms: -1,
                contents: Contents::Gap,
                ..before.clone()
            });
            log.entries.extend(gap);
            log.lost.push(at..end_offset);
            at = end_offset;
        }
        // Compaction makes the start of an epoch an estimate. All entries must have the same one.
        for entry in &mut log.entries {
            crate::table::mark_for_examination(entry);
            let first = self
                .lineage
                .partition_point(|e| e.start_offset <= entry.base_offset);
            let epochs = self.lineage.iter().skip(first.saturating_sub(1));
            entry.segment_leader_epochs = epochs
                .take_while(|e| e.start_offset < entry.end_offset)
                .copied()
                .collect();
        }
        log.offsets = log.entries.first().map_or(at, |first| first.base_offset)..at;
        log.diverged = merged(self.diverged);
        log
    }

    /// The end of the part of a log that belongs to this history. Equal epochs at an offset mean equal records below.
    fn agreed_end(&self, other: &[EpochStart], mut end: Offset) -> Offset {
        let (Some(own_first), Some(other_first)) = (self.lineage.first(), other.first()) else {
            return end;
        };
        loop {
            let common = end.min(self.end_offset);
            let last =
                |lineage: &[EpochStart]| lineage.iter().rfind(|e| e.start_offset < common).copied();
            end = match (last(&self.lineage), last(other)) {
                (Some(own), Some(other)) if own.epoch != other.epoch => {
                    own.start_offset.max(other.start_offset)
                }
                // The two have no offset in common. Epochs never fall within one log.
                (None, Some(other)) if other.epoch > own_first.epoch => other.start_offset,
                (Some(own), None) if other_first.epoch < own.epoch => return Offset::MIN,
                _ => return end,
            };
        }
    }

    /// Adds the epochs that an agreeing log has before and after the known ones.
    fn extend(&mut self, other: &[EpochStart], end: Offset) {
        let other = || other.iter().copied().filter(|e| e.start_offset < end);
        let first = self.lineage.first().copied();
        let is_older = |e: &EpochStart| {
            first.is_none_or(|first| e.epoch <= first.epoch && e.start_offset < first.start_offset)
        };
        self.lineage.splice(..0, other().filter(is_older));
        self.lineage.dedup_by_key(|e| e.epoch);
        let last = self.lineage.last().map(|last| last.epoch);
        self.lineage
            .extend(other().filter(|e| Some(e.epoch) > last && e.start_offset >= self.end_offset));
        self.end_offset = self.end_offset.max(end);
    }
}

fn merged(mut ranges: Vec<Range<Offset>>) -> Vec<Range<Offset>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}

#[cfg(test)]
mod tests {
    use strandline_types::LeaderEpoch;

    use super::SegmentCondition::{Unreadable, Whole, WithoutSideObject};
    use super::*;
    use crate::planner::tests::remote_segment;

    type Upload<'a> = (Range<Offset>, &'a [(i32, Offset)], SegmentCondition);

    /// An entry is shown with the position of its upload.
    fn salvage(uploads: &[Upload<'_>]) -> String {
        let mut history = SegmentHistory::default();
        for ((offsets, epochs, condition), position) in uploads.iter().zip(0..) {
            let lineage = epochs.iter().map(|&(epoch, start_offset)| EpochStart {
                epoch: LeaderEpoch(epoch),
                start_offset,
            });
            let segment = RemoteLogSegmentMetadata {
                event_timestamp_ms: position,
                ..remote_segment(offsets.start, offsets.end)
            };
            history.add(segment, &lineage.collect::<Vec<_>>(), *condition);
        }
        let log = history.finish(|| RemoteLogSegmentId(uuid::Uuid::new_v4()));
        let entries = log.entries.iter().map(|entry| match entry.contents {
            Contents::Gap => "gap".to_owned(),
            _ => format!("#{} to {}", entry.event_timestamp_ms, entry.end_offset),
        });
        format!(
            "{:?}: {}; lost {:?}; diverged {:?}",
            log.offsets,
            entries.collect::<Vec<_>>().join(", "),
            log.lost,
            log.diverged
        )
    }

    #[test]
    fn repeated_and_overlapping_uploads_are_used_once() {
        let one = &[(0, 0)];
        let uploads: [Upload<'_>; 4] = [
            (5..20, one, Whole),
            (5..20, one, WithoutSideObject),
            (10..15, one, Whole),
            (0..10, one, Whole),
        ];
        assert_eq!(
            salvage(&uploads),
            "0..20: #3 to 10, #0 to 20; lost []; diverged []"
        );
    }

    #[test]
    fn the_later_leader_decides_after_an_unclean_election() {
        let old = &[(0, 0), (1, 8)];
        let uploads: [Upload<'_>; 4] = [
            (5..12, &[(0, 0), (2, 7)], Whole),
            (20..30, old, Whole),
            (10..20, old, Whole),
            (0..10, old, Whole),
        ];
        assert_eq!(
            salvage(&uploads),
            "0..12: #3 to 7, #0 to 12; lost []; diverged [7..30]"
        );
    }

    #[test]
    fn an_earlier_leader_may_have_uploaded_further() {
        let uploads: [Upload<'_>; 2] = [
            (0..10, &[(0, 0)], Whole),
            (8..20, &[(0, 0), (1, 15)], Whole),
        ];
        assert_eq!(
            salvage(&uploads),
            "0..20: #0 to 10, #1 to 20; lost []; diverged []"
        );
    }

    #[test]
    fn different_estimates_of_an_epoch_are_one_history() {
        let uploads: [Upload<'_>; 2] = [
            (10..20, &[(0, 0), (1, 6)], Whole),
            (0..10, &[(0, 0), (1, 4)], Whole),
        ];
        assert_eq!(
            salvage(&uploads),
            "0..20: #1 to 10, #0 to 20; lost []; diverged []"
        );
    }

    #[test]
    fn missing_offsets_are_named_and_never_assigned_again() {
        let one = &[(0, 0)];
        let uploads: [Upload<'_>; 4] = [
            (50..60, one, Unreadable),
            (40..50, one, Whole),
            (20..30, one, Whole),
            (10..20, one, Unreadable),
        ];
        assert_eq!(
            salvage(&uploads),
            "20..60: #2 to 30, gap, #1 to 50, gap; lost [10..20, 30..40, 50..60]; diverged []"
        );
        assert_eq!(
            salvage(&uploads[..1]),
            "60..60: ; lost [50..60]; diverged []"
        );
    }
}
