//! Gives each offset of a remote log to one entry. Pure.
//!
//! The segments of different leaders overlap, and DeleteRecords or an unclean election may cut a
//! segment. A table must have each record once, so a file is in the table only if all its rows lie
//! within its own offsets. An offset belongs to the entry that begins first, and among those to the longest.
//! So an entry that lies within another has no offset, and a merge never takes offsets from the entry before it.

use std::cmp::Reverse;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use siphasher::sip::SipHasher13;
use strandline_metadata::RemoteLogImage;
use strandline_metadata::controller::UNKNOWN_UPLOADER;
use strandline_table::FileFacts;
use strandline_types::{EpochStart, Offset, RemoteLogSegmentMetadata};

/// For an entry that was derived from the bucket. A salvage may have shortened a Parquet file, or left
/// out the segment that had its first offsets.
pub(crate) fn mark_for_examination(entry: &mut RemoteLogSegmentMetadata) {
    if entry.id.format().is_parquet() {
        entry.broker_id = UNKNOWN_UPLOADER;
    }
}

/// An entry, which has the offsets from `start` to its end for itself.
#[derive(Clone, Debug)]
pub struct Span {
    pub entry: RemoteLogSegmentMetadata,
    pub start: Offset,
    /// Whether a truncation may have lowered the entry's end. The next record then has another epoch.
    may_be_truncated: bool,
}

/// The relation between the rows of a file and the offsets of its span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Exact,
    /// The file has no rows for the first offsets.
    LacksRows,
    /// The file has rows of deleted records, or rows that another file has too.
    HasOtherRows,
}

/// In the order of their offsets. An entry that has no offset for itself has no span.
fn spans_of<'a>(
    entries: impl IntoIterator<Item = &'a RemoteLogSegmentMetadata>,
    mut start: Offset,
) -> Vec<Span> {
    let mut entries: Vec<_> = entries.into_iter().collect();
    entries.sort_by_key(|entry| (entry.base_offset, Reverse(entry.end_offset), entry.id));
    let mut spans = Vec::<Span>::new();
    for entry in entries {
        start = start.max(entry.base_offset);
        if start >= entry.end_offset {
            continue;
        }
        if let Some(before) = spans.last_mut() {
            let end = before.entry.end_offset;
            let last = EpochStart::epoch_at(&before.entry.segment_leader_epochs, end - 1);
            let next = EpochStart::epoch_at(&entry.segment_leader_epochs, end);
            before.may_be_truncated = entry.is_gap() || last != next;
        }
        spans.push(Span {
            entry: entry.clone(),
            start,
            may_be_truncated: true,
        });
        // A segment may have records in a gap.
        if !entry.is_gap() {
            start = entry.end_offset;
        }
    }
    spans
}

pub fn spans_of_log(log: &RemoteLogImage) -> Vec<Span> {
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    spans_of(log.readable(), log_start)
}

/// The start of the span of a new file with these offsets.
///
/// A start that is too low costs a rewrite, but one that is too high would go unnoticed by
/// [`Span::may_not_fit`]. So a manifest page does not count, whose segments may lie within the file.
pub fn rows_start(log: &RemoteLogImage, offsets: Range<Offset>) -> Offset {
    let earlier = log.readable().filter(|entry| {
        entry.base_offset < offsets.start
            && entry.end_offset < offsets.end
            && !entry.is_gap()
            && entry.page().is_none()
    });
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    let start = log_start.max(offsets.start);
    earlier.fold(start, |start, entry| start.max(entry.end_offset))
}

impl Span {
    /// The spans of the segments that this entry stands for: itself, or those of its manifest page.
    pub fn split(&self, segments: &[RemoteLogSegmentMetadata]) -> Vec<Self> {
        let mut spans = spans_of(segments, self.start);
        if let Some(last) = spans.last_mut() {
            last.may_be_truncated = self.may_be_truncated;
        }
        spans
    }

    /// Whether only the facts of the file tell its [`Self::fit`]. The others were written for their spans.
    pub fn may_not_fit(&self) -> bool {
        self.entry.id.format().is_parquet()
            && (self.may_be_truncated
                || self.start > self.entry.base_offset
                || self.entry.broker_id == UNKNOWN_UPLOADER)
    }

    pub fn fit(&self, facts: &FileFacts) -> Fit {
        match facts.offsets {
            Some((first, last)) if first < self.start || last >= self.entry.end_offset => {
                Fit::HasOtherRows
            }
            _ if facts.rows_from > self.start => Fit::LacksRows,
            _ => Fit::Exact,
        }
    }

    /// Equal for spans with the same segments and the same offsets, in every release.
    pub fn signature<'a>(spans: impl IntoIterator<Item = &'a Self>) -> u64 {
        let mut hasher = SipHasher13::new();
        for Self { entry, start, .. } in spans {
            hasher.write(entry.id.0.as_bytes());
            [entry.base_offset, *start, entry.end_offset]
                .map(i64::to_be_bytes)
                .as_flattened()
                .iter()
                .for_each(|byte| byte.hash(&mut hasher));
        }
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use strandline_metadata::{ClusterImage, MetadataRecord};
    use strandline_types::{
        Contents, Extent, RemoteFormat, RemoteLogSegmentId, RemoteLogSegmentState,
    };
    use uuid::Uuid;

    use super::*;
    use crate::backup::restore::{SegmentCondition, SegmentHistory};
    use crate::manifest::{ManifestPage, entry_of};
    use crate::planner::tests::remote_segment;

    fn file(number: u64, offsets: Range<Offset>) -> RemoteLogSegmentMetadata {
        let id = RemoteLogSegmentId::numbered(number, Uuid::nil());
        RemoteLogSegmentMetadata {
            id: id.in_format(RemoteFormat::Parquet),
            state: RemoteLogSegmentState::CopySegmentFinished,
            ..remote_segment(offsets.start, offsets.end)
        }
    }

    fn log_of(entries: &[RemoteLogSegmentMetadata]) -> RemoteLogImage {
        let mut image = ClusterImage::default();
        for entry in entries {
            image.apply(MetadataRecord::RemoteSegment(entry.clone()));
        }
        let log = image.remote_state(remote_segment(0, 1).partition);
        log.map_or_default(|log| RemoteLogImage::clone(log))
    }

    proptest! {
        /// Each step uploads a file, or merges the files that begin in a range as a conversion does.
        #[test]
        fn each_offset_has_one_span_and_each_misfit_is_found_and_fits_after_one_rewrite(
            steps in prop::collection::vec((0..20_i64, 1..10_i64, any::<bool>()), 1..12),
        ) {
            let mut files = Vec::<(RemoteLogSegmentMetadata, Offset)>::new();
            let entries = |files: &[(RemoteLogSegmentMetadata, Offset)]| Vec::from_iter(files.iter().map(|file| file.0.clone()));
            for (number, (base, length, is_merge)) in (1..).zip(steps) {
                let log = log_of(&entries(&files));
                let mut offsets = base..base + length;
                let inputs = files.extract_if(.., |file| is_merge && offsets.contains(&file.0.base_offset));
                let inputs = Vec::from_iter(inputs.map(|file| file.0));
                let bases = inputs.iter().map(|input| input.base_offset);
                if let Some(hull) = bases.min().zip(inputs.iter().map(|input| input.end_offset).max()) {
                    offsets = hull.0..hull.1;
                }
                files.push((file(number, offsets.clone()), rows_start(&log, offsets)));
                let log = log_of(&entries(&files));
                let spans = spans_of_log(&log);
                for offset in 0..30 {
                    let owners = spans.iter().filter(|span| (span.start..span.entry.end_offset).contains(&offset));
                    prop_assert_eq!(owners.count(), usize::from(log.segment_for(offset).is_some()));
                }
                for span in spans {
                    let (entry, rows_from) = files.iter().find(|file| file.0.id == span.entry.id).unwrap();
                    prop_assert!(*rows_from == span.start || span.start > entry.base_offset);
                    let offsets = entry.base_offset..entry.end_offset;
                    prop_assert_eq!(rows_start(&log, offsets), span.start);
                }
            }
        }
    }

    #[test]
    fn a_file_that_overlaps_a_page_fits_once_the_page_is_expanded() {
        let [first, second, next] = [file(1, 0..100), file(2, 100..150), file(3, 100..200)];
        let page = ManifestPage::new(vec![first.clone(), second.clone()]).unwrap();
        let leader = (next.broker_id, next.leader_epoch);
        let page = entry_of(file(4, 0..1).id, &page, Extent::own(1, 0), leader, 0).unwrap();
        let paged = log_of(&[page, next.clone()]);
        let overlapping = spans_of_log(&paged).pop().unwrap();
        assert!(overlapping.start == 150 && overlapping.may_not_fit());
        let expanded = spans_of_log(&log_of(&[first, second, next])).pop().unwrap();
        assert_eq!((expanded.start, rows_start(&paged, 100..200)), (100, 100));
    }

    #[test]
    fn each_file_of_a_salvage_is_examined() {
        let mut history = SegmentHistory::default();
        let lineage = file(1, 0..1).segment_leader_epochs;
        for (number, base) in [(1, 0), (2, 10), (3, 20)] {
            history.add(
                file(number, base..base + 10),
                &lineage,
                SegmentCondition::Whole,
            );
        }
        let spans = spans_of_log(&log_of(&history.finish(|| file(4, 0..1).id).entries));
        assert_eq!(spans.iter().filter(|span| span.may_not_fit()).count(), 3);
    }

    #[test]
    fn a_gap_takes_no_offset_from_a_segment() {
        let gap = RemoteLogSegmentMetadata {
            contents: Contents::Gap,
            ..file(1, 0..100)
        };
        let log = log_of(&[gap, file(2, 50..80)]);
        assert_eq!(spans_of_log(&log).last().unwrap().start, 50);
        assert_eq!(rows_start(&log, 90..120), 90);
    }
}
