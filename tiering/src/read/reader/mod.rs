//! Single reads and lookups in remote segments. Consumers read through [`crate::streams`].

mod open;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use strandline_metadata::RemoteLogImage;
use strandline_types::{
    EpochStart, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata, TimestampMs,
};

pub(crate) use open::{Batches, OpenSegment};

use crate::lineage::holder;
use crate::read::cache::{ChunkCache, FetchError};
use crate::side::{SectionKind, SegmentIndex, SideObject};

/// The fields of a batch that the reader needs. The caller brings the decoder: this crate does not know Kafka's format.
#[derive(Clone, Copy, Debug)]
pub struct BatchOutline {
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp_ms: TimestampMs,
    /// Bytes of the whole batch.
    pub size: u64,
}

/// Decodes the first [`HEADER_BYTES`] of a batch; `None` if they are no batch header.
pub type DecodeHeader = fn(&[u8]) -> Option<BatchOutline>;

/// Bytes that a header needs.
pub const HEADER_BYTES: u64 = 61;

/// Whole batches, in order, as slices of chunks. A batch may span two slices.
#[derive(Clone, Debug, Default)]
pub struct RemoteRecords {
    pub slices: Vec<Bytes>,
    pub bytes: usize,
    /// The offset at which reading may continue.
    pub next_offset: Offset,
    /// The segment's [`SectionKind::AbortedTransactions`].
    pub aborted_transactions: Bytes,
}

/// Reads remote segments through the cache.
#[derive(Clone)]
pub struct RemoteReader {
    pub cache: ChunkCache,
    pub decode: DecodeHeader,
}

/// A segment, and the offsets for which it has the log's history.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    /// The segment or its manifest page.
    pub entry: RemoteLogSegmentId,
    pub segment: Arc<RemoteLogSegmentMetadata>,
    pub offsets: Range<Offset>,
}

impl RemoteReader {
    /// Whole batches from the one that holds `offsets.start` on: at most `max_bytes`, but at least one, and none that
    /// begins at `offsets.end` or beyond, where the segment may hold another history. Empty only if the segment holds
    /// no record in that range. `_next` is not used.
    pub async fn read(
        &self,
        segment: &RemoteLogSegmentMetadata,
        offsets: Range<Offset>,
        max_bytes: usize,
        _next: Option<&RemoteLogSegmentMetadata>,
    ) -> Result<RemoteRecords, FetchError> {
        let mut open = self.open(segment, &*self.cache.side_head(segment).await?);
        let start = open.find_offset(offsets.start).await?;
        let batches = open
            .batches(start..u64::MAX, offsets.clone(), max_bytes as u64)
            .await?;
        Ok(RemoteRecords {
            aborted_transactions: open.index.aborted_transactions.clone(),
            bytes: batches.bytes as usize,
            next_offset: batches.end_offset().unwrap_or(offsets.end),
            slices: batches.slices,
        })
    }

    /// Whole batches from `offset` on; `None` if no readable segment of the log's `lineage` has any.
    pub async fn read_log(
        &self,
        log: &RemoteLogImage,
        lineage: &[EpochStart],
        mut offset: Offset,
        max_bytes: usize,
    ) -> Result<Option<RemoteRecords>, FetchError> {
        // A segment may end in offsets that hold no record; the next one then has the first.
        while let Some(found) = self.holder(log, offset, lineage).await? {
            offset = found.offsets.end;
            if !found.segment.is_gap() {
                let records = self
                    .read(&found.segment, found.offsets, max_bytes, None)
                    .await?;
                if records.bytes > 0 {
                    return Ok(Some(records));
                }
            }
        }
        Ok(None)
    }

    /// See [`holder`]. Reads the manifest page that has the segment's metadata.
    pub(crate) async fn holder(
        &self,
        log: &RemoteLogImage,
        offset: Offset,
        lineage: &[EpochStart],
    ) -> Result<Option<Holder>, FetchError> {
        let Some((entry, until)) = holder(log.readable_around(offset), offset, lineage) else {
            return Ok(None);
        };
        let page;
        let (segment, end) = if entry.page().is_some() {
            page = self.cache.needed_page(entry).await?;
            page.holder(entry, offset, lineage)
                .ok_or_else(|| FetchError::Page {
                    key: entry.id.to_string(),
                    reason: format!("the manifest page has no segment with offset {offset}"),
                })?
        } else {
            (entry, until)
        };
        Ok(Some(Holder {
            entry: entry.id,
            segment: Arc::new(segment.clone()),
            offsets: offset..end.min(until),
        }))
    }

    /// The leader epochs (`leader-epoch-checkpoint`) and the producer state (`.snapshot`) at the
    /// segment's end, for a replica whose log begins after the segment.
    pub async fn state_at_end(
        &self,
        segment: &RemoteLogSegmentMetadata,
    ) -> Result<(Bytes, Bytes), FetchError> {
        let side = self.cache.side_head(segment).await?;
        let section = |kind| side.section(kind).unwrap_or_default();
        Ok((
            section(SectionKind::LeaderEpochs),
            section(SectionKind::ProducerSnapshot),
        ))
    }

    /// The bytes of the first batch at or after `from` that may hold a record with `timestamp_ms` or later.
    /// Reads whole chunks, and ends its requests when it is dropped.
    pub async fn find_timestamp(
        &self,
        segment: &RemoteLogSegmentMetadata,
        timestamp_ms: TimestampMs,
        from: Offset,
    ) -> Result<Option<Bytes>, FetchError> {
        if segment.is_gap() {
            return Ok(None);
        }
        let reader = self.clone();
        let segment = Arc::new(segment.clone());
        let lookup = async move {
            let side = reader.cache.side_head_for_lookup(&segment).await?;
            let mut open = reader.open(&segment, &side).for_lookup();
            let first = side.offset_for_timestamp(segment.base_offset, timestamp_ms);
            let mut position = open.find_offset(first.max(from)).await?;
            let is_wanted =
                |b: &BatchOutline| b.max_timestamp_ms >= timestamp_ms && b.last_offset >= from;
            loop {
                position = open.find(position, is_wanted).await?;
                // The object of a truncated segment holds a diverging history beyond the segment's end.
                let offsets = from..segment.end_offset;
                let found = open.batches(position..position + 1, offsets, u64::MAX);
                let found = found.await?;
                if found.bytes == 0 {
                    return Ok(None);
                }
                // In a block, the batches with that timestamp may all lie before `from`.
                let mut start = 0;
                for (_, end) in &found.ends {
                    let batch = Vec::from_iter(found.slices_of(start..*end)).concat();
                    if (reader.decode)(&batch).is_some_and(|outline| is_wanted(&outline)) {
                        return Ok(Some(batch.into()));
                    }
                    start = *end;
                }
                position += found.stored_bytes;
                open.release(position);
            }
        };
        self.cache.run_lookup(lookup).await
    }

    fn open(&self, segment: &RemoteLogSegmentMetadata, side: &SideObject) -> OpenSegment {
        OpenSegment::new(
            self.clone(),
            Arc::new(segment.clone()),
            Arc::new(SegmentIndex::new(segment, side)),
        )
    }
}
