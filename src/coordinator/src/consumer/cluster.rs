//! The topics and settings that consumer groups read.

use std::fmt::Debug;

use strandline_types::TopicId;

use super::assignor::Assignor;

/// A snapshot of the cluster's metadata.
pub trait ClusterView: Debug + Send + Sync {
    /// Differs between any two snapshots that differ.
    fn version(&self) -> i64;
    /// The id and the number of partitions of a topic.
    fn topic(&self, name: &str) -> Option<(TopicId, i32)>;
    fn topic_name(&self, id: TopicId) -> Option<&str>;
    /// The broker's settings with the group's own on top.
    fn config(&self, group: &str) -> ConsumerGroupConfig;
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
}
