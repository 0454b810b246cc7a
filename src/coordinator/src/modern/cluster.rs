//! The topics and settings that modern groups read.

use std::fmt::Debug;

use strandline_types::TopicId;
use twox_hash::XxHash3_64;

use crate::consumer::Assignor;

/// A snapshot of the cluster's metadata.
pub trait ClusterView: Debug + Send + Sync {
    /// Differs between any two snapshots that differ.
    fn version(&self) -> i64;
    /// The id and the number of partitions of a topic.
    fn topic(&self, name: &str) -> Option<(TopicId, i32)>;
    fn topic_name(&self, id: TopicId) -> Option<&str>;
    /// Whether a restore keeps committed offsets from expiring.
    fn pauses_retention(&self) -> bool {
        false
    }
    /// Whether the records of a share group may name topics that do not exist, which needs level 4.
    fn stores_awaited_topics(&self) -> bool {
        false
    }
    /// The broker's settings with the group's own on top.
    fn config(&self, group: &str) -> ConsumerGroupConfig;
    fn share_config(&self, group: &str) -> ShareGroupConfig;
    fn streams_config(&self, group: &str) -> StreamsGroupConfig;
}

/// Kafka's `group.share.*` settings that concern membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    /// After this time, an initialization whose result is unknown starts again.
    pub initialize_retry_interval_ms: i32,
    pub max_size: usize,
}

/// Kafka's `group.streams.*` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub initial_rebalance_delay_ms: i32,
    pub standby_replicas: i32,
    pub max_size: usize,
}

impl Default for ShareGroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            initialize_retry_interval_ms: 30_000,
            max_size: 200,
        }
    }
}

impl Default for StreamsGroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            max_size: usize::MAX,
        }
    }
}

/// Kafka's `group.consumer.*` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroupConfig {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// The least time between two computations of the target assignment.
    pub assignment_interval_ms: i32,
    pub pattern_refresh_interval_ms: i64,
    pub max_size: usize,
    /// The first one is the default.
    pub assignors: Vec<Assignor>,
    pub migration: MigrationPolicy,
}

/// The directions in which a group with members may change its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    pub upgrades: bool,
    pub downgrades: bool,
}

impl Default for ConsumerGroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            pattern_refresh_interval_ms: 600_000,
            max_size: usize::MAX,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy {
                upgrades: true,
                downgrades: true,
            },
        }
    }
}

/// The view of a coordinator that has been given none.
#[derive(Debug)]
pub(crate) struct NoTopics;

impl ClusterView for NoTopics {
    fn version(&self) -> i64 {
        -1
    }

    fn topic(&self, _: &str) -> Option<(TopicId, i32)> {
        None
    }

    fn topic_name(&self, _: TopicId) -> Option<&str> {
        None
    }

    fn config(&self, _: &str) -> ConsumerGroupConfig {
        ConsumerGroupConfig::default()
    }

    fn share_config(&self, _: &str) -> ShareGroupConfig {
        ShareGroupConfig::default()
    }

    fn streams_config(&self, _: &str) -> StreamsGroupConfig {
        StreamsGroupConfig::default()
    }
}

/// Kafka's hash of the topics with these sorted names, as for brokers without racks: no assignor reads racks.
pub(crate) fn metadata_hash<'a>(
    cluster: &dyn ClusterView,
    names: impl Iterator<Item = &'a String>,
) -> i64 {
    let (mut hashes, mut topic) = (Vec::new(), Vec::new());
    for name in names {
        let Some((id, partitions)) = cluster.topic(name) else {
            continue;
        };
        let (high, low) = id.0.as_u64_pair();
        topic.clear();
        topic.push(0);
        topic.extend([high, low].into_iter().flat_map(u64::to_le_bytes));
        topic.extend(name.encode_utf16().flat_map(u16::to_le_bytes));
        let numbers = [name.len() as i32, partitions]
            .into_iter()
            .chain(0..partitions);
        topic.extend(numbers.flat_map(i32::to_le_bytes));
        hashes.extend(XxHash3_64::oneshot(&topic).to_le_bytes());
    }
    if hashes.is_empty() {
        0
    } else {
        XxHash3_64::oneshot(&hashes) as i64
    }
}
