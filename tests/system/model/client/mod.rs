//! A Kafka client for one thread: routing, retries and their deadline. Checks nothing against the model.
//!
//! The project's own client hides retries and offsets of batches, which the model needs to see.

mod admin;
mod connection;
mod console;
mod coordinators;
mod dead_letters;
mod fetch;
mod produce;
mod recovery;
mod registry;
mod security;
mod share;
mod tier;

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use kafka_protocol::protocol::Request;
use strandline_wire::{ErrorCode, text};

use self::connection::Connection;
pub use self::coordinators::{Protocol, Session};
pub use self::fetch::{FetchPlan, payload, record_id};
pub use self::produce::{Batch, ID_HEADER};
pub use self::share::{Acquisition, ShareSession};
use crate::cluster::NodeId;
use crate::layout::{name_of, partition_of};
use crate::model::TopicId;
use crate::run::Run;
use crate::security::User;
use crate::violation::Rule;

/// The time within which a cluster whose nodes all run must make progress.
pub const DEADLINE: Duration = Duration::from_secs(60);
const BACKOFF: Duration = Duration::from_millis(25);
/// The time-out in requests that carry one.
const REQUEST_TIMEOUT_MS: i32 = 3_000;

/// A connection failed, or an awaited state is not reached yet. Retriable.
#[derive(Debug)]
pub struct Unavailable(pub String);

/// An error code in a response.
#[derive(Debug)]
struct Rejected(ErrorCode);

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

impl std::error::Error for Unavailable {}
impl std::error::Error for Rejected {}

/// The Kafka error code behind an error.
pub fn error_code(error: &anyhow::Error) -> Option<ErrorCode> {
    error.downcast_ref::<Rejected>().map(|rejected| rejected.0)
}

pub fn is_retriable(error: &anyhow::Error) -> bool {
    match error_code(error) {
        Some(ErrorCode::CorruptMessage) => false,
        Some(code) => code.is_retriable(),
        None => error.is::<Unavailable>(),
    }
}

/// Turns the listed error codes into `None`.
pub fn tolerate<T>(result: Result<T>, codes: &[ErrorCode]) -> Result<Option<T>> {
    match result {
        Err(error) if error_code(&error).is_some_and(|code| codes.contains(&code)) => Ok(None),
        result => result.map(Some),
    }
}

fn check(code: i16) -> Result<()> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(code) => Err(Rejected(code).into()),
        None => bail!("unknown error code {code}"),
    }
}

/// The one element of a response to a request for one topic or partition.
fn only<T>(elements: Vec<T>) -> Result<T> {
    elements.into_iter().next().context("an empty response")
}

fn topic_name(topic: TopicId) -> TopicName {
    TopicName(text(name_of(topic)))
}

/// A partition as Metadata describes it.
#[derive(Clone, Debug, Default)]
pub struct PartitionState {
    pub leader: Option<NodeId>,
    pub leader_epoch: i32,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
}

pub struct Client<'a> {
    run: &'a Run,
    connections: HashMap<(NodeId, User), Connection>,
    coordinators: HashMap<(i8, String), NodeId>,
    /// The last attempt failed, so the leader may have changed.
    metadata_is_stale: bool,
    turn: usize,
}

impl<'a> Client<'a> {
    pub fn new(run: &'a Run) -> Self {
        Self {
            run,
            connections: HashMap::new(),
            coordinators: HashMap::new(),
            metadata_is_stale: false,
            turn: 0,
        }
    }

    /// Repeats `attempt` while its error is retriable. The deadline starts anew when a node starts or stops.
    pub fn retry<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            let error = match attempt(self) {
                Err(error) if is_retriable(&error) && !self.run.has_failed() => error,
                Err(error)
                    if error_code(&error) == Some(ErrorCode::CorruptMessage)
                        && self.run.cluster.corrupt_file.get().is_some() =>
                {
                    error
                }
                result => return result.with_context(|| what.to_owned()),
            };
            if began.max(self.run.cluster.disturbed_at()).elapsed() > DEADLINE {
                let detail = format!("{what}: no success for {DEADLINE:?}: {error:#}");
                return Err(Rule::Liveness.broken(detail).into());
            }
            if error_code(&error) == Some(ErrorCode::ConcurrentTransactions) {
                std::thread::sleep(BACKOFF / 5);
            } else {
                self.metadata_is_stale = true;
                self.coordinators.clear();
                std::thread::sleep(BACKOFF);
            }
        }
    }

    /// Asks one node for a partition's state.
    pub fn describe(&mut self, topic: TopicId) -> Result<PartitionState> {
        let wanted = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![wanted]))
            .with_allow_auto_topic_creation(false);
        let described = only(self.call_any(9, &request)?.topics)?;
        check(described.error_code)?;
        let partition = described
            .partitions
            .into_iter()
            .find(|partition| partition.partition_index == partition_of(topic))
            .ok_or(Rejected(ErrorCode::UnknownTopicOrPartition))?;
        let state = PartitionState {
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes.iter().map(|id| id.0).collect(),
            isr: partition.isr_nodes.iter().map(|id| id.0).collect(),
        };
        self.run.learn(topic, &state);
        Ok(state)
    }

    /// Waits until the node lists itself as a broker, which it does once it is unfenced.
    pub fn await_node(&mut self, node: NodeId) -> Result<()> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        self.retry(&format!("start of node {node}"), |client| {
            let brokers = client.call(node, 9, &request)?.brokers;
            if brokers.iter().any(|broker| broker.node_id.0 == node) {
                return Ok(());
            }
            Err(Unavailable("the node is fenced".into()).into())
        })
    }

    /// The leader and its epoch. All clients of a run share them, so none reads from a leader that another knows to
    /// be deposed.
    fn leader(&mut self, topic: TopicId) -> Result<(NodeId, i32)> {
        if self.metadata_is_stale || self.run.partition_state(topic).leader.is_none() {
            self.describe(topic)?;
            self.metadata_is_stale = false;
        }
        let state = self.run.partition_state(topic);
        let leader = state.leader.map(|leader| (leader, state.leader_epoch));
        leader.ok_or_else(|| Unavailable(format!("t{topic} has no leader: {state:?}")).into())
    }

    fn call_any<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        let nodes = self.run.cluster.nodes();
        self.turn += 1;
        self.call(nodes[self.turn % nodes.len()], version, request)
    }

    fn call<R: Request>(&mut self, node: NodeId, version: i16, request: &R) -> Result<R::Response> {
        let user = User::of_request(R::KEY);
        let mut connection = match self.connections.remove(&(node, user)) {
            Some(connection) => connection,
            None => Connection::open(&self.run.cluster, node, user)?,
        };
        connection.send(version, request)?;
        let response = connection.receive::<R>(version)?;
        self.connections.insert((node, user), connection);
        Ok(response)
    }
}
