//! Reads the records of one partition between two offsets.
//!
//! The range ends when the consumer has passed its last offset, which may hold a transaction
//! marker. A broker that sends nothing is an error, and never the end of the range.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use strandline_wire::ErrorCode;
use strandline_wire::batch::Record;
use strandline_wire::special_timestamp::EARLIEST;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::consumer::{Consumer, ConsumerOptions, OffsetReset};
use crate::error::ClientError;
use crate::offsets::{Isolation, Key};

const POLL: Duration = Duration::from_millis(10);
/// The offsets in the first step of a search backwards. Each further step is eight times as long.
const FIRST_STEP: i64 = 16;

#[doc(hidden)]
pub struct PartitionReader {
    consumer: Consumer,
    key: Key,
    ready: VecDeque<Record>,
    unread: Range<i64>,
    timeout: Duration,
}

#[doc(hidden)]
impl PartitionReader {
    /// The range must not end after the last offset that `isolation` can read.
    pub fn new(cluster: &Arc<Cluster>, key: &Key, range: Range<i64>, isolation: Isolation) -> Self {
        let options = ConsumerOptions {
            reset: OffsetReset::None,
            // The records exist; a fetch that waits at the end of the log would hold up the next request.
            max_wait: POLL,
            read_committed: isolation == Isolation::ReadCommitted,
            ..ConsumerOptions::default()
        };
        let start = Some(range.start);
        Self {
            consumer: Consumer::assign(cluster.clone(), &key.0, key.1, start, EARLIEST, options),
            key: key.clone(),
            ready: VecDeque::new(),
            unread: range,
            timeout: cluster.options.api_timeout,
        }
    }

    /// The last record in the range.
    pub async fn last(
        cluster: &Arc<Cluster>,
        key: &Key,
        mut range: Range<i64>,
        isolation: Isolation,
    ) -> Result<Option<Record>, ClientError> {
        let mut step = FIRST_STEP;
        let mut last = None;
        while last.is_none() && !range.is_empty() {
            let start = range.start.max(range.end.saturating_sub(step));
            let mut reader = Self::new(cluster, key, start..range.end, isolation);
            while let Some(record) = reader.next().await? {
                last = Some(record);
            }
            range.end = start;
            step = step.saturating_mul(8);
        }
        Ok(last)
    }

    pub async fn next(&mut self) -> Result<Option<Record>, ClientError> {
        let (topic, partition) = &self.key;
        let mut progress_at = Instant::now();
        while self.ready.is_empty() && !self.unread.is_empty() {
            let polled = self.consumer.poll(POLL).await?;
            self.ready = polled.into_iter().map(|c| c.record).collect();
            let position = self.consumer.position(topic, *partition);
            if let Some(position) = position.filter(|position| *position > self.unread.start) {
                self.unread.start = position;
                progress_at = Instant::now();
            } else if progress_at.elapsed() > self.timeout {
                return Err(ClientError::Broker {
                    what: format!("{topic}-{partition}"),
                    code: ErrorCode::RequestTimedOut,
                    message: Some(format!(
                        "offset {} of {topic}-{partition} was not fetched within {:?}",
                        self.unread.start, self.timeout
                    )),
                });
            }
        }
        let record = self.ready.pop_front();
        Ok(record.filter(|record| record.offset < self.unread.end))
    }
}
