//! The place that `strandline.audit.log` names.

use std::path::PathBuf;

use strandline_metadata::config::BrokerConfig;
use strandline_types::{is_internal_topic, validate_topic_name};

use crate::config::SettingsError;

const KEY: &str = "strandline.audit.log";

#[derive(Clone)]
pub enum AuditTarget {
    /// `stdout`
    Output,
    File(PathBuf),
    /// `topic:NAME`
    Topic(String),
}

impl AuditTarget {
    pub fn of(config: &BrokerConfig) -> Result<Option<Self>, SettingsError> {
        let value = config.get(KEY).unwrap_or_default();
        Ok(match (value.as_str(), value.strip_prefix("topic:")) {
            ("", _) => None,
            ("stdout", _) => Some(Self::Output),
            (path, None) => Some(Self::File(path.into())),
            (_, Some(name)) if validate_topic_name(name).is_ok() && !is_internal_topic(name) => {
                Some(Self::Topic(name.into()))
            }
            (_, Some(name)) => {
                return Err(SettingsError::Property {
                    property: KEY.into(),
                    reason: format!("{name:?} is not the name of an ordinary topic"),
                });
            }
        })
    }

    pub fn is_topic(&self, name: &str) -> bool {
        matches!(self, Self::Topic(own) if own == name)
    }
}
