//! Properties before they have types: a properties file, `KAFKA_…` variables over it, `--override` over both; each value
//! checked by itself and against the others.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use strandline_metadata::config::keys;
use strandline_metadata::config::{BrokerConfig, broker_or_listener_def, contradictions};
use strandline_metadata::cordon::{CORDONED_LOG_DIRS, mismatch};
use strandline_types::{parse_settings, property_warning};

use super::environment::Environment;
use super::review::KeyReview;
use super::secrets::resolve_references;
use super::{SettingsError, invalid};

/// Where a property's value came from, least specific first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PropertySource {
    File,
    Environment,
    Override,
}

/// Properties with their sources, and the warnings for the user.
#[derive(Clone, Default)]
pub struct Properties {
    pub values: BTreeMap<String, (String, PropertySource)>,
    pub warnings: Vec<String>,
}

/// Without the values, among which are secrets.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values.keys()).finish()
    }
}

impl Properties {
    /// Reads a properties file, then the values from the environment and the command line, which take precedence.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        overrides: &[(String, String)],
    ) -> Result<Self, SettingsError> {
        Self::load_where(file, environment, overrides, |_| true)
    }

    /// As [`Self::load`], for some keys. The other values are not checked, and their references are not resolved.
    #[doc(hidden)]
    pub fn load_where(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        overrides: &[(String, String)],
        is_wanted: fn(&str) -> bool,
    ) -> Result<Self, SettingsError> {
        let mut properties = Self::default();
        if let Some(path) = file {
            let failed = |reason: String| SettingsError::File {
                path: path.to_path_buf(),
                reason,
            };
            let bytes = std::fs::read(path).map_err(|e| failed(e.to_string()))?;
            let entries = parse_settings(&bytes).map_err(|e| failed(e.to_string()))?;
            for (key, value) in entries {
                properties.set(key, value, PropertySource::File);
            }
        }
        let environment = Environment::new(environment);
        for (key, value) in environment.properties() {
            properties.set(key, value, PropertySource::Environment);
        }
        for (key, value) in overrides {
            properties.set(key.clone(), value.clone(), PropertySource::Override);
        }
        properties.values.retain(|key, _| is_wanted(key));
        let defaults = environment.bitnami_defaults(&properties.resolved()?);
        for (key, value) in defaults.into_iter().filter(|(key, _)| is_wanted(key)) {
            properties.set(key, value, PropertySource::Environment);
        }
        properties.warnings = environment.warnings();
        for (key, (value, source)) in &properties.values {
            if *source == PropertySource::File {
                properties.warnings.extend(property_warning(key, value));
            }
        }
        properties.refuse_long_secrets()?;
        let resolved = properties.resolved()?;
        properties.warnings.extend(resolved.review()?);
        properties
            .warnings
            .extend(resolved.unreplicated_internal_topics());
        properties
            .warnings
            .extend(resolved.unknown_cordoned_directory());
        resolved.check_together()?;
        Ok(properties)
    }

    /// Sets a value. The listener and the mechanism in a key may have either case.
    pub fn set(&mut self, key: String, value: String, source: PropertySource) {
        let key = if key.starts_with("listener.name.") {
            key.to_lowercase()
        } else {
            key
        };
        self.values.insert(key, (value.trim().to_owned(), source));
    }

    /// The properties with the value of every reference, secrets included.
    pub fn resolved(&self) -> Result<Self, SettingsError> {
        let mut resolved = self.clone();
        let values = resolve_references(&self.to_map(), |_| true)?;
        for (key, value) in values {
            if let Some((known, _)) = resolved.values.get_mut(&key) {
                *known = value;
            }
        }
        Ok(resolved)
    }

    fn refuse_long_secrets(&self) -> Result<(), SettingsError> {
        self.values.iter().try_for_each(|(key, (value, _))| {
            let def = broker_or_listener_def(key).filter(|def| def.is_sensitive());
            def.map_or(Ok(()), |def| {
                def.validate(value).map_err(|reason| invalid(key, reason))
            })
        })
    }

    /// Checks every key and value; returns the warnings.
    fn review(&self) -> Result<Vec<String>, SettingsError> {
        let config = self.to_config();
        let review = KeyReview::new(&config)?;
        let found = self
            .values
            .iter()
            .map(|(key, (value, _))| review.of(key, value));
        found.filter_map(Result::transpose).collect()
    }

    /// A file that was written for one node keeps its replication factors when it becomes a cluster's.
    fn unreplicated_internal_topics(&self) -> Vec<String> {
        let config = self.to_config();
        let text = |key: &str| config.get(key).unwrap_or_default();
        let quorum = [
            "controller.quorum.voters",
            "controller.quorum.bootstrap.servers",
        ];
        let is_cluster = quorum
            .iter()
            .any(|key| text(key).trim_end_matches(',').contains(','));
        if !is_cluster || text("process.roles") == "controller" {
            return Vec::new();
        }
        let topics = [
            (keys::OFFSETS_TOPIC_REPLICATION_FACTOR, "committed offsets"),
            (
                keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
                "transaction states",
            ),
        ];
        let single = topics
            .into_iter()
            .filter(|(key, _)| config.number_of(*key) == 1);
        single
            .map(|(key, content)| format!("{key}: 1 in a cluster of several nodes: the loss of one broker loses {content}; use 3"))
            .collect()
    }

    fn unknown_cordoned_directory(&self) -> Option<String> {
        let config = self.to_config();
        let log_dirs = super::paths::log_dirs(&config.get("log.dirs")?).ok()?;
        mismatch(&config.get(CORDONED_LOG_DIRS)?, &log_dirs)
    }

    pub(super) fn to_config(&self) -> BrokerConfig {
        BrokerConfig {
            file: self.to_map(),
            ..BrokerConfig::default()
        }
    }

    /// Refuses values that contradict each other.
    pub(super) fn check_together(&self) -> Result<(), SettingsError> {
        let given = |key: &str| self.values.get(key).map(|(value, _)| value);
        if let (Some(node), Some(broker)) = (given("node.id"), given("broker.id"))
            && node != broker
        {
            let reason = format!(
                "{broker} is not node.id ({node}): You must set `node.id` to the same value as `broker.id`."
            );
            return Err(invalid("broker.id", reason));
        }
        match contradictions(&self.to_config()).into_iter().next() {
            Some(wrong) => Err(invalid(
                wrong.keys.first().map_or("", String::as_str),
                wrong.reason,
            )),
            None => Ok(()),
        }
    }

    /// Keys and values; `broker.id` and `node.id` are two names of one.
    pub fn to_map(&self) -> BTreeMap<String, String> {
        let values = self.values.iter();
        let mut map: BTreeMap<String, String> =
            values.map(|(k, (v, _))| (k.clone(), v.clone())).collect();
        for (given, other) in [("broker.id", "node.id"), ("node.id", "broker.id")] {
            if let Some(value) = map.get(given).cloned() {
                map.entry(other.to_owned()).or_insert(value);
            }
        }
        map
    }
}
