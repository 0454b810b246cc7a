//! Single reads and lookups in a partition's remote segments.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use strandline_metadata::ClusterImage;
use strandline_node::runtime::clock::monotonic;
use strandline_tiering::cache::FetchError;
use strandline_tiering::lineage::holder;
use strandline_tiering::reader::RemoteRecords;
use strandline_types::{
    EpochStart, Offset, RemoteLogSegmentMetadata, TimestampMs, TopicIdPartition,
};

use crate::Tier;

impl Tier {
    /// Whole batches from `offset` on; `None` if no readable segment of the log's `lineage` holds it.
    pub async fn read(
        &self,
        image: &ClusterImage,
        partition: TopicIdPartition,
        lineage: &[EpochStart],
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Option<RemoteRecords>, FetchError> {
        let Some(log) = image.remote_log(partition) else {
            return Ok(None);
        };
        self.reader.read_log(log, lineage, offset, max_bytes).await
    }

    /// The first offset from `offset` on that no remote segment of this lineage covers.
    #[doc(hidden)]
    pub fn end_of_remote_range(
        image: &ClusterImage,
        partition: TopicIdPartition,
        lineage: &[EpochStart],
        offset: Offset,
    ) -> Offset {
        let mut at = offset;
        if let Some(log) = image.remote_log(partition) {
            while let Some((_, until)) = holder(log.readable_around(at), at, lineage) {
                at = until;
            }
        }
        at
    }

    /// The first batch of a segment that may hold a record at or after a timestamp.
    pub async fn find_timestamp(
        &self,
        segment: &RemoteLogSegmentMetadata,
        timestamp_ms: TimestampMs,
        from: Offset,
    ) -> Result<Option<Bytes>, FetchError> {
        self.reader
            .find_timestamp(segment, timestamp_ms, from)
            .await
    }

    /// Counts a failed read. If the caller may log it, returns the number of the partition's
    /// failures that were not logged.
    pub fn read_failed(&self, partition: TopicIdPartition) -> Option<u64> {
        self.failed_reads.fetch_add(1, Ordering::Relaxed);
        self.read_lines.lock().line(partition, monotonic())
    }

    /// As [`Self::read_failed`], and lets the status report a missing or corrupt object.
    #[doc(hidden)]
    pub fn note_read_error(
        &self,
        partition: TopicIdPartition,
        offset: Offset,
        error: &FetchError,
    ) -> Option<u64> {
        let now = std::time::Instant::now();
        self.failing_reads
            .lock()
            .note(partition, offset, error, now);
        self.read_failed(partition)
    }
}
