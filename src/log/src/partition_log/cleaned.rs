//! Putting compacted segments in the place of those from which they were made.
//!
//! Crash consistency: `compaction/swap.rs` has the steps. Offsets, lineage, producers, high watermark and recovery point of
//! the log stay as they are.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline_types::Offset;

use super::PartitionLog;
use crate::compaction::{CleanedGroup, OnStep};
use crate::error::LogError;
use crate::segment::Segment;

impl PartitionLog {
    /// Lets a group of compacted segments take the place of the old ones, which readers of earlier views keep. Returns
    /// `false`, and removes the new files, if the log was truncated, deleted from or moved since they were written.
    ///
    /// After [`LogError::Unfinished`] the partition must go offline: the next start finishes the exchange.
    pub fn replace_cleaned(&mut self, group: CleanedGroup) -> Result<bool, LogError> {
        self.replace_cleaned_by_steps(group, &mut || ())
    }

    pub(crate) fn replace_cleaned_by_steps(
        &mut self,
        mut group: CleanedGroup,
        on_step: &mut OnStep<'_>,
    ) -> Result<bool, LogError> {
        let Some((place, end_offset)) = self.place_of(&group) else {
            return Ok(false);
        };
        self.epoch_checkpoint.store_new_epochs()?;
        for input in &group.inputs {
            input.segment.keep_files_open()?;
        }
        group.files.replace(end_offset, on_step)?;
        let mut new = Vec::with_capacity(group.files.bases().len());
        for base_offset in group.files.bases() {
            let segment = Segment::open(&self.directory, *base_offset);
            let segment = segment.map_err(|error| error.unfinished(&self.directory))?;
            // The next flush covers the segment once more, and lets the flush journal forget an earlier file with the same
            // identity.
            segment.new_in_directory.store(true, Ordering::Release);
            segment.note_unsent();
            new.push(Arc::new(segment));
        }
        self.unflushed
            .retain(|s| !group.inputs.iter().any(|old| Arc::ptr_eq(&old.segment, s)));
        self.unflushed.extend(new.iter().cloned());
        self.unflushed
            .make_contiguous()
            .sort_by_key(|segment| segment.base_offset);
        let old = self.segments.get(place.clone()).unwrap_or_default();
        self.removed.note(old, end_offset);
        let (before, behind) = (
            self.segments.iter().take(place.start),
            self.segments.iter().skip(place.end),
        );
        self.segments = before.cloned().chain(new).chain(behind.cloned()).collect();
        self.shared_segments = Arc::new(self.segments.clone());
        Ok(true)
    }

    /// Where the old segments of a group lie, and where they end. `None` if the log has changed there.
    fn place_of(&self, group: &CleanedGroup) -> Option<(Range<usize>, Offset)> {
        let first = group.inputs.first()?;
        let from = self.segments.iter().position(|s| first.is(s))?;
        let to = from + group.inputs.len();
        let here = self.segments.get(from..to)?;
        // The active segment, which is never cleaned, follows at the latest.
        let next = self.segments.get(to)?;
        let is_same = group.inputs.iter().zip(here).all(|(old, s)| old.is(s));
        is_same.then_some((from..to, next.base_offset))
    }
}
