//! Gives each offset of a remote log to one entry. Pure.
//!
//! The segments of different leaders overlap, and DeleteRecords or an unclean election may cut a
//! segment. A table must have each record once, so a file is in the table only if all its rows lie
//! within its own offsets. A newer upload ends later, so entries take their offsets in the order of their ends.

use std::hash::{Hash, Hasher};

use siphasher::sip::SipHasher13;
use strandline_metadata::RemoteLogImage;
use strandline_table::FileFacts;
use strandline_types::{EpochStart, Offset, RemoteLogSegmentMetadata};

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
    entries.sort_by_key(|entry| (entry.end_offset, entry.base_offset, entry.id));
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
        start = entry.end_offset;
    }
    spans
}

pub fn spans_of_log(log: &RemoteLogImage) -> Vec<Span> {
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    spans_of(log.readable(), log_start)
}

/// The offset from which a new file that ends at `end_offset` gets rows. The file replaces `inputs`.
///
/// A manifest page that has taken in an input meanwhile does not count. An offset that is too low
/// costs a rewrite, but one that is too high would go unnoticed by [`Span::may_not_fit`].
pub fn rows_start(
    log: &RemoteLogImage,
    end_offset: Offset,
    inputs: &[RemoteLogSegmentMetadata],
) -> Offset {
    let others = log.readable().filter(|entry| {
        let stands_for = |input: &RemoteLogSegmentMetadata| {
            let offsets = entry.base_offset..entry.end_offset;
            input.id == entry.id || entry.page().is_some() && offsets.contains(&input.base_offset)
        };
        entry.end_offset < end_offset && !inputs.iter().any(stands_for)
    });
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    others.fold(log_start, |start, entry| start.max(entry.end_offset))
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
            && (self.may_be_truncated || self.start > self.entry.base_offset)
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
