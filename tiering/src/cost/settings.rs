//! The topic settings that have a price, and the changes of them that `--what-if` takes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strandline_metadata::config::quantity::parse_for_key;
use strandline_metadata::config::{
    BrokerConfig, FORMAT_KEY, RELAY_KEY, STORAGE_CLASS_KEY, TopicConfig, is_relayed,
    parse_storage_class, remote_format, storage_class, topic_def, topic_value,
};

use super::error::CostQueryError;

/// −1 is no limit. A local retention of −2 follows the total one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CostSettings {
    pub is_tiered: bool,
    pub is_read_only: bool,
    pub is_compacted: bool,
    /// `cleanup.policy` has `delete`, so the total retention applies.
    pub expires: bool,
    pub retention_ms: i64,
    pub retention_bytes: i64,
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub segment_ms: i64,
    /// `max.compaction.lag.ms` of a compacted topic, which rolls segments too.
    pub max_segment_ms: Option<i64>,
    pub segment_bytes: i64,
    pub storage_class: Option<String>,
}

impl CostSettings {
    pub fn of(overrides: &BTreeMap<String, String>, broker: &BrokerConfig) -> Self {
        let config = TopicConfig::resolve(overrides, broker);
        let unresolved = |key| {
            topic_value(key, overrides, broker)
                .and_then(|value| value.trim().parse().ok())
                .unwrap_or(-2)
        };
        Self {
            is_tiered: config.remote_storage_enable,
            is_read_only: config.remote_log_copy_disable,
            is_compacted: config.cleanup_policy.compact,
            expires: config.cleanup_policy.delete,
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
            local_retention_ms: unresolved("local.retention.ms"),
            local_retention_bytes: unresolved("local.retention.bytes"),
            segment_ms: config.segment_ms,
            max_segment_ms: config.max_segment_ms(),
            segment_bytes: config.segment_bytes.into(),
            storage_class: storage_class(overrides).map(str::to_owned),
        }
    }

    /// The longest time between two rolls of a partition that has records.
    pub(super) fn roll_ms(&self) -> i64 {
        self.segment_ms.min(self.max_segment_ms.unwrap_or(i64::MAX))
    }

    fn set(&mut self, key: &str, value: &str, provider: &str) -> Result<(), CostQueryError> {
        let number = |least: i64| {
            value
                .parse()
                .ok()
                .filter(|number| *number >= least)
                .ok_or_else(|| CostQueryError::InvalidNumber {
                    key: key.into(),
                    value: value.into(),
                    least,
                })
        };
        let switch = || {
            value
                .to_lowercase()
                .parse::<bool>()
                .map_err(|_| CostQueryError::InvalidBoolean {
                    key: key.into(),
                    value: value.into(),
                })
        };
        match key {
            "retention.ms" => self.retention_ms = number(-1)?,
            "retention.bytes" => self.retention_bytes = number(-1)?,
            "local.retention.ms" => self.local_retention_ms = number(-2)?,
            "local.retention.bytes" => self.local_retention_bytes = number(-2)?,
            "segment.ms" => self.segment_ms = number(1)?,
            "segment.bytes" => {
                topic_def(key)
                    .map_or(Ok(()), |def| def.validate(value))
                    .map_err(CostQueryError::Rejected)?;
                self.segment_bytes = number(1)?;
            }
            "remote.storage.enable" => self.is_tiered = switch()?,
            RELAY_KEY => drop(switch()?),
            FORMAT_KEY => topic_def(key)
                .map_or(Ok(()), |def| def.validate(value))
                .map_err(CostQueryError::Rejected)?,
            STORAGE_CLASS_KEY | "storage.class" => {
                self.storage_class = parse_storage_class(value, provider)
                    .map_err(CostQueryError::Rejected)?
                    .map(str::to_owned);
            }
            _ => return Err(CostQueryError::UnknownKey(key.into())),
        }
        Ok(())
    }
}

/// Parsed from `key=value,…`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct WhatIf(BTreeMap<String, String>);

impl WhatIf {
    #[doc(hidden)]
    pub fn from_pairs(text: &str) -> Result<Self, CostQueryError> {
        let mut changes = Self::default();
        for pair in text.split(',') {
            let (key, value) = pair
                .split_once('=')
                .ok_or_else(|| CostQueryError::NotAPair(pair.into()))?;
            let key = key.trim();
            let number = parse_for_key(key, value).transpose();
            let number = number.map_err(|reason| CostQueryError::InvalidUnit {
                key: key.into(),
                reason,
            })?;
            let value = number.map_or_else(|| value.trim().to_owned(), |number| number.to_string());
            if changes.0.insert(key.to_owned(), value).is_some() {
                return Err(CostQueryError::Duplicate(key.into()));
            }
        }
        changes.apply(&CostSettings::default(), "").map(|_| changes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the report needs samples that are encoded as Parquet.
    #[doc(hidden)]
    pub fn needs_samples(&self) -> bool {
        self.wants_parquet() == Some(true)
    }

    pub(super) fn wants_parquet(&self) -> Option<bool> {
        let has_key = self.0.contains_key(FORMAT_KEY);
        has_key.then(|| remote_format(&self.0).is_parquet())
    }

    pub(super) fn relays(&self) -> Option<bool> {
        self.0.contains_key(RELAY_KEY).then(|| is_relayed(&self.0))
    }

    pub(super) fn apply(
        &self,
        settings: &CostSettings,
        provider: &str,
    ) -> Result<CostSettings, CostQueryError> {
        let mut changed = settings.clone();
        self.0
            .iter()
            .try_for_each(|(key, value)| changed.set(key, value, provider))
            .map(|()| changed)
    }
}
