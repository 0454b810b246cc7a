//! The client of a link's source. Errors are messages for an operator.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::protocol::Request;
use strandline_client::{Channel, ClientError, ClientOptions, Cluster, check};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::link::{Link, Mirror};
use strandline_node::Node;
use strandline_node::config::{SettingsError, invalid, link_names, link_properties};
use strandline_security::ClientSecurity;
use strandline_types::{OFFSETS_TOPIC, Offset, TopicId, TopicPartition};
use strandline_wire::text;

use crate::durability::{MIN_ISR, SEGMENT_BYTES};

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const NO_COORDINATOR: &str = "some groups of the source have no coordinator";
/// The link's own loops repeat a request after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
const TOPICS_IN_A_REQUEST: usize = 500;

/// Their effective values are copied, because this cluster's defaults could delete history.
/// `durability.rs` adapts the first two.
const COPIED_SETTINGS: [&str; 15] = [
    MIN_ISR,
    SEGMENT_BYTES,
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.ms",
];

pub(crate) type TopicSettings = BTreeMap<String, String>;

pub(crate) struct Source {
    pub cluster: Arc<Cluster>,
    /// `i64::MAX` is no limit.
    pub bytes_per_second: i64,
    /// `None` before a link exists.
    cluster_id: Option<String>,
}

pub(crate) struct SourceMetadata {
    pub cluster_id: String,
    pub broker_count: usize,
    pub topics: BTreeMap<String, Result<SourceTopic, String>>,
}

pub(crate) struct SourceTopic {
    pub id: TopicId,
    /// Of the partition that has the fewest, because a reassignment adds some.
    pub replicas: usize,
    pub partitions: BTreeMap<i32, Option<SourceLeader>>,
}

#[derive(Clone, Copy)]
pub(crate) struct SourceLeader {
    pub broker: i32,
    pub epoch: i32,
}

pub(crate) fn describe(error: impl Borrow<ClientError>) -> String {
    match error.borrow() {
        ClientError::Unreachable { last, .. } => format!("no broker responds: {last}"),
        error => error.to_string(),
    }
}

/// Fails if the settings of a link cannot be used. Reads files, and connects to nothing.
pub fn check_sources(file: &BrokerConfig) -> Result<(), SettingsError> {
    link_names(file)
        .into_iter()
        .try_for_each(|name| Source::read(file, name).map(drop))
}

/// A compacted topic ignores its retention. A mirror with another `cleanup.policy` must not apply it either.
fn without_idle_limits(mut settings: TopicSettings) -> TopicSettings {
    if settings
        .get("cleanup.policy")
        .is_some_and(|policy| !policy.contains("delete"))
    {
        settings.extend(["retention.ms", "retention.bytes"].map(|key| (key.into(), "-1".into())));
    }
    settings
}

impl SourceMetadata {
    pub fn topic(&self, name: &str) -> Result<&SourceTopic, String> {
        let missing =
            || "the source has no such topic, or hides it from the link's user".to_owned();
        self.topics
            .get(name)
            .ok_or_else(missing)?
            .as_ref()
            .map_err(Clone::clone)
    }

    /// The source leaves the groups of such a coordinator out of a listing, without an error.
    pub fn lacks_coordinator(&self) -> bool {
        let offsets = self.topic(OFFSETS_TOPIC);
        offsets.is_ok_and(|topic| topic.partitions.values().any(Option::is_none))
    }

    pub fn leader(&self, partition: &TopicPartition) -> Option<SourceLeader> {
        *self
            .topic(&partition.topic)
            .ok()?
            .partitions
            .get(&partition.partition)?
    }
}

impl SourceTopic {
    /// The reason why the mirror must fail, if this is another topic than the one that it has copied.
    pub fn replaces(&self, mirror: &Mirror) -> Option<String> {
        let has_ids = !self.id.0.is_nil() && !mirror.source_topic_id.0.is_nil();
        (has_ids && self.id != mirror.source_topic_id)
            .then(|| "the source's topic was deleted and created again".to_owned())
    }
}

impl Source {
    /// Reads the credentials anew, so they can change without a restart.
    pub async fn open(node: &Node, link: &Link) -> Result<Self, String> {
        let (file, name) = (node.settings.file(), link.name.clone());
        let read = tokio::task::spawn_blocking(move || Self::read(&file, &name)).await;
        let source = read.map_err(|error| error.to_string())?;
        Ok(Self {
            cluster_id: Some(link.source_cluster_id.clone()).filter(|id| !id.is_empty()),
            ..source.map_err(|error| format!("broker {}: {error}", node.id()))?
        })
    }

    fn read(file: &BrokerConfig, name: &str) -> Result<Self, SettingsError> {
        let properties = link_properties(file, name)?;
        let wrong =
            |key: &str, reason: &str| invalid(&format!("strandline.link.{name}.{key}"), reason);
        let is_address = |address: &str| {
            let port = address.trim().rsplit_once(':');
            port.is_some_and(|(_, port)| port.parse::<u16>().is_ok()) && !address.contains('@')
        };
        let servers = properties
            .get("bootstrap.servers")
            .filter(|list| list.split(',').all(is_address));
        let servers = servers.ok_or_else(|| {
            wrong(
                "bootstrap.servers",
                "the properties file must set it to HOST:PORT,…",
            )
        })?;
        let security = ClientSecurity::from_properties(&|key| properties.get(key).cloned());
        let security = security.map_err(|error| wrong("security.protocol", &error.to_string()))?;
        let sets = |family: &str| properties.keys().any(|key| key.starts_with(family));
        let protocol = properties
            .get("security.protocol")
            .map(|name| name.to_uppercase());
        if sets("ssl.") && !security.has_tls()
            || sets("sasl.") && !protocol.is_some_and(|name| name.starts_with("SASL"))
        {
            return Err(wrong(
                "security.protocol",
                "this protocol would ignore the link's ssl.* or sasl.* settings",
            ));
        }
        let rate = properties.get("max.bytes.per.second");
        let rate = rate.map_or(Some(i64::MAX), |rate| {
            rate.parse().ok().filter(|rate| *rate > 0)
        });
        let options = ClientOptions {
            client_id: format!("strandline-link-{name}"),
            request_timeout: REQUEST_TIMEOUT,
            api_timeout: RETRY_TIMEOUT,
            security,
            ..ClientOptions::default()
        };
        Ok(Self {
            cluster: Cluster::new(servers, options),
            bytes_per_second: rate
                .ok_or_else(|| wrong("max.bytes.per.second", "must be a number above 0"))?,
            cluster_id: None,
        })
    }

    fn check_cluster(&self, response: &m::MetadataResponse) -> Result<String, String> {
        let found = response.cluster_id.as_deref().filter(|id| !id.is_empty());
        let found = found.ok_or("the source has no cluster id")?;
        match self.cluster_id.as_deref() {
            Some(pinned) if pinned != found => Err(format!(
                "another cluster is at the address: its id is {found}, and the link's source has {pinned}"
            )),
            _ => Ok(found.to_owned()),
        }
    }

    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Response, String> {
        self.cluster
            .call_any("link", request)
            .await
            .map_err(describe)
    }

    /// Of these topics, or of all.
    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<SourceMetadata, String> {
        let response = self.cluster.metadata(topics).await.map_err(describe)?;
        let topics = response.topics.iter().filter_map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let leader = SourceLeader {
                    broker: partition.leader_id.0,
                    epoch: partition.leader_epoch,
                };
                (
                    partition.partition_index,
                    Some(leader).filter(|leader| leader.broker >= 0),
                )
            });
            let replicas = topic.partitions.iter().map(|one| one.replica_nodes.len());
            let found = check("the source", topic.error_code, None).map(|()| SourceTopic {
                replicas: replicas.min().unwrap_or(0),
                id: TopicId(topic.topic_id),
                partitions: partitions.collect(),
            });
            Some((topic.name.as_ref()?.to_string(), found.map_err(describe)))
        });
        Ok(SourceMetadata {
            cluster_id: self.check_cluster(&response)?,
            broker_count: response.brokers.len(),
            topics: topics.collect(),
        })
    }

    /// A connection for fetches alone, to a broker of the last metadata that is proven to be the source's.
    pub async fn connect(&self, broker: i32) -> Result<Channel, String> {
        let node = self.cluster.nodes().remove(&broker);
        let address = node
            .ok_or_else(|| format!("the source's broker {broker} is down"))?
            .address();
        let options = &self.cluster.options;
        let channel = Channel::open(&address, &options.client_id, &options.security).await;
        let channel = channel.map_err(describe)?;
        let request = m::MetadataRequest::default().with_topics(Some(Vec::new()));
        self.check_cluster(
            &channel
                .call(&request, REQUEST_TIMEOUT)
                .await
                .map_err(describe)?,
        )?;
        Ok(channel)
    }

    pub async fn settings(
        &self,
        topics: &[&str],
    ) -> Result<HashMap<String, Result<TopicSettings, String>>, String> {
        self.describe_settings(TOPIC_RESOURCE, topics, &COPIED_SETTINGS)
            .await
    }

    /// The settings that decide which records a share group gets.
    pub async fn share_settings(&self, group: &str) -> Result<TopicSettings, String> {
        let keys = ["share.auto.offset.reset", "share.isolation.level"];
        let described = self
            .describe_settings(GROUP_RESOURCE, &[group], &keys)
            .await?;
        described
            .into_values()
            .next()
            .ok_or("the source lacks its settings")?
    }

    async fn describe_settings(
        &self,
        resource_type: i8,
        names: &[&str],
        keys: &[&str],
    ) -> Result<HashMap<String, Result<TopicSettings, String>>, String> {
        let mut all = HashMap::new();
        for names in names.chunks(TOPICS_IN_A_REQUEST) {
            let resources = names.iter().map(|name| {
                DescribeConfigsResource::default()
                    .with_resource_type(resource_type)
                    .with_resource_name(text(*name))
                    .with_configuration_keys(Some(keys.iter().map(|key| text(*key)).collect()))
            });
            let request = m::DescribeConfigsRequest::default().with_resources(resources.collect());
            for result in self.call(&request).await?.results {
                let copied = result
                    .configs
                    .iter()
                    .filter(|one| keys.contains(&&*one.name));
                let values = copied.filter_map(|one| {
                    Some((one.name.to_string(), one.value.as_ref()?.to_string()))
                });
                let read = check("DescribeConfigs at the source", result.error_code, None);
                all.insert(
                    result.resource_name.to_string(),
                    read.map(|()| without_idle_limits(values.collect()))
                        .map_err(describe),
                );
            }
        }
        Ok(all)
    }

    /// The offsets at a special timestamp. Leaves out a partition whose leader does not tell.
    pub async fn offsets(
        &self,
        partitions: impl IntoIterator<Item = (TopicPartition, SourceLeader)>,
        timestamp: i64,
    ) -> HashMap<TopicPartition, Offset> {
        let mut by_leader = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for (name, leader) in partitions {
            let partition = ListOffsetsPartition::default()
                .with_partition_index(name.partition)
                .with_current_leader_epoch(leader.epoch)
                .with_timestamp(timestamp);
            by_leader
                .entry(leader.broker)
                .or_default()
                .entry(name.topic)
                .or_default()
                .push(partition);
        }
        let calls = by_leader.into_iter().map(|(broker, topics)| async move {
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default()
                    .with_name(m::TopicName(text(&*name)))
                    .with_partitions(partitions)
            });
            let request = m::ListOffsetsRequest::default()
                .with_replica_id(m::BrokerId(-1))
                .with_topics(topics.collect());
            self.cluster.call_broker(broker, &request).await
        });
        let mut offsets = HashMap::new();
        for topic in join_all(calls)
            .await
            .into_iter()
            .flatten()
            .flat_map(|response| response.topics)
        {
            let known = topic
                .partitions
                .iter()
                .filter(|one| one.error_code == 0 && one.offset >= 0);
            offsets.extend(known.map(|one| {
                (
                    TopicPartition::new(topic.name.as_str(), one.partition_index),
                    one.offset,
                )
            }));
        }
        offsets
    }

    /// As [`Self::offsets`], for whole topics.
    pub async fn topic_offsets(
        &self,
        metadata: &SourceMetadata,
        topics: &[&str],
        timestamp: i64,
    ) -> HashMap<TopicPartition, Offset> {
        let mut partitions = Vec::new();
        for name in topics {
            let leaders = metadata
                .topic(name)
                .into_iter()
                .flat_map(|topic| &topic.partitions);
            partitions.extend(leaders.filter_map(|(number, leader)| {
                Some((TopicPartition::new(*name, *number), (*leader)?))
            }));
        }
        self.offsets(partitions, timestamp).await
    }
}
