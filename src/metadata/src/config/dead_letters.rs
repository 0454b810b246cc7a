//! The settings of dead-letter topics (KIP-1191). The keys of groups and topics need level 4.

use std::collections::BTreeMap;

use strandline_types::validate_topic_name;

use super::BrokerConfig;

pub(crate) const KEY_PREFIX: &str = "errors.deadletterqueue.";
/// Of a group.
pub const TOPIC_NAME_KEY: &str = "errors.deadletterqueue.topic.name";
/// Of a group.
pub const COPY_KEY: &str = "errors.deadletterqueue.copy.record.enable";
/// Of a topic.
pub const TOPIC_ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";
const NAME_PREFIX_KEY: &str = "errors.deadletterqueue.topic.name.prefix";

/// Where the dead letters of a share group go.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterTopic {
    pub name: String,
    pub copies_records: bool,
}

impl DeadLetterTopic {
    pub fn of_group(configs: &BTreeMap<String, String>) -> Option<Self> {
        let name = configs.get(TOPIC_NAME_KEY)?.trim();
        (!name.is_empty()).then(|| Self {
            name: name.to_owned(),
            copies_records: is_on(configs, COPY_KEY),
        })
    }

    /// The error is a sentence for the operator.
    pub fn check_name(&self, broker: &BrokerConfig) -> Result<(), String> {
        let name = &self.name;
        let prefix = broker.get(NAME_PREFIX_KEY).unwrap_or_default();
        let prefix = prefix.trim();
        validate_topic_name(name).map_err(|error| format!("{TOPIC_NAME_KEY}: {error}"))?;
        if name.starts_with("__") {
            Err(format!(
                "The dead-letter topic {name} must not start with __."
            ))
        } else if name.starts_with(prefix) {
            Ok(())
        } else {
            Err(format!(
                "The dead-letter topic {name} must start with {prefix} ({NAME_PREFIX_KEY})."
            ))
        }
    }
}

/// Whether a topic with these overrides accepts dead letters.
pub fn is_enabled(topic_configs: &BTreeMap<String, String>) -> bool {
    is_on(topic_configs, TOPIC_ENABLE_KEY)
}

fn is_on(configs: &BTreeMap<String, String>, key: &str) -> bool {
    configs
        .get(key)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
