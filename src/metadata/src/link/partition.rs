//! The gaps, faults and repairs of single partitions of a mirror.

use minicbor::{Decode, Encode};
use strandline_types::{Offset, TimestampMs};

use super::{Mirror, MirrorState};

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct MirrorPartition {
    /// The partition is not copied until a repair.
    #[n(0)]
    pub fault: Option<PartitionFault>,
    /// The number of offsets that the source has deleted before they were copied.
    #[n(1)]
    pub skipped_offsets: i64,
    /// The end of the last gap.
    #[n(2)]
    pub skipped_end_offset: Offset,
    /// An operator has accepted that records or tombstones from before this time may be missing.
    #[n(3)]
    pub accepted_ms: TimestampMs,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct PartitionFault {
    #[n(0)]
    pub kind: FaultKind,
    #[n(1)]
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub enum FaultKind {
    /// The source has deleted records that this cluster would have kept or read.
    #[n(0)]
    Gap(#[n(0)] SkippedOffsets),
    /// The source may have removed tombstones before they were copied.
    #[n(1)]
    Compacted,
    /// The source was truncated, so the mirror ends with records that the source has lost.
    #[n(2)]
    Diverged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct SkippedOffsets {
    #[n(0)]
    pub start_offset: Offset,
    #[n(1)]
    pub end_offset: Offset,
}

/// An operator's decision about a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub enum Repair {
    /// Up to this offset, at this time.
    #[n(0)]
    AcceptGap(#[n(0)] Offset, #[n(1)] TimestampMs),
    /// At this time.
    #[n(1)]
    AcceptCompaction(#[n(0)] TimestampMs),
    /// Deletes the mirror's records from the first offset on. The source has other records from
    /// the second, which is not lower.
    #[n(2)]
    Truncate(#[n(0)] Offset, #[n(1)] Offset),
}

impl MirrorPartition {
    /// Counts no offset twice, because a new leader finds the same gap again.
    pub(crate) fn skip(&mut self, gap: SkippedOffsets) {
        let start_offset = gap.start_offset.max(self.skipped_end_offset);
        let count = gap.end_offset.saturating_sub(start_offset).max(0);
        self.skipped_offsets = self.skipped_offsets.saturating_add(count);
        self.skipped_end_offset = self.skipped_end_offset.max(gap.end_offset);
    }
}

impl Mirror {
    /// `None` if the partition has never had a gap or a fault.
    #[doc(hidden)]
    pub fn partition(&self, number: i32) -> Option<&MirrorPartition> {
        self.partitions.as_ref()?.get(&number)
    }

    pub(crate) fn partition_mut(&mut self, number: i32) -> &mut MirrorPartition {
        let partitions = self.partitions.get_or_insert_default();
        partitions.entry(number).or_default()
    }

    /// The partitions that wait for a repair.
    #[doc(hidden)]
    pub fn faults(&self) -> impl Iterator<Item = (i32, &PartitionFault)> {
        let partitions = self.partitions.iter().flatten();
        let faults = partitions.filter_map(|(number, one)| Some((*number, one.fault.as_ref()?)));
        faults.filter(|_| self.is_read_only())
    }

    #[doc(hidden)]
    pub fn copies_partition(&self, number: i32) -> bool {
        self.state.copies() && self.partition(number).is_none_or(|one| one.fault.is_none())
    }

    /// The reason why the mirror, or one of its partitions, is no longer copied.
    #[doc(hidden)]
    pub fn failure(&self) -> Option<String> {
        if self.state == MirrorState::Failed {
            return Some(self.reason.clone().unwrap_or_default());
        }
        let (number, first) = self.faults().next()?;
        let more = match self.faults().count() {
            1 => String::new(),
            count => format!(" ({count} partitions have failed)"),
        };
        Some(format!("partition {number}: {}{more}", first.reason))
    }

    #[doc(hidden)]
    pub fn skipped_offsets(&self) -> i64 {
        let partitions = self.partitions.iter().flatten();
        partitions.fold(0, |sum, (_, one)| one.skipped_offsets.saturating_add(sum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_that_is_found_again_or_grows_is_counted_once() {
        let mut partition = MirrorPartition::default();
        for (start_offset, end_offset) in [(10, 20), (10, 20), (10, 25), (10, 15), (40, 41)] {
            partition.skip(SkippedOffsets {
                start_offset,
                end_offset,
            });
        }
        assert_eq!(partition.skipped_offsets, 16);
    }
}
