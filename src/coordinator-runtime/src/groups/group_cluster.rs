//! The topics and settings that groups read: one metadata image and the broker's configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_coordinator::consumer::Assignor;
use strandline_coordinator::share::DeliveryConfig;
use strandline_coordinator::{
    ClusterView, ConsumerGroupConfig, GroupError, GroupType, MigrationPolicy, ShareGroupConfig,
    StreamsGroupConfig,
};
use strandline_metadata::config::keys;
use strandline_metadata::config::{BrokerConfig, OffsetReset};
use strandline_metadata::features::{
    GROUP_VERSION, LEVEL_4, SHARE_VERSION, STRANDLINE_VERSION, STREAMS_VERSION,
};
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_types::TopicId;
use strandline_wire::ErrorCode;

/// The numbers that a group may override. The group's own key lacks the prefix `group.`.
const OVERRIDABLE: [keys::NumberKey; 14] = [
    keys::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
    keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
    keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
    keys::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
    keys::GROUP_SHARE_DELIVERY_COUNT_LIMIT,
    keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
    keys::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS,
    keys::GROUP_SHARE_RECORD_LOCK_DURATION_MS,
    keys::GROUP_SHARE_SESSION_TIMEOUT_MS,
    keys::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
    keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
    keys::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS,
    keys::GROUP_STREAMS_NUM_STANDBY_REPLICAS,
    keys::GROUP_STREAMS_SESSION_TIMEOUT_MS,
];

#[derive(Debug, Default)]
pub struct GroupCluster {
    pub image: Arc<ClusterImage>,
    /// `group.share.max.share.sessions`
    pub max_share_sessions: usize,
    /// The types that `group.coordinator.rebalance.protocols` allows.
    listed: Vec<GroupType>,
    consumer: ConsumerGroupConfig,
    share: ShareGroupConfig,
    streams: StreamsGroupConfig,
    numbers: BTreeMap<&'static str, Bounded>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Bounded {
    default: i32,
    min: i32,
    max: i32,
}

/// The settings of a share group that the leader of a partition reads.
#[derive(Clone, Copy, Debug)]
pub struct ShareFetchConfig {
    pub delivery: DeliveryConfig,
    pub is_read_committed: bool,
    pub reset: OffsetReset,
}

fn group_key(key: keys::NumberKey) -> &'static str {
    key.name().trim_start_matches("group.")
}

impl Bounded {
    fn of(key: keys::NumberKey, broker: &BrokerConfig) -> Self {
        let (kind, name) = group_key(key).split_once('.').unwrap_or_default();
        let bound = |which: &str| {
            let key = format!("group.{kind}.{which}.{}", name.trim_start_matches("num."));
            keys::NumberKey::find(&key).map(|key| broker.number_of(key) as i32)
        };
        Self {
            default: broker.number_of(key) as i32,
            min: bound("min").unwrap_or(0),
            max: bound("max").unwrap_or(i32::MAX),
        }
    }
}

impl GroupCluster {
    pub fn new(image: Arc<ClusterImage>, broker: &BrokerConfig) -> Self {
        let text = |key: &str| broker.get(key).unwrap_or_default();
        let size = |key| broker.number_of(key).max(1) as usize;
        let mut consumer = ConsumerGroupConfig::default();
        consumer.pattern_refresh_interval_ms =
            broker.number_of(keys::GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS);
        consumer.max_size = size(keys::GROUP_CONSUMER_MAX_SIZE);
        let assignors = text("group.consumer.assignors");
        let assignors: Vec<_> = assignors
            .split(',')
            .filter_map(|name| Assignor::from_name(name.trim()))
            .collect();
        if !assignors.is_empty() {
            consumer.assignors = assignors;
        }
        let policy = text("group.consumer.migration.policy")
            .trim()
            .to_lowercase();
        consumer.migration = MigrationPolicy {
            upgrades: matches!(&*policy, "bidirectional" | "upgrade"),
            downgrades: matches!(&*policy, "bidirectional" | "downgrade"),
        };
        let protocols = text("group.coordinator.rebalance.protocols");
        let is_listed = |kind: &GroupType| {
            protocols
                .split(',')
                .any(|name| name.trim().eq_ignore_ascii_case(kind.name()))
        };
        Self {
            image,
            max_share_sessions: size(keys::GROUP_SHARE_MAX_SHARE_SESSIONS),
            listed: [GroupType::Consumer, GroupType::Streams]
                .into_iter()
                .filter(is_listed)
                .collect(),
            consumer,
            share: ShareGroupConfig {
                initialize_retry_interval_ms: broker
                    .number_of(keys::GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS)
                    as i32,
                max_size: size(keys::GROUP_SHARE_MAX_SIZE),
                ..ShareGroupConfig::default()
            },
            streams: StreamsGroupConfig {
                max_size: size(keys::GROUP_STREAMS_MAX_SIZE),
                ..StreamsGroupConfig::default()
            },
            numbers: OVERRIDABLE
                .map(|key| (group_key(key), Bounded::of(key, broker)))
                .into(),
        }
    }

    /// Checks that the cluster and this broker have groups of a type. As in Kafka, the feature
    /// alone decides about share groups.
    pub fn check_enabled(&self, kind: GroupType) -> Result<(), GroupError> {
        let feature = match kind {
            GroupType::Consumer => GROUP_VERSION,
            GroupType::Share => SHARE_VERSION,
            GroupType::Streams => STREAMS_VERSION,
            _ => return Ok(()),
        };
        let name = kind.name();
        let remedy = if self.image.feature_level(feature) < 1 {
            format!("Enable it with kafka-features upgrade --feature {feature}=1.")
        } else if kind != GroupType::Share && !self.listed.contains(&kind) {
            format!("Add {name} to group.coordinator.rebalance.protocols.")
        } else {
            return Ok(());
        };
        Err(GroupError::new(
            ErrorCode::UnsupportedVersion,
            format!("The {name} group protocol is disabled. {remedy}"),
        ))
    }

    pub fn share_fetch_config(&self, group: &str) -> ShareFetchConfig {
        let own = self.own(group);
        let has = |key: &str, value: &str| {
            own.get(key)
                .is_some_and(|own| own.trim().eq_ignore_ascii_case(value))
        };
        let reset = own
            .get("share.auto.offset.reset")
            .and_then(|value| OffsetReset::parse(value));
        ShareFetchConfig {
            delivery: DeliveryConfig {
                lock_duration_ms: self.number(own, keys::GROUP_SHARE_RECORD_LOCK_DURATION_MS),
                delivery_limit: self.number(own, keys::GROUP_SHARE_DELIVERY_COUNT_LIMIT) as i16,
                max_locks: self.number(own, keys::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS),
                allows_renewal: !has("share.renew.acknowledge.enable", "false"),
            },
            is_read_committed: has("share.isolation.level", "read_committed"),
            reset: reset.unwrap_or(OffsetReset::Latest),
        }
    }

    fn own(&self, group: &str) -> &BTreeMap<String, String> {
        self.image.configs(&ConfigResource::Group(group.to_owned()))
    }

    /// A group's value is clamped, because the broker's bounds may have changed since it was set.
    fn number(&self, own: &BTreeMap<String, String>, key: keys::NumberKey) -> i32 {
        let key = group_key(key);
        let Bounded { default, min, max } = self.numbers.get(key).copied().unwrap_or_default();
        let value = own
            .get(key)
            .and_then(|value| value.trim().parse::<i32>().ok());
        value.map_or(default, |value| value.min(max).max(min))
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

    fn pauses_retention(&self) -> bool {
        self.image.recovery().pauses_retention()
    }

    fn stores_awaited_topics(&self) -> bool {
        self.image.feature_level(STRANDLINE_VERSION) >= LEVEL_4
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.image.topic_by_id(id).map(|topic| &*topic.name)
    }

    fn config(&self, group: &str) -> ConsumerGroupConfig {
        let own = self.own(group);
        let mut config = self.consumer.clone();
        config.session_timeout_ms = self.number(own, keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS);
        config.heartbeat_interval_ms = self.number(own, keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS);
        config.assignment_interval_ms =
            self.number(own, keys::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS);
        config
    }

    fn share_config(&self, group: &str) -> ShareGroupConfig {
        let own = self.own(group);
        ShareGroupConfig {
            session_timeout_ms: self.number(own, keys::GROUP_SHARE_SESSION_TIMEOUT_MS),
            heartbeat_interval_ms: self.number(own, keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS),
            assignment_interval_ms: self.number(own, keys::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS),
            ..self.share
        }
    }

    fn streams_config(&self, group: &str) -> StreamsGroupConfig {
        let own = self.own(group);
        StreamsGroupConfig {
            session_timeout_ms: self.number(own, keys::GROUP_STREAMS_SESSION_TIMEOUT_MS),
            heartbeat_interval_ms: self.number(own, keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS),
            assignment_interval_ms: self.number(own, keys::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS),
            initial_rebalance_delay_ms: self
                .number(own, keys::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
            standby_replicas: self.number(own, keys::GROUP_STREAMS_NUM_STANDBY_REPLICAS),
            ..self.streams
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_kafkas_and_a_groups_numbers_stay_within_the_brokers_bounds() {
        let cluster = GroupCluster::new(Arc::default(), &BrokerConfig::default());
        assert_eq!(cluster.share_config("g"), ShareGroupConfig::default());
        let unlimited = StreamsGroupConfig {
            max_size: usize::MAX,
            ..cluster.streams_config("g")
        };
        assert_eq!(unlimited, StreamsGroupConfig::default());
        let delivery = DeliveryConfig {
            lock_duration_ms: 30_000,
            delivery_limit: 5,
            max_locks: 2000,
            allows_renewal: true,
        };
        assert_eq!(cluster.share_fetch_config("g").delivery, delivery);
        for (key, set, used) in [
            ("streams.num.standby.replicas", "9", 2),
            ("share.partition.max.record.locks", "1", 100),
            ("share.delivery.count.limit", "7", 7),
        ] {
            assert_eq!(
                cluster.number(
                    &[(key.to_owned(), set.to_owned())].into(),
                    keys::NumberKey::find(&format!("group.{key}")).unwrap()
                ),
                used,
                "{key}"
            );
        }
    }
}
