//! Describes the settings of topics and brokers, and changes those of topics.

mod effects;

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use serde::Deserialize;
use serde_json::json;
use strandline_metadata::config::quantity::parse_for_key;
use strandline_metadata::config::{TopicConfig, topic_value};
use strandline_node::runtime::clock::now_ms;
use strandline_security::authorizer::Resource;
use strandline_types::BrokerId;
use strandline_types::acl::AclOperation;
use strandline_wire::text;

use self::effects::{effects, shortened_retention_ms};
use super::error::{check, only};
use super::offsets::{Isolation, Seek, partitions_of};
use super::warnings::Warnings;
use super::{ConsoleError, Reply, UserClient};

// Kafka's codes.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SettingsQuery {
    Topic(String),
    Broker(i32),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SettingChange {
    topic: String,
    name: String,
    /// Null restores the default. The field must not be missing.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
}

/// Turns `7d` or `1GB` into the number that the setting takes. The request explains an invalid value.
pub(super) fn without_unit(name: &str, value: String) -> String {
    let number = parse_for_key(name, &value).and_then(Result::ok);
    number.map_or(value, |number| number.to_string())
}

impl SettingChange {
    fn without_unit(self) -> Self {
        Self {
            value: self.value.map(|value| without_unit(&self.name, value)),
            ..self
        }
    }

    fn request(&self) -> m::IncrementalAlterConfigsRequest {
        let config = AlterableConfig::default()
            .with_name(text(&self.name))
            .with_config_operation(if self.value.is_some() { SET } else { DELETE })
            .with_value(self.value.as_ref().map(text));
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(&self.topic))
            .with_configs(vec![config]);
        m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
    }
}

fn source_name(source: i8) -> &'static str {
    match source {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "file",
        _ => "default",
    }
}

impl UserClient {
    pub async fn describe_settings(self, query: SettingsQuery) -> Reply {
        let denial = match &query {
            SettingsQuery::Topic(name) => {
                self.change_denial(AclOperation::AlterConfigs, Resource::topic(name))
            }
            SettingsQuery::Broker(_) => None,
        };
        let (broker, kind, name) = match query {
            SettingsQuery::Topic(name) => (self.services().node.id(), TOPIC, name),
            SettingsQuery::Broker(id) if self.image().brokers.contains_key(&BrokerId(id)) => {
                (id, BROKER, id.to_string())
            }
            SettingsQuery::Broker(id) => {
                return Err(ConsoleError::NotFound(format!(
                    "broker {id} is not registered"
                )));
            }
        };
        let resource = DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(None);
        let request = m::DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_documentation(true);
        let response = self.call_broker(BrokerId(broker), 4, request).await?;
        let result = only(response.results)?;
        check(result.error_code, result.error_message.as_deref())
            .map_err(|e| e.naming_acl("DescribeConfigs"))?;
        let settings = result.configs.iter().map(|config| {
            json!({
                "name": config.name.as_str(),
                "value": config.value.as_deref(),
                "source": source_name(config.config_source),
                "sensitive": config.is_sensitive,
                "documentation": config.documentation.as_deref(),
            })
        });
        Ok(json!({"settings": settings.collect::<Vec<_>>(), "denial": denial}))
    }

    pub async fn change_setting(self, change: SettingChange) -> Reply {
        self.alter_configs(change.without_unit().request()).await?;
        Ok(json!({}))
    }

    /// Validates a change, and says which records it would delete or endanger.
    pub async fn preview_setting(self, change: SettingChange) -> Reply {
        let change = change.without_unit();
        self.alter_configs(change.request().with_validate_only(true))
            .await?;
        let image = self.image();
        let broker = self.services().node.config();
        let current = image.topic_configs(&change.topic);
        let mut changed = current.clone();
        changed.remove(&change.name);
        changed.extend(change.value.map(|value| (change.name.clone(), value)));
        let [before, after] =
            [current, &changed].map(|overrides| TopicConfig::resolve(overrides, &broker));
        let mut effects = effects(&before, &after);
        let mut warnings = Warnings::default();
        if let Some(retention_ms) = shortened_retention_ms(&before, &after) {
            let partitions = partitions_of(&*self.topic(&change.topic)?, None)?;
            let oldest_kept = Seek::Time(now_ms().saturating_sub(retention_ms));
            let isolation = Isolation::ReadUncommitted;
            // Compaction leaves a gap between the log start offset and the first record.
            let firsts = self
                .seek(&partitions, Seek::Time(0), isolation, &mut warnings)
                .await;
            let kept = self
                .seek(&partitions, oldest_kept, isolation, &mut warnings)
                .await;
            if firsts.len().min(kept.len()) == partitions.len() {
                let pairs = firsts.values().zip(kept.values());
                let expired: i64 = pairs
                    .map(|(first, kept)| (kept.offset - first.offset).max(0))
                    .sum();
                let all: i64 = kept.values().map(|p| p.log_end - p.log_start).sum();
                effects.push(format!("{expired} of the topic's {all} offsets can be deleted at once: those before each partition's first newer record."));
            }
        }
        Ok(json!({
            "before": topic_value(&change.name, current, &broker),
            "after": topic_value(&change.name, &changed, &broker),
            "effects": effects,
            "warnings": warnings,
        }))
    }

    async fn alter_configs(
        &self,
        request: m::IncrementalAlterConfigsRequest,
    ) -> Result<(), ConsoleError> {
        let result = only(self.call(1, request).await?.responses)?;
        check(result.error_code, result.error_message.as_deref())
            .map_err(|e| e.naming_acl("AlterConfigs"))
    }
}
