//! Creates, grows and deletes topics.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use serde::Deserialize;
use serde_json::json;
use strandline_wire::text;
use uuid::Uuid;

use crate::console::client::REQUEST_TIMEOUT_MS;
use crate::console::error::{check, only};
use crate::console::settings::without_unit;
use crate::console::{Reply, UserClient};

/// `None` takes the broker's default.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicCreation {
    topic: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

/// By id, so that a confirmation never applies to a successor with the same name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicDeletion {
    id: Uuid,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PartitionAddition {
    topic: String,
    topic_id: Uuid,
    /// The new total, so that a repeated request adds nothing.
    partitions: i32,
}

impl UserClient {
    pub async fn add_partitions(self, addition: PartitionAddition) -> Reply {
        self.same_topic(&addition.topic, Some(addition.topic_id))?;
        let topic = CreatePartitionsTopic::default()
            .with_name(m::TopicName(text(addition.topic)))
            .with_count(addition.partitions)
            .with_assignments(None);
        let request = m::CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        let result = only(self.call(3, request).await?.results)?;
        check(result.error_code, result.error_message.as_deref())
            .map_err(|e| e.naming_acl("Alter"))?;
        Ok(json!({}))
    }

    pub async fn create_topic(self, creation: TopicCreation) -> Reply {
        let configs = creation.settings.into_iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_value(Some(text(without_unit(&name, value))))
                .with_name(text(name))
        });
        let topic = CreatableTopic::default()
            .with_name(m::TopicName(text(creation.topic)))
            .with_num_partitions(creation.partitions.unwrap_or(-1))
            .with_replication_factor(creation.replication_factor.unwrap_or(-1))
            .with_configs(configs.collect());
        let request = m::CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        let result = only(self.call(7, request).await?.topics)?;
        check(result.error_code, result.error_message.as_deref())
            .map_err(|e| e.naming_acl("Create"))?;
        Ok(json!({}))
    }

    pub async fn delete_topic(self, deletion: TopicDeletion) -> Reply {
        let topic = DeleteTopicState::default().with_topic_id(deletion.id);
        let request = m::DeleteTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        let result = only(self.call(6, request).await?.responses)?;
        check(result.error_code, result.error_message.as_deref())
            .map_err(|e| e.naming_acl("Delete"))?;
        Ok(json!({}))
    }
}
