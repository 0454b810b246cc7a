//! Finds the batch of a timestamp in a remote segment with a few small GETs (ADR 87).
//!
//! | module | job |
//! |---|---|
//! | `search` | the steps from the side object's table to the batch, and their checks |
//! | `index` | finds an entry of an index without reading the whole index |
//! | `ranges` | downloads ranges, and keeps them for the rest of the search |
//! | `results` | remembers the records that recent lookups have found |
//!
//! No chunk checksum covers such ranges, so the search checks them in other ways. A failed check is
//! never an error: the caller then reads whole chunks, with [`Tier::find_timestamp`].

mod index;
mod ranges;
mod results;
mod search;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use strandline_node::lanes::Turn;
use strandline_tiering::cache::{ChunkCache, FetchError};
use strandline_types::{ObjectKind, Offset, RemoteLogSegmentMetadata, TimestampMs};

use crate::Tier;
use ranges::Objects;
#[doc(hidden)]
pub use results::{LookupKey, LookupResults};
use search::first_batch;

/// A larger range is downloaded only with a [`LargeTurn`].
const SMALL_RANGE_BYTES: u64 = 272 << 10;

/// A turn that is requested only when it is awaited, and that lasts until its last clone is dropped.
#[doc(hidden)]
pub type LargeTurn = Shared<BoxFuture<'static, Arc<Turn>>>;

#[doc(hidden)]
#[derive(Debug, PartialEq, Eq)]
pub enum RangeLookup {
    Batch(Bytes),
    NoBatch,
    /// A check has failed, the batch is too large or too far, version 0.1 wrote the indexes, or the
    /// segment is a Parquet file.
    NeedsChunks,
}

struct Bucket {
    cache: ChunkCache,
    large_turn: LargeTurn,
}

impl Objects for Bucket {
    fn get<'a>(
        &'a self,
        segment: &'a RemoteLogSegmentMetadata,
        kind: ObjectKind,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>> {
        async move {
            if range.end.saturating_sub(range.start) > SMALL_RANGE_BYTES {
                drop(self.large_turn.clone().await);
            }
            self.cache.download_range(segment, kind, range).await
        }
        .boxed()
    }
}

impl Tier {
    /// The first batch with offsets from `from` on that has a record at or after `timestamp_ms`.
    /// `earlier_ms` guesses the segment's first timestamp, or is negative. Ends its GETs when dropped.
    #[doc(hidden)]
    pub async fn find_in_ranges(
        &self,
        segment: &RemoteLogSegmentMetadata,
        timestamp_ms: TimestampMs,
        from: Offset,
        earlier_ms: TimestampMs,
        large_turn: LargeTurn,
    ) -> Result<RangeLookup, FetchError> {
        let cache = self.reader.cache.clone();
        let bucket = Bucket { cache, large_turn };
        let segment = segment.clone();
        let lookup =
            async move { first_batch(&bucket, &segment, timestamp_ms, from, earlier_ms).await };
        self.reader.cache.run_lookup(lookup).await
    }

    /// The segments of a manifest page. Ends its GET when dropped.
    #[doc(hidden)]
    pub async fn segments_for_lookup(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, FetchError> {
        let cache = self.reader.cache.clone();
        let entry = entry.clone();
        let lookup = async move { Ok(cache.page_for_lookup(&entry).await?.named_by(&entry)) };
        self.reader.cache.run_lookup(lookup).await
    }
}
