//! The fetch request of a round.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_types::{BrokerId, TopicId};

use super::round::{BACKOFF, Fetcher};
use super::session::SessionUpdate;

/// The default of `replica.fetch.max.bytes` for a replica in the ISR. Each response costs it a
/// flush, and producers wait for that. A replica that catches up keeps Kafka's default, because the
/// other partitions of its fetcher wait for its flush too.
const IN_SYNC_MAX_BYTES: i32 = 4 << 20;

/// The `replica.fetch.*` settings, which no dynamic change affects.
pub(super) struct FetchLimits {
    partition_max_bytes: i32,
    in_sync_max_bytes: i32,
    min_bytes: i32,
    response_max_bytes: i32,
    max_wait_ms: i32,
}

impl FetchLimits {
    pub fn of(config: &BrokerConfig) -> Self {
        let number = |key| config.number_of(key) as i32;
        let partition_max_bytes = number(keys::REPLICA_FETCH_MAX_BYTES);
        Self {
            partition_max_bytes,
            in_sync_max_bytes: if config.is_set(keys::REPLICA_FETCH_MAX_BYTES.name()) {
                partition_max_bytes
            } else {
                IN_SYNC_MAX_BYTES
            },
            min_bytes: number(keys::REPLICA_FETCH_MIN_BYTES),
            response_max_bytes: number(keys::REPLICA_FETCH_RESPONSE_MAX_BYTES),
            max_wait_ms: number(keys::REPLICA_FETCH_WAIT_MAX_MS),
        }
    }
}

impl Fetcher {
    pub(super) fn request(&self, update: &SessionUpdate) -> m::FetchRequest {
        let limits = &self.limits;
        let mut topics: BTreeMap<TopicId, Vec<FetchPartition>> = BTreeMap::new();
        let node = &self.parts.node;
        for (id, position) in &update.positions {
            let max_bytes = if node.is_in_sync(*id, BrokerId(node.id())) {
                limits.in_sync_max_bytes
            } else {
                limits.partition_max_bytes
            };
            let wanted = FetchPartition::default()
                .with_partition(id.partition)
                .with_current_leader_epoch(position.leader_epoch.0)
                .with_fetch_offset(position.offset)
                .with_last_fetched_epoch(position.last_epoch.map_or(-1, |e| e.0))
                .with_log_start_offset(position.log_start)
                .with_partition_max_bytes(max_bytes);
            topics.entry(id.topic_id).or_default().push(wanted);
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            FetchTopic::default()
                .with_topic_id(id.0)
                .with_partitions(partitions)
        });
        let mut forgotten: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for id in &update.forgotten {
            forgotten.entry(id.topic_id).or_default().push(id.partition);
        }
        let forgotten = forgotten.into_iter().map(|(id, partitions)| {
            ForgottenTopic::default()
                .with_topic_id(id.0)
                .with_partitions(partitions)
        });
        let replica = ReplicaState::default()
            .with_replica_id(m::BrokerId(self.parts.node.id()))
            .with_replica_epoch(self.parts.node.broker_epoch().0);
        // Partitions that back off, or wait for their disk, must join the next request soon.
        let has_no_backoff = self.backoff.is_empty() && self.session.changed.is_empty();
        let max_wait_ms = if has_no_backoff {
            limits.max_wait_ms
        } else {
            limits.max_wait_ms.min(BACKOFF.as_millis() as i32)
        };
        m::FetchRequest::default()
            .with_replica_state(replica)
            .with_max_wait_ms(max_wait_ms)
            .with_min_bytes(limits.min_bytes)
            .with_max_bytes(limits.response_max_bytes)
            .with_session_id(self.session.id)
            .with_session_epoch(self.session.epoch)
            .with_topics(topics.collect())
            .with_forgotten_topics_data(forgotten.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_in_sync_fetches_more_unless_the_size_is_set() {
        let mut config = BrokerConfig::default();
        let sizes = |config: &BrokerConfig| {
            let limits = FetchLimits::of(config);
            [limits.partition_max_bytes, limits.in_sync_max_bytes]
        };
        assert_eq!(sizes(&config), [1 << 20, 4 << 20]);
        let key = keys::REPLICA_FETCH_MAX_BYTES.name();
        config.file.insert(key.into(), "1048576".into());
        assert_eq!(sizes(&config), [1 << 20, 1 << 20]);
    }
}
