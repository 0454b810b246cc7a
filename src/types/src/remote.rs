//! A segment in the cold tier, as the quorum records it (KIP-405's four-state life cycle).

use std::fmt;

use minicbor::{Decode, Encode};
use uuid::Uuid;

use crate::{BrokerId, Contents, LeaderEpoch, Offset, PageSummary, TimestampMs, TopicIdPartition};

/// Names one *attempt* to copy a segment. A retry gets a new id, so a key in the bucket is never written twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct RemoteLogSegmentId(#[cbor(n(0), with = "crate::cbor::uuid")] pub Uuid);

impl fmt::Display for RemoteLogSegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.simple().fmt(f)
    }
}

/// The format of a log object. The segment's id has it, so the metadata and the keys of objects show
/// it without a request. The Parquet formats need level 5.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RemoteFormat {
    /// The bytes of Kafka's segment file.
    #[default]
    Segment = 0,
    Parquet = 1,
    /// The column `value_json` is filled.
    ParquetWithJson = 2,
}

impl RemoteFormat {
    pub fn is_parquet(self) -> bool {
        self != Self::Segment
    }
}

/// Where a remote segment stands in its life. Readers see `CopySegmentFinished` and nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum RemoteLogSegmentState {
    /// The upload may be under way; its objects may or may not exist.
    #[n(0)]
    CopySegmentStarted,
    /// The log object and the side object exist with the recorded lengths and checksums.
    #[n(1)]
    CopySegmentFinished,
    /// No longer readable; its objects are being removed.
    #[n(2)]
    DeleteSegmentStarted,
    /// Its objects are gone; the record itself is dropped from the image.
    #[n(3)]
    DeleteSegmentFinished,
}

impl RemoteLogSegmentState {
    /// Whether a segment in state `self` may move to `next`. A state may repeat itself, so that a retry is harmless.
    pub fn can_become(self, next: Self) -> bool {
        use RemoteLogSegmentState::{
            CopySegmentFinished as Finished, CopySegmentStarted as Started,
            DeleteSegmentFinished as Deleted, DeleteSegmentStarted as Deleting,
        };
        self == next
            || matches!(
                (self, next),
                (Started, Finished | Deleting) | (Finished, Deleting) | (Deleting, Deleted)
            )
    }
}

/// One step of a leader-epoch lineage: from `start_offset` on, batches carry `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct EpochStart {
    #[n(0)]
    pub epoch: LeaderEpoch,
    #[n(1)]
    pub start_offset: Offset,
}

impl EpochStart {
    /// The epoch that wrote `offset`, in a lineage of ascending entries; `None` below the first of them.
    pub fn epoch_at(lineage: &[Self], offset: Offset) -> Option<LeaderEpoch> {
        let entries = lineage.iter().rev();
        let mut reached = entries.skip_while(|entry| entry.start_offset > offset);
        reached.next().map(|entry| entry.epoch)
    }

    /// The first offset in `[from, end)` that the two lineages ascribe to different epochs. Where one of them does not
    /// know the epoch, nothing contradicts the other.
    pub fn first_difference(
        one: &[Self],
        other: &[Self],
        from: Offset,
        end: Offset,
    ) -> Option<Offset> {
        let starts = one.iter().chain(other).map(|entry| entry.start_offset);
        let steps = starts.chain([from]);
        let steps = steps.filter(|offset| (from..end).contains(offset));
        let differs = |offset: &Offset| {
            let epochs = (Self::epoch_at(one, *offset), Self::epoch_at(other, *offset));
            matches!(epochs, (Some(a), Some(b)) if a != b)
        };
        steps.filter(differs).min()
    }
}

/// One entry of a partition's cold tier: which offsets it holds, where its bytes are and how to check them.
///
/// An entry is a segment, a gap, or a page that holds the metadata of many older segments. A page has the offsets, the lineage and
/// the bytes of all of them, so whoever asks for ranges need not know the difference.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RemoteLogSegmentMetadata {
    #[n(0)]
    pub id: RemoteLogSegmentId,
    #[n(1)]
    pub partition: TopicIdPartition,
    #[n(2)]
    pub base_offset: Offset,
    /// Exclusive.
    #[n(3)]
    pub end_offset: Offset,
    /// Largest record timestamp in the segment.
    #[n(4)]
    pub max_timestamp_ms: TimestampMs,
    /// The leader that copied the segment.
    #[n(5)]
    pub broker_id: BrokerId,
    /// The epoch of the leader that copied the segment. The quorum refuses a stale epoch.
    #[n(6)]
    pub leader_epoch: LeaderEpoch,
    /// Wall clock of the last state change.
    #[n(7)]
    pub event_timestamp_ms: TimestampMs,
    /// Lineage of the segment's batches, first entry at or below `base_offset`.
    #[n(8)]
    pub segment_leader_epochs: Vec<EpochStart>,
    #[n(9)]
    pub state: RemoteLogSegmentState,
    #[n(10)]
    pub contents: Contents,
}

impl RemoteLogSegmentMetadata {
    /// Inclusive last offset.
    pub fn last_offset(&self) -> Offset {
        self.end_offset - 1
    }

    /// Whether the entry marks a gap: it holds no records and has no objects, and says only that no replica has the
    /// records of these offsets any more.
    pub fn is_gap(&self) -> bool {
        matches!(self.contents, Contents::Gap)
    }

    /// The page, if this is one.
    pub fn page(&self) -> Option<&PageSummary> {
        match &self.contents {
            Contents::Page(page) => Some(page),
            _ => None,
        }
    }

    /// Bytes of the segment, or of all segments of a page.
    pub fn log_bytes(&self) -> u64 {
        match &self.contents {
            Contents::Gap => 0,
            Contents::Segment { log, .. } => log.iter().map(|extent| extent.length).sum(),
            Contents::Page(page) => page.log_bytes,
        }
    }

    /// 1, or the number of a page's segments.
    pub fn segment_count(&self) -> u64 {
        self.page().map_or(1, |page| u64::from(page.segments))
    }

    /// The time from which the entry's age is counted.
    pub fn newest_record_ms(&self) -> TimestampMs {
        crate::newest_record_ms(self.max_timestamp_ms, self.event_timestamp_ms)
    }

    /// Whether readers may read the segment.
    pub fn is_readable(&self) -> bool {
        self.state == RemoteLogSegmentState::CopySegmentFinished
    }
}

#[cfg(test)]
mod tests {
    use super::RemoteLogSegmentState::{self, *};

    #[test]
    fn only_the_transitions_of_kip_405_are_legal() {
        let all = [
            CopySegmentStarted,
            CopySegmentFinished,
            DeleteSegmentStarted,
            DeleteSegmentFinished,
        ];
        let legal = |from: RemoteLogSegmentState| {
            all.into_iter()
                .filter(|to| from.can_become(*to))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            legal(CopySegmentStarted),
            [
                CopySegmentStarted,
                CopySegmentFinished,
                DeleteSegmentStarted
            ]
        );
        assert_eq!(
            legal(CopySegmentFinished),
            [CopySegmentFinished, DeleteSegmentStarted]
        );
        assert_eq!(
            legal(DeleteSegmentStarted),
            [DeleteSegmentStarted, DeleteSegmentFinished]
        );
        assert_eq!(legal(DeleteSegmentFinished), [DeleteSegmentFinished]);
    }
}
