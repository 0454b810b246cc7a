//! Consumer groups through the coordinator's public commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use strandline_types::{MonotonicMs, Now, TopicId, TopicIdPartition};
use strandline_wire::ErrorCode;
use strandline_wire::primitive::Writer;
use uuid::Uuid;

use super::*;
use crate::*;

mod assignors;
mod clients;
mod conversion;
mod formats;
mod heartbeats;
mod offsets;
mod simulation;

const CLASSIC: GroupConfig = GroupConfig {
    min_session_timeout_ms: 10,
    max_session_timeout_ms: 100_000,
    initial_rebalance_delay_ms: 0,
    max_size: 100,
    offset_metadata_max_bytes: 10,
    offsets_retention_ms: 1_000_000,
};
const SESSION_MS: i32 = 45_000;

#[derive(Clone, Debug)]
struct Cluster {
    version: i64,
    topics: BTreeMap<String, (TopicId, i32)>,
    config: ConsumerGroupConfig,
}

impl Cluster {
    /// The topics get the ids 1, 2 and so on.
    fn of(topics: &[(&str, i32)]) -> Self {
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
        }
    }
}

impl ClusterView for Cluster {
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
}

fn topic(id: u128) -> TopicId {
    TopicId(Uuid::from_u128(id))
}

fn of_topic(id: u128, partitions: &[i32]) -> Partitions {
    let topic_id = topic(id);
    partitions
        .iter()
        .map(|&partition| TopicIdPartition {
            topic_id,
            partition,
        })
        .collect()
}

fn at(ms: i64) -> Now {
    Now {
        monotonic: MonotonicMs::new(ms),
        wall_ms: 1_000_000 + ms,
    }
}

fn join_request(member: &str, topics: &[&str]) -> HeartbeatRequest {
    HeartbeatRequest {
        rebalance_timeout_ms: Some(SESSION_MS),
        topics: Some(topics.iter().map(|&topic| topic.to_owned()).collect()),
        owned: Some(Partitions::new()),
        ..beat(member, 0)
    }
}

fn beat(member: &str, member_epoch: i32) -> HeartbeatRequest {
    HeartbeatRequest {
        group: "g".into(),
        member_id: member.into(),
        member_epoch,
        ..HeartbeatRequest::default()
    }
}

/// A JoinGroup with version 1 of the embedded subscription.
fn classic_join(
    member: &str,
    topics: &[&str],
    owned: &Partitions,
    cluster: &Cluster,
) -> JoinRequest {
    let mut out = Writer::with_capacity(64);
    out.i16(1);
    out.array_length(topics.len(), false);
    topics
        .iter()
        .for_each(|topic| out.string(topic.as_bytes(), false));
    out.i32(-1);
    let assignment = embedded::encode_assignment(owned, &Bytes::new(), cluster);
    let metadata = [&out.split()[..], &assignment[2..assignment.len() - 4]].concat();
    JoinRequest {
        group: "g".into(),
        member_id: member.into(),
        instance_id: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: SESSION_MS,
        protocol_type: "consumer".into(),
        protocols: vec![("cooperative".into(), metadata.into())],
        require_known_member_id: false,
        new_member_suffix: "new".into(),
    }
}

fn identity(member: &str, generation: i32) -> MemberIdentity {
    MemberIdentity {
        member_id: member.into(),
        instance_id: None,
        generation,
    }
}

type Log = Vec<(Bytes, Option<Bytes>)>;

fn loaded(log: &Log, cluster: &Cluster, now: Now) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(CLASSIC, Arc::new(GroupMemory::new(1 << 30)));
    coordinator.follow_cluster(Arc::new(cluster.clone()));
    for (key, value) in log {
        coordinator.load_any(LogRecord::decode(key, value.as_ref()).unwrap(), now);
    }
    coordinator.finish_load();
    coordinator
}

/// A coordinator whose log commits at once.
struct Harness {
    coordinator: GroupCoordinator,
    cluster: Cluster,
    log: Log,
    now: Now,
}

impl Harness {
    fn new(topics: &[(&str, i32)]) -> Self {
        let (cluster, now) = (Cluster::of(topics), at(0));
        Self {
            coordinator: loaded(&Log::new(), &cluster, now),
            cluster,
            log: Vec::new(),
            now,
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster);
        self.cluster.version += 1;
        self.coordinator
            .follow_cluster(Arc::new(self.cluster.clone()));
    }

    fn responses(&mut self, replies: Vec<(Token, Reply)>) -> Vec<(Token, Response)> {
        let classic = replies
            .into_iter()
            .map(|(token, reply)| (token, Response::Classic(reply)));
        classic.chain(self.coordinator.take_responses()).collect()
    }

    fn commit(&mut self, outcome: Outcome) -> Vec<(Token, Response)> {
        let mut replies = self.responses(outcome.replies);
        for append in outcome.appends {
            self.log.extend(append.log_records());
            let next = self.coordinator.committed(append, self.now);
            replies.extend(self.commit(next));
        }
        replies
    }

    /// The last reply that follows from a command.
    fn run(&mut self, command: impl FnOnce(&mut GroupCoordinator, Now) -> Outcome) -> Reply {
        let outcome = command(&mut self.coordinator, self.now);
        match self.commit(outcome).pop() {
            Some((_, Response::Classic(reply))) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn send(&mut self, request: &HeartbeatRequest) -> Result<HeartbeatResponse, ErrorCode> {
        request.validate().map_err(|error| error.code)?;
        let outcome = self.coordinator.consumer_heartbeat(0, request, self.now);
        match self.commit(outcome).pop() {
            Some((_, Response::ConsumerHeartbeat(result))) => result.map_err(|error| error.code),
            other => panic!("{other:?}"),
        }
    }

    /// The epoch and the assignment in the response.
    fn told(&mut self, request: &HeartbeatRequest) -> (i32, Option<Partitions>) {
        let response = self.send(request).unwrap();
        (response.member_epoch, response.assignment)
    }

    fn owns(&mut self, member: &str, epoch: i32, owned: Partitions) -> (i32, Option<Partitions>) {
        self.told(&HeartbeatRequest {
            owned: Some(owned),
            ..beat(member, epoch)
        })
    }

    fn wait(&mut self, ms: i64) {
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

    fn members(&self) -> Vec<String> {
        let group = self.coordinator.describe_consumer_group("g").unwrap();
        group
            .members
            .into_iter()
            .map(|member| member.member_id)
            .collect()
    }

    fn fail_over(&mut self) {
        self.coordinator = loaded(&self.log, &self.cluster, self.now);
    }
}
