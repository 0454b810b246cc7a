//! One Fetch request for the reads of a search that have the same leader.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_metadata::TopicImage;

use super::merge::Read;
use crate::console::error::{check, only};
use crate::console::offsets::Isolation;
use crate::console::{ConsoleError, UserClient};

const FETCH_WAIT_MS: i32 = 200;
const MIN_PAUSE_MS: i32 = 10;

pub(super) fn record_bytes(data: &PartitionData) -> u64 {
    data.records.as_ref().map_or(0, Bytes::len) as u64
}

impl UserClient {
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
            at.map(|at| fetched.swap_remove(at)).unwrap_or_default()
        });
        Ok(ordered.collect())
    }
}
