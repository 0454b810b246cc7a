//! The topics and settings that consumer groups read: one metadata image and the broker's configuration.

use std::sync::Arc;

use strandline_coordinator::consumer::{
    Assignor, ClusterView, ConsumerGroupConfig, MigrationPolicy,
};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::features::GROUP_VERSION;
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_types::TopicId;

#[derive(Debug, Default)]
pub struct GroupCluster {
    pub image: Arc<ClusterImage>,
    /// `group.version` and `group.coordinator.rebalance.protocols` both allow consumer groups.
    pub has_consumer_groups: bool,
    defaults: ConsumerGroupConfig,
    /// The broker's minimum and maximum for each of [`TIMES`].
    bounds: [(i32, i32); 3],
}

/// The settings that a group may override, without `consumer.`.
const TIMES: [&str; 3] = [
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "assignment.interval.ms",
];

fn times(config: &mut ConsumerGroupConfig) -> [&mut i32; 3] {
    [
        &mut config.session_timeout_ms,
        &mut config.heartbeat_interval_ms,
        &mut config.assignment_interval_ms,
    ]
}

impl GroupCluster {
    pub fn new(image: Arc<ClusterImage>, broker: &BrokerConfig) -> Self {
        let number = |name: &str| broker.number(&format!("group.consumer.{name}"));
        let text = |key: &str| broker.get(key).unwrap_or_default();
        let mut defaults = ConsumerGroupConfig::default();
        for (time, name) in times(&mut defaults).into_iter().zip(TIMES) {
            *time = number(name) as i32;
        }
        defaults.pattern_refresh_interval_ms = number("regex.refresh.interval.ms");
        defaults.max_size = number("max.size").max(1) as usize;
        let assignors = text("group.consumer.assignors");
        let assignors = assignors
            .split(',')
            .filter_map(|name| Assignor::from_name(name.trim()));
        let assignors: Vec<_> = assignors.collect();
        if !assignors.is_empty() {
            defaults.assignors = assignors;
        }
        let policy = text("group.consumer.migration.policy")
            .trim()
            .to_lowercase();
        defaults.migration = MigrationPolicy {
            upgrades: matches!(&*policy, "bidirectional" | "upgrade"),
            downgrades: matches!(&*policy, "bidirectional" | "downgrade"),
        };
        let protocols = text("group.coordinator.rebalance.protocols");
        let is_listed = protocols
            .split(',')
            .any(|name| name.trim().eq_ignore_ascii_case("consumer"));
        let bound = |which: &str, name: &str| number(&format!("{which}.{name}")) as i32;
        Self {
            has_consumer_groups: is_listed && image.feature_level(GROUP_VERSION) >= 1,
            image,
            defaults,
            bounds: TIMES.map(|name| (bound("min", name), bound("max", name))),
        }
    }
}

impl ClusterView for GroupCluster {
    fn version(&self) -> i64 {
        self.image.applied_index as i64
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        let topic = self.image.topic(name)?;
        Some((topic.id, topic.partitions.len() as i32))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.image.topic_by_id(id).map(|topic| &*topic.name)
    }

    /// A group's value is clamped, because the broker's bounds may have changed since it was set.
    fn config(&self, group: &str) -> ConsumerGroupConfig {
        let own = self.image.configs(&ConfigResource::Group(group.to_owned()));
        let mut config = self.defaults.clone();
        for ((time, name), (min, max)) in times(&mut config).into_iter().zip(TIMES).zip(self.bounds)
        {
            let value = own.get(&format!("consumer.{name}"));
            if let Some(value) = value.and_then(|value| value.trim().parse::<i32>().ok()) {
                *time = value.min(max).max(min);
            }
        }
        config
    }
}
