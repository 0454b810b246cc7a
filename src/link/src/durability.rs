//! The replication and the segment size of a mirror. Pure.
//!
//! A mirror is as durable as its source, as far as this cluster has the brokers, and no less durable
//! than this cluster's own topics. Retention deletes whole segments, so the smaller size wins.

use std::collections::BTreeMap;

use strandline_metadata::config::{BrokerConfig, TopicConfig, keys};
use strandline_metadata::link::Link;
use strandline_metadata::{ClusterImage, TopicImage};

use crate::source::{SourceTopic, TopicSettings};

pub(crate) const MIN_ISR: &str = "min.insync.replicas";
pub(crate) const SEGMENT_BYTES: &str = "segment.bytes";
/// Kafka 3 allows smaller segments.
const MIN_SEGMENT_BYTES: i32 = 1 << 20;

pub(crate) fn replication_factor(
    image: &ClusterImage,
    config: &BrokerConfig,
    link: &Link,
    source: &SourceTopic,
) -> i16 {
    if link.replication_factor != -1 {
        return link.replication_factor;
    }
    let possible = source.replicas.min(image.assignable_brokers().count());
    let default = config.number_of(keys::DEFAULT_REPLICATION_FACTOR) as i16;
    default.max(possible.try_into().unwrap_or(i16::MAX))
}

/// Of the partition that has the fewest.
pub(crate) fn replicas_of(topic: &TopicImage) -> usize {
    let counts = topic.partitions.values().map(|state| state.replicas.len());
    counts.min().unwrap_or(0)
}

/// The source's `settings` for a mirror with these replicas, which has followed `before` so far. A
/// value is left out while this cluster's default serves as well.
pub(crate) fn adapted(
    mut settings: TopicSettings,
    before: &TopicSettings,
    replicas: usize,
    config: &BrokerConfig,
) -> TopicSettings {
    let own = TopicConfig::resolve(&BTreeMap::new(), config);
    let mut adapt = |key: &str, default: i32, choose: &dyn Fn(i32) -> i32| {
        let theirs = settings.remove(key).and_then(|value| value.parse().ok());
        let value = theirs.map_or(default, choose);
        if value != default || before.contains_key(key) {
            settings.insert(key.into(), value.to_string());
        }
    };
    let replicas = i32::try_from(replicas).unwrap_or(i32::MAX);
    adapt(MIN_ISR, own.min_insync_replicas, &|theirs| {
        theirs.min(replicas).max(own.min_insync_replicas)
    });
    adapt(SEGMENT_BYTES, own.segment_bytes, &|theirs| {
        theirs.max(MIN_SEGMENT_BYTES).min(own.segment_bytes)
    });
    settings
}
