//! A coordinator with a cluster and a log, for the tests of every modern group type.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use strandline_types::{MonotonicMs, Now, TopicId, TopicIdPartition};
use uuid::Uuid;

use crate::consumer::Partitions;
use crate::*;

pub mod simulation;

pub const CLASSIC: GroupConfig = GroupConfig {
    min_session_timeout_ms: 10,
    max_session_timeout_ms: 100_000,
    initial_rebalance_delay_ms: 0,
    max_size: 100,
    offset_metadata_max_bytes: 10,
    offsets_retention_ms: 1_000_000,
};
pub const SESSION_MS: i32 = 45_000;

#[derive(Clone, Debug)]
pub struct Cluster {
    pub version: i64,
    pub topics: BTreeMap<String, (TopicId, i32)>,
    pub config: ConsumerGroupConfig,
    pub share: ShareGroupConfig,
    pub streams: StreamsGroupConfig,
}

impl Cluster {
    /// The topics get the ids 1, 2 and so on.
    pub fn of(topics: &[(&str, i32)]) -> Self {
        let topics = topics.iter().zip(1..);
        Self {
            version: 0,
            topics: topics
                .map(|((name, count), id)| ((*name).to_owned(), (topic(id), *count)))
                .collect(),
            config: ConsumerGroupConfig {
                assignment_interval_ms: 0,
                ..ConsumerGroupConfig::default()
            },
            share: ShareGroupConfig {
                assignment_interval_ms: 0,
                ..ShareGroupConfig::default()
            },
            streams: StreamsGroupConfig {
                assignment_interval_ms: 0,
                initial_rebalance_delay_ms: 0,
                ..StreamsGroupConfig::default()
            },
        }
    }
}

impl ClusterView for Cluster {
    fn stores_awaited_topics(&self) -> bool {
        true
    }

    fn version(&self) -> i64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.topics.get(name).copied()
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        let found = self.topics.iter().find(|(_, (own, _))| *own == id);
        found.map(|(name, _)| name.as_str())
    }

    fn config(&self, _: &str) -> ConsumerGroupConfig {
        self.config.clone()
    }

    fn share_config(&self, _: &str) -> ShareGroupConfig {
        self.share
    }

    fn streams_config(&self, _: &str) -> StreamsGroupConfig {
        self.streams
    }
}

pub fn topic(id: u128) -> TopicId {
    TopicId(Uuid::from_u128(id))
}

pub fn of_topic(id: u128, partitions: &[i32]) -> Partitions {
    let topic_id = topic(id);
    partitions
        .iter()
        .map(|&partition| TopicIdPartition {
            topic_id,
            partition,
        })
        .collect()
}

pub fn at(ms: i64) -> Now {
    Now {
        monotonic: MonotonicMs::new(ms),
        wall_ms: 1_000_000 + ms,
    }
}

pub type Log = Vec<(Bytes, Option<Bytes>)>;

pub fn loaded(log: &Log, cluster: &Cluster, now: Now) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(CLASSIC, Arc::new(GroupMemory::new(1 << 30)));
    coordinator.follow_cluster(Arc::new(cluster.clone()));
    for (key, value) in log {
        coordinator.load_any(LogRecord::decode(key, value.as_ref()).unwrap(), now);
    }
    coordinator.finish_load();
    coordinator
}

/// A coordinator whose log commits at once.
pub struct Harness {
    pub coordinator: GroupCoordinator,
    pub cluster: Cluster,
    pub log: Log,
    pub now: Now,
}

impl Harness {
    pub fn new(topics: &[(&str, i32)]) -> Self {
        let (cluster, now) = (Cluster::of(topics), at(0));
        Self {
            coordinator: loaded(&Log::new(), &cluster, now),
            cluster,
            log: Vec::new(),
            now,
        }
    }

    pub fn change(&mut self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster);
        self.cluster.version += 1;
        self.coordinator
            .follow_cluster(Arc::new(self.cluster.clone()));
    }

    pub fn responses(&mut self, replies: Vec<(Token, Reply)>) -> Vec<(Token, Response)> {
        let classic = replies
            .into_iter()
            .map(|(token, reply)| (token, Response::Classic(reply)));
        classic.chain(self.coordinator.take_responses()).collect()
    }

    pub fn commit(&mut self, outcome: Outcome) -> Vec<(Token, Response)> {
        let mut replies = self.responses(outcome.replies);
        for append in outcome.appends {
            self.log.extend(append.log_records());
            let next = self.coordinator.committed(append, self.now);
            replies.extend(self.commit(next));
        }
        replies
    }

    /// The last response that follows from a command.
    pub fn respond(
        &mut self,
        command: impl FnOnce(&mut GroupCoordinator, Now) -> Outcome,
    ) -> Response {
        let outcome = command(&mut self.coordinator, self.now);
        self.commit(outcome).pop().unwrap().1
    }

    pub fn wait(&mut self, ms: i64) {
        self.now = at(self.now.monotonic.get() + ms);
        if self
            .coordinator
            .next_deadline()
            .is_some_and(|at| at <= self.now.monotonic)
        {
            let outcome = self.coordinator.tick(self.now);
            self.commit(outcome);
        }
    }

    pub fn fail_over(&mut self) {
        self.coordinator = loaded(&self.log, &self.cluster, self.now);
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Compares a record with Kafka's bytes, and checks that no part of the value decodes.
pub fn assert_bytes(record: &LogRecord, key: &str, value: &str) {
    let (own_key, own_value) = record.encode();
    let own_value = own_value.unwrap();
    assert_eq!((&*hex(&own_key), &*hex(&own_value)), (key, value));
    let decode = |value: Bytes| LogRecord::decode(&own_key, Some(&value));
    assert_eq!(decode(own_value.clone()).as_ref(), Ok(record));
    for length in 0..own_value.len() - 1 {
        assert!(
            decode(own_value.slice(..length)).is_err(),
            "{length} bytes of {record:?}"
        );
    }
}
