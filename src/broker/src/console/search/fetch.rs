//! One Fetch request for the reads of a search that have the same leader, or for a single record.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_metadata::TopicImage;
use strandline_types::Offset;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{Record, Records, split_batches, verify_crc};

use super::merge::Read;
use crate::console::error::{check, only};
use crate::console::offsets::Isolation;
use crate::console::{ConsoleError, UserClient};

const FETCH_WAIT_MS: i32 = 200;
const MIN_PAUSE_MS: i32 = 10;
const RECORD_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn record_bytes(data: &PartitionData) -> u64 {
    data.records.as_ref().map_or(0, Bytes::len) as u64
}

/// Looks at the first batch only. Blocks.
fn find_record(
    bytes: &[u8],
    offset: Offset,
) -> Result<Option<Record>, Box<dyn Error + Send + Sync>> {
    let Some((at, header)) = split_batches(bytes).next().transpose()? else {
        return Ok(None);
    };
    let batch = bytes.get(at..at + header.size()).unwrap_or_default();
    verify_crc(&header, batch)?;
    let mut records = Records::new(header, batch)?;
    while !header.is_control()
        && let Some(record) = records.next_view()?
    {
        if record.offset == offset {
            return Ok(Some(record.to_record()));
        }
    }
    Ok(None)
}

impl UserClient {
    /// The whole record, even if its transaction is open or aborted.
    pub(in crate::console) async fn read_record(
        &self,
        topic: &TopicImage,
        partition: i32,
        offset: Offset,
    ) -> Result<Record, ConsoleError> {
        let place = format!("{}-{partition}", topic.name);
        let missing =
            || ConsoleError::NotFound(format!("{place} has no record at offset {offset}"));
        let unavailable = |reason: String| ConsoleError::Unavailable(format!("{place}: {reason}"));
        let reads = [Read {
            partition,
            offsets: offset..offset.saturating_add(1),
            max_bytes: 1,
        }];
        let fetching = async {
            // A remote record arrives at a later fetch.
            loop {
                let data = only(
                    self.fetch(topic, Isolation::ReadUncommitted, &reads, &mut false)
                        .await?,
                )?;
                if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                    return Err(missing());
                }
                check(data.error_code, None)?;
                match data.records.filter(|bytes| !bytes.is_empty()) {
                    Some(bytes) => return Ok(bytes),
                    None if offset >= data.high_watermark => return Err(missing()),
                    None => {}
                }
            }
        };
        let bytes = tokio::time::timeout(RECORD_TIMEOUT, fetching).await;
        let bytes = bytes.map_err(|_| unavailable("the record was not read in time".into()))??;
        let permit =
            tokio::time::timeout(RECORD_TIMEOUT, super::SEARCHES.take(self.peer.user())).await;
        let permit = permit.map_err(|_| unavailable("too many searches are running".into()))?;
        let finding = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            find_record(&bytes, offset)
        });
        let found = finding
            .await
            .map_err(|error| unavailable(error.to_string()))?;
        found
            .map_err(|error| unavailable(error.to_string()))?
            .ok_or_else(missing)
    }

    /// Returns the data of each read, in their order. Sets `is_throttled` before it waits for a quota,
    /// because the search's time may end during that wait.
    pub(super) async fn fetch(
        &self,
        topic: &TopicImage,
        isolation: Isolation,
        reads: &[Read],
        is_throttled: &mut bool,
    ) -> Result<Vec<PartitionData>, ConsoleError> {
        let Some(first) = reads.first() else {
            return Ok(Vec::new());
        };
        let partitions = reads.iter().map(|read| {
            FetchPartition::default()
                .with_partition(read.partition)
                .with_fetch_offset(read.offsets.start)
                .with_partition_max_bytes(read.max_bytes as i32)
        });
        let request = m::FetchRequest::default()
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(reads.iter().map(|read| read.max_bytes as i32).sum())
            .with_isolation_level(isolation as i8)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic_id(topic.id.0)
                    .with_partitions(partitions.collect()),
            ]);
        let response = self
            .call_broker(self.leader(&topic.name, first.partition)?, 13, request)
            .await?;
        check(response.error_code, None)?;
        let mut fetched = only(response.responses)?.partitions;
        *is_throttled |= response.throttle_time_ms > 0;
        // A user above a quota gets empty responses.
        if fetched.iter().all(|data| record_bytes(data) == 0) {
            let pause_ms = response.throttle_time_ms.max(MIN_PAUSE_MS).unsigned_abs();
            tokio::time::sleep(Duration::from_millis(pause_ms.into())).await;
        }
        let ordered = reads.iter().map(|read| {
            let at = fetched
                .iter()
                .position(|data| data.partition_index == read.partition);
            at.map_or_default(|at| fetched.swap_remove(at))
        });
        Ok(ordered.collect())
    }
}
