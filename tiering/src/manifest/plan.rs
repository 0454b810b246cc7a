//! Which entries the next page takes in. Pure.

use std::ops::Range;

use strandline_types::{EpochStart, RemoteLogSegmentMetadata};

use crate::upload::PART_BYTES;

/// Segments of a page.
const PAGE_SEGMENTS: u64 = 1000;
/// The newest entries, which stay in the quorum: takeovers and followers ask for them.
const LIVE_ENTRIES: usize = 8;
/// A page is one request, and is written when its segments have cost so many.
const REQUESTS: u64 = 256;

/// The requests that wrote a segment.
fn requests(segment: &RemoteLogSegmentMetadata) -> u64 {
    let side = 1;
    match segment.log_bytes().div_ceil(PART_BYTES as u64) {
        0 | 1 => 1 + side,
        // Create and complete.
        parts => parts + 2 + side,
    }
}

/// Segments that one page can hold.
struct Run {
    entries: Range<usize>,
    end_offset: i64,
    segments: u64,
    requests: u64,
    lineage: Vec<EpochStart>,
}

impl Run {
    fn begin(at: usize) -> Self {
        Self {
            entries: at..at,
            end_offset: i64::MIN,
            segments: 0,
            requests: 0,
            lineage: Vec::new(),
        }
    }

    /// Takes the next entry in, if it goes on where the run ends and tells the same history.
    fn take(&mut self, entry: &RemoteLogSegmentMetadata) -> bool {
        let epochs = &entry.segment_leader_epochs;
        let (base, end) = (entry.base_offset, entry.end_offset);
        let goes_on = self.entries.is_empty() || base <= self.end_offset;
        // A page that is more than half full would leave the few behind it that still fit alone.
        let is_full = entry.page().is_some() && entry.segment_count() > PAGE_SEGMENTS / 2;
        let fits = !entry.is_gap()
            && entry.bundle().is_none()
            && !is_full
            && goes_on
            && self.segments + entry.segment_count() <= PAGE_SEGMENTS
            && EpochStart::first_difference(&self.lineage, epochs, base, end).is_none();
        if !fits {
            return false;
        }
        let last = self.lineage.last().map(|last| last.epoch);
        let newer = epochs.iter().filter(|e| Some(e.epoch) > last);
        self.lineage.extend(newer.copied());
        self.end_offset = self.end_offset.max(end);
        self.segments += entry.segment_count();
        self.requests += match entry.page() {
            Some(_) => 0,
            None => requests(entry),
        };
        self.entries.end += 1;
        true
    }
}

/// The entries of which the next page is made, as positions in `readable`, which is sorted by base
/// offset. A page that is not full is written again with more segments.
pub fn plan_page(readable: &[&RemoteLogSegmentMetadata]) -> Option<Range<usize>> {
    let old = readable.len().saturating_sub(LIVE_ENTRIES);
    let mut run = Run::begin(0);
    for (at, entry) in readable.iter().take(old).enumerate() {
        if !run.take(entry) {
            if run.requests >= REQUESTS {
                break;
            }
            run = Run::begin(at);
            if !run.take(entry) {
                run = Run::begin(at + 1);
            }
        }
    }
    // Where a page ends, another begins: entries of one base offset stay together.
    let base = |at: usize| readable.get(at).map(|entry| entry.base_offset);
    while !run.entries.is_empty() && base(run.entries.end) == base(run.entries.end - 1) {
        run.entries.end -= 1;
    }
    // A page alone would be written again and again.
    let mut entries = readable.get(run.entries.clone()).unwrap_or_default().iter();
    let is_worth_it = run.requests >= REQUESTS && entries.any(|entry| entry.page().is_none());
    is_worth_it.then_some(run.entries)
}
