//! A cluster as a client sees it: brokers by id, leaders by partition, coordinators by group, and a channel to each.

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::Request;
use strandline_net::Backoff;
use strandline_security::ClientSecurity;
use strandline_types::sync::Mutex;
use strandline_wire::{ErrorCode, StrBytes};

use crate::channel::Channel;
use crate::client::create_topic_request;
use crate::error::{ClientError, check};

/// Between attempts; doubled up to the larger one.
const RETRY: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A person who waits hears of trouble after this time.
const TROUBLE: Duration = Duration::from_millis(500);

/// Kafka's client settings that matter here.
#[derive(Clone)]
pub struct ClientOptions {
    /// `client.id`
    pub client_id: String,
    /// `request.timeout.ms`
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`
    pub api_timeout: Duration,
    /// `security.protocol` and what belongs to it.
    pub security: ClientSecurity,
    /// Is told, once, that no broker could be reached yet and is tried again.
    pub on_trouble: fn(&str),
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            client_id: "strandline".into(),
            request_timeout: Duration::from_secs(30),
            api_timeout: Duration::from_secs(60),
            security: ClientSecurity::default(),
            on_trouble: |_| {},
        }
    }
}

/// A broker's endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

impl Node {
    pub fn address(&self) -> String {
        strandline_net::host_and_port(&self.host, self.port)
    }
}

/// The state that a coordinator keeps: `KeyType` of FindCoordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CoordinatorType {
    Group = 0,
    Transaction = 1,
}

#[derive(Default)]
struct State {
    forbids_topic_creation: bool,
    channels: HashMap<String, Channel>,
    /// The address whose channel was last opened again.
    reopened: Option<String>,
    nodes: BTreeMap<i32, Node>,
    coordinators: HashMap<(CoordinatorType, String), i32>,
}

/// The handle to a cluster.
pub struct Cluster {
    bootstrap: Vec<String>,
    pub options: ClientOptions,
    state: Mutex<State>,
}

impl Cluster {
    /// `bootstrap`: `host:port,host:port`. Nothing is connected yet.
    pub fn new(bootstrap: &str, options: ClientOptions) -> Arc<Self> {
        // Java's clients ignore a listener name in front.
        let addresses = bootstrap.split(',').map(|address| {
            address
                .split_once("://")
                .map_or(address, |(_, rest)| rest)
                .trim()
        });
        Arc::new(Self {
            bootstrap: addresses
                .filter(|a| !a.is_empty())
                .map(str::to_owned)
                .collect(),
            options,
            state: Mutex::default(),
        })
    }

    /// A channel to an address, the one that is open if there is one.
    async fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        let open = self.state.lock().channels.get(address).cloned();
        if let Some(channel) = open.filter(|c| !c.is_closed()) {
            return Ok(channel);
        }
        let channel =
            Channel::open(address, &self.options.client_id, &self.options.security).await?;
        let mut state = self.state.lock();
        let earlier = state.channels.insert(address.to_owned(), channel.clone());
        if earlier.is_some_and(|earlier| earlier.is_closed()) {
            state.reopened = Some(address.to_owned());
        }
        Ok(channel)
    }

    /// A broker that has closed its connection comes last, because it may do so again.
    fn addresses(&self) -> Vec<String> {
        let state = self.state.lock();
        let mut all: Vec<_> = state.nodes.values().map(Node::address).collect();
        all.extend(self.bootstrap.iter().cloned());
        all.sort_by_cached_key(|address| {
            (
                state.reopened.as_ref() == Some(address),
                state.channels.get(address).is_some_and(Channel::is_closed),
            )
        });
        all
    }

    /// A channel to the first of the known brokers that answers. `call` names the purpose.
    pub async fn any(&self, call: &str) -> Result<Channel, ClientError> {
        let began = Instant::now();
        let mut backoff = Backoff::new(RETRY, RETRY_MAX);
        let mut last = String::from("no bootstrap address");
        let mut is_told = false;
        if self.state.lock().nodes.is_empty() {
            self.resolve().await?;
        }
        loop {
            let mut tls_error = None;
            for address in &self.addresses() {
                match self.channel(address).await {
                    Ok(channel) => return Ok(channel),
                    // Another address may be a listener without TLS.
                    Err(error) if error.needs_tls() => {
                        last = error.to_string();
                        tls_error = Some(error);
                    }
                    Err(error @ ClientError::Authentication { .. }) => return Err(error),
                    Err(error) => last = error.to_string(),
                }
            }
            // A client that knows the brokers has had a response without TLS, and may get another.
            if let Some(error) = tls_error.filter(|_| self.state.lock().nodes.is_empty()) {
                return Err(error);
            }
            let pause = backoff.next_pause();
            if began.elapsed() + pause > self.options.api_timeout {
                return Err(ClientError::Unreachable {
                    call: call.to_owned(),
                    waited: self.options.api_timeout,
                    last,
                });
            }
            if !is_told && began.elapsed() + pause > TROUBLE {
                is_told = true;
                let limit = self.options.api_timeout.as_secs();
                (self.options.on_trouble)(&format!("still trying, for {limit} s: {last}"));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Fails if no bootstrap address can be resolved: waiting would not help.
    async fn resolve(&self) -> Result<(), ClientError> {
        let mut last = String::from("no address");
        for address in &self.bootstrap {
            let port = address
                .rsplit_once(':')
                .map(|(_, port)| port.parse::<u16>());
            if !matches!(port, Some(Ok(_))) {
                last = format!("{address}: not HOST:PORT");
                continue;
            }
            match strandline_net::resolve(address).await {
                Ok(_) => return Ok(()),
                Err(error) => last = format!("{address}: {error}"),
            }
        }
        Err(ClientError::Unresolvable { last })
    }

    /// A channel to a broker by its id.
    pub async fn broker(&self, id: i32) -> Result<Channel, ClientError> {
        let known = self.state.lock().nodes.get(&id).cloned();
        let node = if let Some(node) = known {
            node
        } else {
            self.metadata(Some(&[])).await?;
            let known = self.state.lock().nodes.get(&id).cloned();
            known.ok_or_else(|| ClientError::Broker {
                what: format!("broker {id}"),
                code: ErrorCode::BrokerNotAvailable,
                message: None,
            })?
        };
        self.channel(&node.address()).await
    }

    /// Asks any broker.
    pub async fn call_any<R: Request>(
        &self,
        call: &str,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let channel = self.any(call).await?;
        channel.call(request, self.options.request_timeout).await
    }

    /// Creates a topic with the broker's default of replicas.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<(), ClientError> {
        let request = create_topic_request(name, partitions, configs);
        let answer = self.call_any("createTopics", &request).await?;
        for topic in answer.topics {
            check(name, topic.error_code, topic.error_message.as_ref())?;
        }
        Ok(())
    }

    /// Asks one broker.
    pub async fn call_broker<R: Request>(
        &self,
        id: i32,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let channel = self.broker(id).await?;
        channel.call(request, self.options.request_timeout).await
    }

    /// The cluster, and these topics or all of them. An empty list asks for the cluster alone.
    pub async fn metadata(
        &self,
        topics: Option<&[String]>,
    ) -> Result<m::MetadataResponse, ClientError> {
        self.metadata_of(topics, false).await
    }

    /// As [`Self::metadata`], but the broker creates missing topics if it allows that.
    pub async fn metadata_creating(
        &self,
        topics: &[String],
    ) -> Result<m::MetadataResponse, ClientError> {
        let may_create = !self.state.lock().forbids_topic_creation;
        self.metadata_of(Some(topics), may_create).await
    }

    /// `allow.auto.create.topics=false`
    pub fn forbid_topic_creation(&self) {
        self.state.lock().forbids_topic_creation = true;
    }

    async fn metadata_of(
        &self,
        topics: Option<&[String]>,
        creating: bool,
    ) -> Result<m::MetadataResponse, ClientError> {
        let named = topics.map(|topics| {
            let named = topics.iter().map(|name| {
                let name = m::TopicName(StrBytes::from_string(name.clone()));
                MetadataRequestTopic::default().with_name(Some(name))
            });
            named.collect()
        });
        let request = m::MetadataRequest::default()
            .with_topics(named)
            .with_allow_auto_topic_creation(creating);
        let channel = self.any("metadata").await?;
        let has_others = self.bootstrap.len().max(self.state.lock().nodes.len()) > 1;
        let response = match channel.call(&request, self.options.request_timeout).await {
            Err(_) if channel.is_closed() && has_others => {
                self.call_any("metadata", &request).await?
            }
            response => response?,
        };
        self.note_nodes(&response);
        if response.controller_id.0 >= 0 || response.brokers.is_empty() {
            return Ok(response);
        }
        // A broker whose metadata are stale names no controller, and lists only the other brokers.
        let response = self.call_any("metadata", &request).await?;
        self.note_nodes(&response);
        Ok(response)
    }

    fn note_nodes(&self, response: &m::MetadataResponse) {
        let nodes = response.brokers.iter().map(|broker| {
            let node = Node {
                id: broker.node_id.0,
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.as_ref().map(ToString::to_string),
            };
            (node.id, node)
        });
        self.state.lock().nodes = nodes.collect();
    }

    /// The brokers of the last metadata.
    pub fn nodes(&self) -> BTreeMap<i32, Node> {
        self.state.lock().nodes.clone()
    }

    /// The broker that coordinates a group.
    pub async fn coordinator(&self, group: &str) -> Result<i32, ClientError> {
        self.coordinator_of(CoordinatorType::Group, group).await
    }

    /// The broker that coordinates a group or a transactional id.
    pub async fn coordinator_of(
        &self,
        kind: CoordinatorType,
        key: &str,
    ) -> Result<i32, ClientError> {
        let place = (kind, key.to_owned());
        if let Some(id) = self.state.lock().coordinators.get(&place) {
            return Ok(*id);
        }
        let finding = || async {
            let channel = self.any("findCoordinator").await?;
            let batched = channel.version_of::<m::FindCoordinatorRequest>()? >= 4;
            let name = StrBytes::from_string(key.to_owned());
            let request = m::FindCoordinatorRequest::default().with_key_type(kind as i8);
            let request = if batched {
                request.with_coordinator_keys(vec![name])
            } else {
                request.with_key(name)
            };
            let answer = channel.call(&request, self.options.request_timeout).await?;
            let (code, message, id) = match answer.coordinators.first() {
                Some(found) => (
                    found.error_code,
                    found.error_message.clone(),
                    found.node_id.0,
                ),
                None => (
                    answer.error_code,
                    answer.error_message.clone(),
                    answer.node_id.0,
                ),
            };
            check(key, code, message.as_ref())?;
            Ok(id)
        };
        let id = self.retrying(finding).await?;
        self.state.lock().coordinators.insert(place, id);
        Ok(id)
    }

    /// The coordinator may have changed.
    pub fn forget_coordinator(&self, group: &str) {
        self.forget_coordinator_of(CoordinatorType::Group, group);
    }

    /// The same, for a group or a transactional id.
    pub fn forget_coordinator_of(&self, kind: CoordinatorType, key: &str) {
        self.state
            .lock()
            .coordinators
            .remove(&(kind, key.to_owned()));
    }

    /// Asks a group's coordinator; again, where another one has taken over or it is still loading. `code` finds the
    /// error in an answer.
    pub async fn call_coordinator<R: Request>(
        &self,
        group: &str,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let place = (CoordinatorType::Group, group);
        self.call_coordinator_of(place, request, code).await
    }

    /// The same, for a group or a transactional id.
    pub async fn call_coordinator_of<R: Request>(
        &self,
        (kind, key): (CoordinatorType, &str),
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let asking = || async {
            let id = self.coordinator_of(kind, key).await?;
            let answered = self.call_broker(id, request).await;
            let moved = match &answered {
                Ok(response) => matches!(
                    ErrorCode::from_code(code(response)),
                    Some(
                        ErrorCode::NotCoordinator
                            | ErrorCode::CoordinatorNotAvailable
                            | ErrorCode::CoordinatorLoadInProgress
                    )
                ),
                Err(error) => error.is_retriable(),
            };
            if moved {
                self.forget_coordinator_of(kind, key);
                if let Ok(response) = &answered {
                    check(key, code(response), None)?;
                }
            }
            answered
        };
        self.retrying(asking).await
    }

    /// Tries again for as long as an error is one that passes and the time-out has not.
    pub async fn retrying<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let began = Instant::now();
        let mut backoff = Backoff::new(RETRY, RETRY_MAX);
        loop {
            let pause = backoff.next_pause();
            match attempt().await {
                Err(error)
                    if error.is_retriable()
                        && began.elapsed() + pause < self.options.api_timeout =>
                {
                    tokio::time::sleep(pause).await;
                }
                done => return done,
            }
        }
    }
}
