//! The result of a restore, as `--json` prints it.

use std::ops::Range;

use serde::Serialize;
use strandline_metadata::UnplacedTopics;
use strandline_tiering::restore::SalvagedLog;
use strandline_types::{
    Offset, PartitionId, RemoteLogSegmentMetadata, TimestampMs, TopicId, TopicIdPartition,
    base64_id,
};

use super::from_point::Chosen;
use crate::ListedPoint;
use crate::backup::restore::salvage::{NameSource, Salvage, SalvagedTopic, UnusableObject};

const NOT_IN_POINT: [&str; 3] = [
    "all changes after the restore point; new records get the offsets of the lost ones",
    "open transactions, which are aborted, and the members of groups",
    "delegation tokens, replica assignments, and the dynamic settings of single brokers",
];

const NOT_IN_BUCKET: [&str; 7] = [
    "records from each partition's end offset on; new records get these offsets, and a transaction may be incomplete",
    "topics without remote segments, and partitions behind the last one that has a remote segment",
    "committed offsets, groups and transactional ids",
    "schemas that no remote segment of _schemas has; the records that use them cannot be decoded",
    "topic settings and replication factors",
    "ACLs, SCRAM users, delegation tokens, quotas and dynamic broker settings",
    "log start offsets and deletions of topics; deleted records whose objects still exist are readable again",
];

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RestoreReport {
    /// `None` after a dry run.
    pub cluster_id: Option<String>,
    /// `None` for a salvage.
    pub restore_point: Option<ListedPoint>,
    pub read_only: bool,
    /// Until `tier restore --finish`.
    pub retention_paused: bool,
    pub brokers: u16,
    /// So many brokers suffice when no further one has come for a while.
    pub fewest_brokers: u16,
    pub replication_factor: u16,
    /// By name.
    pub topics: Vec<RestoredTopic>,
    pub unusable_objects: Vec<UnusableObject>,
    /// The kinds of data that the bucket does not have.
    pub not_recovered: Vec<&'static str>,
    pub warnings: Vec<String>,
    /// After a dry run, the reason for which the real restore would stop.
    #[doc(hidden)]
    #[serde(skip)]
    pub stop_reason: Option<String>,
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
    pub replication_factor: u16,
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
    /// The records above the remote segments.
    pub tail_bytes: u64,
    /// The first of these records.
    pub tail_start_offset: Offset,
    /// The partition was unavailable at the restore point, and has an earlier state.
    pub was_unavailable: bool,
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
    pub(super) fn of_point(chosen: &Chosen, unplaced: &UnplacedTopics) -> Self {
        let image = &chosen.image;
        let mut warnings = chosen.warnings.clone();
        let topics: Vec<_> = unplaced
            .topics
            .iter()
            .map(|topic| RestoredTopic {
                topic: topic.name.clone(),
                id: topic.id.to_string(),
                kafka_id: base64_id(topic.id.0),
                name_source: NameSource::Bucket,
                recorded_name: Some(topic.name.clone()),
                was_compacted: image
                    .topic_configs(&topic.name)
                    .get("cleanup.policy")
                    .is_some_and(|policy| policy.contains("compact")),
                replication_factor: topic
                    .replication_factor
                    .unwrap_or(unplaced.replication_factor),
                partitions: (0..topic.partitions)
                    .filter_map(|partition| partition_of_point(chosen, topic.id, partition))
                    .collect(),
            })
            .collect();
        let reduced = image
            .topics()
            .zip(&topics)
            .filter(|(old, new)| old.replication_factor() > new.replication_factor.into())
            .count();
        warnings.extend((reduced > 0).then(|| format!("{reduced} topic(s) get fewer replicas than they had (--brokers, --replication-factor)")));
        if !chosen.point.key.is_complete || !chosen.lost.is_empty() {
            warnings.push("the restore is partial: transactions may be incomplete, and committed offsets may lie beyond a partition's end".into());
        }
        let no_secrets = (!chosen.has_secrets).then_some("SCRAM users and dynamic passwords (strandline.remote.restore.point.key); --add-scram adds a first user");
        let factors = topics.iter().map(|topic| topic.replication_factor);
        Self {
            cluster_id: None,
            restore_point: Some(chosen.point.key.into()),
            read_only: false,
            retention_paused: true,
            brokers: unplaced.brokers,
            fewest_brokers: unplaced.fewest_brokers(),
            replication_factor: factors.max().unwrap_or(unplaced.replication_factor),
            topics,
            unusable_objects: chosen.unusable.clone(),
            not_recovered: NOT_IN_POINT.into_iter().chain(no_secrets).collect(),
            warnings,
            stop_reason: None,
        }
    }

    pub(super) fn of_salvage(salvage: &Salvage, unplaced: &UnplacedTopics) -> Self {
        let mut topics: Vec<_> = salvage
            .topics
            .iter()
            .map(|(id, found)| topic(*id, found, unplaced.replication_factor))
            .collect();
        topics.sort_by(|a, b| a.topic.cmp(&b.topic));
        Self {
            cluster_id: None,
            restore_point: None,
            read_only: false,
            retention_paused: false,
            brokers: unplaced.brokers,
            fewest_brokers: unplaced.brokers,
            replication_factor: unplaced.replication_factor,
            topics,
            unusable_objects: salvage.unusable.clone(),
            not_recovered: NOT_IN_BUCKET.into(),
            warnings: Vec::new(),
            stop_reason: None,
        }
    }
}

fn topic(id: TopicId, topic: &SalvagedTopic, replication_factor: u16) -> RestoredTopic {
    let empty = SalvagedLog::default();
    RestoredTopic {
        topic: topic.name.clone(),
        id: id.to_string(),
        kafka_id: base64_id(id.0),
        name_source: topic.name_source,
        recorded_name: topic.recorded_name.clone(),
        was_compacted: topic.was_compacted,
        replication_factor,
        partitions: (0..topic.partition_count())
            .map(|number| partition(number, topic.logs.get(&number).unwrap_or(&empty)))
            .collect(),
    }
}

fn partition(partition: PartitionId, log: &SalvagedLog) -> RestoredPartition {
    let segments = || log.entries.iter().filter(|entry| !entry.is_gap());

    let newest_ms = segments().map(|segment| segment.max_timestamp_ms).max();
    RestoredPartition {
        partition,
        start_offset: log.offsets.start,
        end_offset: log.offsets.end,
        segments: segments().count(),
        tail_bytes: 0,
        tail_start_offset: log.offsets.end,
        was_unavailable: false,
        bytes: segments().map(RemoteLogSegmentMetadata::log_bytes).sum(),
        max_timestamp_ms: newest_ms.filter(|newest| *newest >= 0),
        lost: log.lost.iter().map(range).collect(),
        diverged: log.diverged.iter().map(range).collect(),
    }
}

fn partition_of_point(
    chosen: &Chosen,
    topic_id: TopicId,
    partition: PartitionId,
) -> Option<RestoredPartition> {
    let id = TopicIdPartition {
        topic_id,
        partition,
    };
    let tail = chosen.point.tails.get(&id)?;
    let remote = chosen.image.remote_log(id).cloned().unwrap_or_default();
    let segments = || remote.readable().filter(|entry| !entry.is_gap());
    let opted_out = Some(remote.covered_until(tail.log_start_offset)..tail.start_offset)
        .filter(|offsets| !offsets.is_empty());
    let lost = opted_out.iter().chain(chosen.lost.get(&id));
    Some(RestoredPartition {
        partition,
        start_offset: tail.log_start_offset,
        end_offset: tail.end_offset,
        segments: segments()
            .map(RemoteLogSegmentMetadata::segment_count)
            .sum::<u64>() as usize,
        bytes: remote.readable_bytes(),
        tail_bytes: tail.bytes(),
        tail_start_offset: tail.start_offset,
        was_unavailable: chosen.point.unavailable.contains(&id),
        max_timestamp_ms: None,
        lost: lost.map(range).collect(),
        diverged: Vec::new(),
    })
}

fn range(offsets: &Range<Offset>) -> OffsetRange {
    OffsetRange {
        first_offset: offsets.start,
        last_offset: offsets.end.saturating_sub(1),
    }
}
