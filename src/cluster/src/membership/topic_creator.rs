//! Creates the coordinators' internal topics, and the topics whose metadata a client has requested.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_metadata::config::dead_letters::TOPIC_ENABLE_KEY;
use strandline_metadata::config::keys;
use strandline_metadata::controller::InternalTopic;
use strandline_metadata::controller::{Command, NewTopic, Refusal};
use strandline_metadata::features::SHARE_VERSION;
use strandline_metadata::registry::SCHEMAS_TOPIC;
use strandline_node::Node;
use strandline_quorum::SubmitError;
use strandline_replica::partition::PartitionManager;
use strandline_replica::wait_until_current;
use strandline_types::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC, TopicId};
use strandline_wire::ErrorCode;
use uuid::Uuid;

use crate::membership::error_codes::submit_error;

const ONLY_CLEAN_ELECTIONS: (&str, &str) = ("unclean.leader.election.enable", "false");

pub struct TopicCreator {
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
}

impl TopicCreator {
    pub fn new(node: Arc<Node>, partitions: Arc<PartitionManager>) -> Self {
        Self { node, partitions }
    }

    /// Creates a topic because a client asked for its metadata (`auto.create.topics.enable`).
    pub async fn create_automatically(&self, name: &str) -> Result<(), ErrorCode> {
        match name {
            OFFSETS_TOPIC => self.ensure_offsets_topic().await,
            TRANSACTIONS_TOPIC => self.ensure_transactions_topic().await,
            SHARE_GROUPS_TOPIC => self.ensure_share_state_topic().await,
            // With the default settings and without a claim, the topic would make the registry read-only.
            strandline_metadata::registry::SCHEMAS_TOPIC
                if self.node.settings.registry_listener().is_some() =>
            {
                Err(ErrorCode::UnknownTopicOrPartition)
            }
            _ => self.create(name, -1, -1, BTreeMap::new()).await,
        }
    }

    /// `errors.deadletterqueue.auto.create.topics.enable`
    pub async fn create_dead_letter_topic(&self, name: &str) -> Result<(), ErrorCode> {
        let configs = [(TOPIC_ENABLE_KEY.to_owned(), "true".to_owned())];
        self.create(name, -1, -1, configs.into()).await
    }

    /// Creates `__consumer_offsets` if it is missing.
    pub async fn ensure_offsets_topic(&self) -> Result<(), ErrorCode> {
        self.ensure(InternalTopic::OFFSETS, &[("compression.type", "producer")])
            .await
    }

    /// Creates `__transaction_state` if it is missing.
    pub async fn ensure_transactions_topic(&self) -> Result<(), ErrorCode> {
        let configs = [("compression.type", "uncompressed"), ONLY_CLEAN_ELECTIONS];
        self.ensure(InternalTopic::TRANSACTIONS, &configs).await
    }

    /// Creates `__share_group_state` if it is missing and the cluster has share groups.
    pub async fn ensure_share_state_topic(&self) -> Result<(), ErrorCode> {
        if self.node.quorum.image().feature_level(SHARE_VERSION) < 1 {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let configs = [("compression.type", "producer"), ONLY_CLEAN_ELECTIONS];
        self.ensure(InternalTopic::SHARE_GROUPS, &configs).await
    }

    /// `_schemas` as the registry creates it. Every segment stays on the local disks, so the registry
    /// works during an outage of the store. The store gets a copy too, so a salvage finds the schemas.
    #[doc(hidden)]
    pub fn schemas_topic(&self) -> NewTopic {
        let mut configs = vec![
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            ("max.message.bytes", "8388608"),
            ("segment.bytes", "104857600"),
            ONLY_CLEAN_ELECTIONS,
        ];
        if self
            .node
            .config()
            .is_on(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE)
        {
            configs.extend([("remote.storage.enable", "true"), ("segment.ms", "3600000")]);
            let limits = [
                "retention.ms",
                "retention.bytes",
                "local.retention.ms",
                "local.retention.bytes",
            ];
            configs.extend(limits.map(|key| (key, "-1")));
        }
        NewTopic {
            name: SCHEMAS_TOPIC.to_owned(),
            id: TopicId(Uuid::new_v4()),
            partitions: 1,
            replication_factor: self.first_replicas(InternalTopic::OFFSETS) as i16,
            assignments: BTreeMap::new(),
            configs: configs
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
        }
    }

    fn first_replicas(&self, topic: InternalTopic) -> i64 {
        let brokers = self.node.quorum.image().assignable_brokers().count();
        let wanted = self.node.config().number_of(topic.replication_factor);
        wanted.min(brokers as i64).max(1)
    }

    /// Creates an internal topic if it is missing. A cluster smaller than the replication factor
    /// gets as many replicas as it has brokers, and the balancer adds the others later.
    async fn ensure(
        &self,
        topic: InternalTopic,
        configs: &[(&str, &str)],
    ) -> Result<(), ErrorCode> {
        let image = self.node.quorum.image();
        if image.topic(topic.name).is_some() {
            return Ok(());
        }
        let config = self.node.config();
        let replicas = self.first_replicas(topic);
        let min_isr = topic.min_isr.map(|key| config.number_of(key).min(replicas));
        let segment_bytes = config.number_of(topic.segment_bytes);
        let configs = configs
            .iter()
            .map(|(key, value)| (*key, (*value).to_owned()))
            .chain([
                ("cleanup.policy", "compact".to_owned()),
                ("segment.bytes", segment_bytes.to_string()),
            ])
            .chain(min_isr.map(|count| ("min.insync.replicas", count.to_string())))
            .map(|(key, value)| (key.to_owned(), value));
        let partitions = config.number_of(topic.partitions) as i32;
        self.create(topic.name, partitions, replicas as i16, configs.collect())
            .await
    }

    /// −1 takes the broker's default.
    async fn create(
        &self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: BTreeMap<String, String>,
    ) -> Result<(), ErrorCode> {
        let new = NewTopic {
            name: name.to_owned(),
            id: TopicId(Uuid::new_v4()),
            partitions,
            replication_factor,
            assignments: BTreeMap::new(),
            configs,
        };
        match self.node.submit(Command::CreateTopic(new), false).await {
            Ok(_) | Err(SubmitError::Refused(Refusal::TopicExists(_))) => {
                wait_until_current(&self.node, &self.partitions).await;
                Ok(())
            }
            Err(error) => {
                tracing::warn!(topic = %name, %error, "a topic was not created");
                Err(submit_error(&error).0)
            }
        }
    }
}
