//! Recognises sequential readers: a fetch that continues an earlier one. Fetches do not name their consumer.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use strandline_types::{Offset, TopicIdPartition};
use tokio::time::Instant;

const PARTITIONS: u64 = 16_384;
const READERS_OF_PARTITION: usize = 32;
const CENSUS_PERIOD: Duration = Duration::from_secs(3);
const IDLE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    /// Of the last read.
    start: Offset,
    next: Offset,
    pub last_bytes: u64,
    /// The bytes of all reads before the last one.
    pub bytes: u64,
    pub began: Instant,
    /// The census that has counted this reader.
    counted: Option<Instant>,
    /// The sequential readers of all partitions; at least one.
    pub readers: u64,
}

/// Counts the readers of the current period, and remembers those of the last.
struct Census {
    began: Instant,
    current: u64,
    last: u64,
}

pub(crate) struct Cursors {
    partitions: Cache<TopicIdPartition, Arc<Mutex<Vec<Cursor>>>>,
    census: Mutex<Census>,
}

impl Cursors {
    pub fn new() -> Self {
        Self {
            partitions: Cache::builder()
                .max_capacity(PARTITIONS)
                .eviction_policy(EvictionPolicy::lru())
                .time_to_idle(IDLE)
                .build(),
            census: Mutex::new(Census {
                began: Instant::now(),
                current: 0,
                last: 0,
            }),
        }
    }

    /// Notes a read. A consumer may use only a part of a response, so its next read may begin within the last one.
    pub fn advance(
        &self,
        partition: TopicIdPartition,
        Range { start, end: next }: Range<Offset>,
        last_bytes: u64,
    ) -> Cursor {
        let cursors = self.partitions.get_with(partition, Arc::default);
        let mut cursors = cursors.lock().unwrap_or_else(PoisonError::into_inner);
        let last = cursors
            .extract_if(.., |last| (last.start..=last.next).contains(&start))
            .next();
        let (bytes, began) = last.map_or((0, Instant::now()), |last| {
            (
                last.bytes.saturating_add(if start > last.start {
                    last.last_bytes
                } else {
                    0
                }),
                last.began,
            )
        });
        let mut census = self.census.lock().unwrap_or_else(PoisonError::into_inner);
        if census.began.elapsed() > CENSUS_PERIOD {
            *census = Census {
                began: Instant::now(),
                current: 0,
                last: census.current,
            };
        }
        let counted = (bytes > 0).then_some(census.began);
        census.current += u64::from(counted > last.and_then(|last| last.counted));
        let cursor = Cursor {
            counted,
            readers: census.current.max(census.last).max(1),
            start,
            next,
            last_bytes,
            bytes,
            began,
        };
        cursors.insert(0, cursor);
        cursors.truncate(READERS_OF_PARTITION);
        cursor
    }
}
