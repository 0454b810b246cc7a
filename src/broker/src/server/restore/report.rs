//! The result of a restore, as `--json` prints it.

use std::ops::Range;

use serde::Serialize;
use strandline_metadata::UnplacedTopics;
use strandline_tiering::restore::SalvagedLog;
use strandline_types::{
    Offset, PartitionId, RemoteLogSegmentMetadata, TimestampMs, TopicId, base64_id,
};

use crate::remote::salvage::{NameSource, Salvage, SalvagedTopic, UnusableObject};

const NOT_IN_BUCKET: [&str; 6] = [
    "records from each partition's end offset on; new records get these offsets, and a transaction may be incomplete",
    "topics without remote segments, and partitions behind the last one that has a remote segment",
    "committed offsets, groups and transactional ids",
    "topic settings and replication factors",
    "ACLs, SCRAM users, delegation tokens, quotas and dynamic broker settings",
    "log start offsets and deletions of topics; deleted records whose objects still exist are readable again",
];

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RestoreReport {
    /// `None` after a dry run.
    pub cluster_id: Option<String>,
    pub brokers: u16,
    pub replication_factor: u16,
    /// By name.
    pub topics: Vec<RestoredTopic>,
    pub unusable_objects: Vec<UnusableObject>,
    /// The kinds of data that the bucket does not have.
    pub not_recovered: Vec<&'static str>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RestoredTopic {
    pub topic: String,
    /// As in the bucket's keys.
    pub id: String,
    /// As Kafka's tools print it.
    pub kafka_id: String,
    pub name_source: NameSource,
    /// The name in the bucket, which another topic may have taken.
    pub recorded_name: Option<String>,
    pub was_compacted: bool,
    pub partitions: Vec<RestoredPartition>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RestoredPartition {
    pub partition: PartitionId,
    pub start_offset: Offset,
    /// The offset of the next new record.
    pub end_offset: Offset,
    pub segments: usize,
    pub bytes: u64,
    pub max_timestamp_ms: Option<TimestampMs>,
    pub lost: Vec<OffsetRange>,
    /// The bucket also has records for these offsets that a later leader has replaced.
    pub diverged: Vec<OffsetRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct OffsetRange {
    pub first_offset: Offset,
    pub last_offset: Offset,
}

impl RestoreReport {
    pub(super) fn new(
        salvage: &Salvage,
        unplaced: &UnplacedTopics,
        cluster_id: Option<String>,
        warnings: Vec<String>,
    ) -> Self {
        let mut topics: Vec<_> = salvage
            .topics
            .iter()
            .map(|(id, found)| topic(*id, found))
            .collect();
        topics.sort_by(|a, b| a.topic.cmp(&b.topic));
        Self {
            cluster_id,
            brokers: unplaced.brokers,
            replication_factor: unplaced.replication_factor,
            topics,
            unusable_objects: salvage.unusable.clone(),
            not_recovered: NOT_IN_BUCKET.into(),
            warnings,
        }
    }
}

fn topic(id: TopicId, topic: &SalvagedTopic) -> RestoredTopic {
    let empty = SalvagedLog::default();
    RestoredTopic {
        topic: topic.name.clone(),
        id: id.to_string(),
        kafka_id: base64_id(id.0),
        name_source: topic.name_source,
        recorded_name: topic.recorded_name.clone(),
        was_compacted: topic.was_compacted,
        partitions: (0..topic.partition_count())
            .map(|number| partition(number, topic.logs.get(&number).unwrap_or(&empty)))
            .collect(),
    }
}

fn partition(partition: PartitionId, log: &SalvagedLog) -> RestoredPartition {
    let segments = || log.entries.iter().filter(|entry| !entry.is_gap());
    let range = |offsets: &Range<Offset>| OffsetRange {
        first_offset: offsets.start,
        last_offset: offsets.end.saturating_sub(1),
    };
    RestoredPartition {
        partition,
        start_offset: log.offsets.start,
        end_offset: log.offsets.end,
        segments: segments().count(),
        bytes: segments().map(RemoteLogSegmentMetadata::log_bytes).sum(),
        max_timestamp_ms: segments()
            .map(|segment| segment.max_timestamp_ms)
            .max()
            .filter(|newest| *newest >= 0),
        lost: log.lost.iter().map(range).collect(),
        diverged: log.diverged.iter().map(range).collect(),
    }
}
