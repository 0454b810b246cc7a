//! Manifest pages: the metadata of old segments, in immutable objects of the bucket. The quorum keeps one entry for a page. The
//! entry has the offsets, the lineage, the bytes and the largest timestamp of all its segments, so only a reader of records, and
//! retention of the oldest, ever need the page itself.
//!
//! A page object is `STRPAGE1` and CBOR: the segments, sorted by base offset, without a hole between them. Its length and
//! CRC-32C are in the quorum. The page never changes, but its entry does: retention raises the
//! entry's start above expired segments, and a truncation lowers its end to the point of
//! divergence. See [`ManifestPage::named_by`].

mod plan;
mod rebuild;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use strandline_types::{
    BrokerId, Contents, EpochStart, Extent, LeaderEpoch, Offset, OldestSegment, PageSummary,
    RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState, TimestampMs, TopicId,
};
use thiserror::Error;

use crate::lineage;
use crate::planner::distinct_bytes;
pub use plan::plan_page;
pub use rebuild::{ListedObject, RebuildError, page_objects, rebuild, rebuild_in};

const MAGIC: &[u8; 8] = b"STRPAGE1";

/// Bytes that are no manifest page of this release.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum PageError {
    #[error("not a manifest page")]
    Magic,
    #[error("a manifest page that cannot be read: {0}")]
    Content(String),
    #[error("a manifest page of another partition, or one that is not in order")]
    Order,
}

/// The segments of a page, sorted by base offset.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ManifestPage {
    #[n(0)]
    segments: Vec<RemoteLogSegmentMetadata>,
}

/// Segments that are taken out of a page, and the page's entry without them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    pub segments: Vec<RemoteLogSegmentMetadata>,
    /// `None`: nothing is left.
    pub rest: Option<RemoteLogSegmentMetadata>,
}

impl ManifestPage {
    /// A page with these segments; `None` if they are none, or not of one partition.
    pub fn new(mut segments: Vec<RemoteLogSegmentMetadata>) -> Option<Self> {
        segments.sort_by_key(|s| (s.base_offset, s.id));
        let partition = segments.first()?.partition;
        let fits = |s: &RemoteLogSegmentMetadata| {
            s.partition == partition && matches!(s.contents, Contents::Segment { .. })
        };
        segments.iter().all(fits).then_some(Self { segments })
    }

    pub fn encode(&self) -> Bytes {
        let cbor = minicbor::to_vec(self).expect("a page encodes to memory");
        [&MAGIC[..], &cbor].concat().into()
    }

    pub fn decode(object: &[u8]) -> Result<Self, PageError> {
        let cbor = object.strip_prefix(MAGIC).ok_or(PageError::Magic)?;
        let page: Self =
            minicbor::decode(cbor).map_err(|error| PageError::Content(error.to_string()))?;
        let in_order = page.segments.is_sorted_by_key(|s| (s.base_offset, s.id));
        let checked = Self::new(page.segments).filter(|_| in_order);
        checked.ok_or(PageError::Order)
    }

    pub fn segments(&self) -> &[RemoteLogSegmentMetadata] {
        &self.segments
    }

    /// The page as a topic sees it that may have borrowed it.
    pub fn seen_by(mut self, topic_id: TopicId) -> Self {
        for segment in self
            .segments
            .iter_mut()
            .filter(|segment| segment.partition.topic_id != topic_id)
        {
            *segment = segment.borrowed_by(topic_id);
        }
        self
    }

    /// Bytes that this takes in memory.
    pub fn weight(&self) -> usize {
        let each = size_of::<RemoteLogSegmentMetadata>() + 2 * size_of::<Extent>();
        let epochs = self.segments.iter().map(|s| s.segment_leader_epochs.len());
        self.segments.len() * each + epochs.sum::<usize>() * size_of::<EpochStart>()
    }

    /// Segments that the entry has not given out yet.
    pub fn left(&self, entry: &RemoteLogSegmentMetadata) -> &[RemoteLogSegmentMetadata] {
        let given = |s: &RemoteLogSegmentMetadata| s.base_offset < entry.base_offset;
        let first = self.segments.partition_point(given);
        self.segments.get(first..).unwrap_or_default()
    }

    /// Whether the page, as its entry stands, is all that names a segment.
    pub fn names(&self, entry: &RemoteLogSegmentMetadata, id: RemoteLogSegmentId) -> bool {
        self.left(entry).iter().any(|segment| segment.id == id)
    }

    /// The segments that the page's entry names, shortened where it ends.
    pub fn named_by(&self, entry: &RemoteLogSegmentMetadata) -> Vec<RemoteLogSegmentMetadata> {
        let left = self.left(entry).iter();
        let named = left.take_while(|s| s.base_offset < entry.end_offset);
        let shortened = named.cloned().map(|mut segment| {
            if segment.end_offset > entry.end_offset {
                segment.end_offset = entry.end_offset;
                let epochs = &mut segment.segment_leader_epochs;
                epochs.retain(|e| e.start_offset < entry.end_offset);
            }
            segment
        });
        shortened.collect()
    }

    /// As [`lineage::holder`], among the segments that the entry names.
    pub fn holder(
        &self,
        entry: &RemoteLogSegmentMetadata,
        offset: Offset,
        log: &[EpochStart],
    ) -> Option<(&RemoteLogSegmentMetadata, Offset)> {
        let left = self.left(entry);
        let around = left.partition_point(|s| s.base_offset <= offset);
        let around = left.get(..around).unwrap_or_default();
        let (segment, until) = lineage::holder(around.iter(), offset, log)?;
        let until = until.min(entry.end_offset);
        (until > offset).then_some((segment, until))
    }

    /// Takes out the oldest segments: those that begin below `until`, but not many more than `most` at once.
    pub fn take(&self, entry: &RemoteLogSegmentMetadata, until: Offset, most: usize) -> Taken {
        let left = self.left(entry);
        let mut count = left.partition_point(|s| s.base_offset < until).min(most);
        // The entry's start tells what is left, so segments that begin at the same offset go together.
        let base = |at: usize| left.get(at).map(|s| s.base_offset);
        while count > 0 && base(count).is_some() && base(count) == base(count - 1) {
            count += 1;
        }
        let (taken, kept) = left.split_at_checked(count).unwrap_or((left, &[]));
        let kept = Self {
            segments: kept.to_vec(),
        };
        let named = kept.named_by(entry);
        let own = entry.page().map(|page| page.extent.clone());
        let rest = own.and_then(|extent| sum_up(entry, &named, extent));
        let segments = match rest {
            Some(_) => taken,
            // The segments above a truncation are released together with the last one.
            None => left,
        };
        Taken {
            segments: segments.to_vec(),
            rest,
        }
    }
}

/// The entry of a page that a leader is about to write: `extent` is the page's place.
pub fn entry_of(
    id: RemoteLogSegmentId,
    page: &ManifestPage,
    extent: Extent,
    (broker_id, leader_epoch): (BrokerId, LeaderEpoch),
    now_ms: TimestampMs,
) -> Option<RemoteLogSegmentMetadata> {
    let first = page.segments.first()?;
    let end_offset = page.segments.iter().map(|s| s.end_offset).max()?;
    // The pages of a topic that has never had the format are not read for a conversion.
    let mut formats = page.segments.iter().map(|segment| segment.id.format());
    let like = RemoteLogSegmentMetadata {
        id: formats
            .find(|format| format.is_parquet())
            .map_or(id, |format| id.in_format(format)),
        end_offset,
        broker_id,
        leader_epoch,
        event_timestamp_ms: now_ms,
        state: RemoteLogSegmentState::CopySegmentFinished,
        ..first.clone()
    };
    sum_up(&like, &page.segments, extent)
}

/// An entry like `like` that stands for these segments.
fn sum_up(
    like: &RemoteLogSegmentMetadata,
    segments: &[RemoteLogSegmentMetadata],
    extent: Extent,
) -> Option<RemoteLogSegmentMetadata> {
    let first = segments.first()?;
    let newest = segments.iter().map(|s| s.max_timestamp_ms).max()?;
    // Where the timestamps of one are not known, those of the page are not.
    let is_known = segments.iter().all(|s| s.max_timestamp_ms >= 0);
    Some(RemoteLogSegmentMetadata {
        base_offset: first.base_offset,
        max_timestamp_ms: if is_known { newest } else { -1 },
        segment_leader_epochs: lineage::lineage_of(segments),
        contents: Contents::Page(PageSummary {
            extent,
            segments: u32::try_from(segments.len()).unwrap_or(u32::MAX),
            log_bytes: distinct_bytes(segments, first.base_offset),
            oldest: OldestSegment {
                end_offset: first.end_offset,
                max_timestamp_ms: first.max_timestamp_ms,
                event_timestamp_ms: first.event_timestamp_ms,
                log_bytes: first.log_bytes(),
            },
        }),
        ..like.clone()
    })
}

#[cfg(test)]
mod tests;
