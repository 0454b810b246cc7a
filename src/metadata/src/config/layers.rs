//! Where a value comes from: topic, broker at run time, cluster default at run time, properties file, default.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, iter};

use super::def::{ConfigDef, DynamicMode, broker_def, broker_defs, topic_def};
use super::keys::{BooleanKey, NumberKey};
use super::listener_key::{broker_or_listener_def, without_listener};
use super::topic::{TIER_BY_DEFAULT, TIER_KEY};

/// Kafka's number for a source in `DescribeConfigs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    DynamicTopic = 1,
    DynamicBroker = 2,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
    DynamicClientMetrics = 7,
    DynamicGroup = 8,
}

/// A place that gives a value to a key, under the name it has there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: String,
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A key with its effective value and every place that gives one, most specific first.
#[derive(Clone, Debug)]
pub struct ConfigEntry {
    pub def: &'static ConfigDef,
    pub value: Option<String>,
    pub source: ConfigSource,
    pub synonyms: Vec<ConfigSynonym>,
}

/// The broker's three layers.
#[derive(Clone, Default)]
pub struct BrokerConfig {
    /// Values from the properties file, the environment and the command line.
    pub file: BTreeMap<String, String>,
    /// Set at run time for this broker.
    pub dynamic: BTreeMap<String, String>,
    /// Set at run time for every broker.
    pub dynamic_default: BTreeMap<String, String>,
}

/// Without the values, among which are secrets.
impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let layers = [&self.file, &self.dynamic, &self.dynamic_default];
        f.debug_list().entries(layers.map(BTreeMap::keys)).finish()
    }
}

impl BrokerConfig {
    /// Every place that gives one of `keys` a value, by layer, most specific first. A password is never shown in a default.
    fn places<'a>(&self, keys: impl Iterator<Item = &'a str> + Clone) -> Vec<ConfigSynonym> {
        let layers = [
            (&self.dynamic, ConfigSource::DynamicBroker),
            (&self.dynamic_default, ConfigSource::DynamicDefaultBroker),
            (&self.file, ConfigSource::StaticBroker),
        ];
        let place = |key: &str, value: &String, source| ConfigSynonym {
            name: key.to_owned(),
            value: Some(value.clone()),
            source,
        };
        let mut places = Vec::new();
        for (layer, source) in layers {
            let set = keys.clone().filter_map(|key| layer.get_key_value(key));
            places.extend(set.map(|(key, value)| place(key, value, source)));
        }
        let defaults = keys.filter_map(|key| {
            let value = broker_def(key)?.default.as_ref()?;
            Some(place(key, value, ConfigSource::Default))
        });
        places.extend(defaults);
        places
    }

    /// A broker key with its value and where that comes from.
    pub fn describe(&self, def: &'static ConfigDef) -> ConfigEntry {
        let synonyms: Vec<_> = broker_fallbacks(&def.name)
            .flat_map(|key| self.places(iter::once(key)))
            .collect();
        let first = synonyms.first();
        ConfigEntry {
            def,
            value: first.and_then(|s| convert_unit(&s.name, &def.name, s.value.as_deref()?)),
            source: first.map_or(ConfigSource::Default, |s| s.source),
            synonyms,
        }
    }

    pub fn describe_all(&self) -> impl Iterator<Item = ConfigEntry> + '_ {
        broker_defs().map(|def| self.describe(def))
    }

    /// Whether the key was given a value.
    pub fn is_set(&self, key: &str) -> bool {
        let layers = [&self.dynamic, &self.dynamic_default, &self.file];
        layers.iter().any(|layer| layer.contains_key(key))
    }

    /// The effective value of a broker key.
    pub fn get(&self, key: &str) -> Option<String> {
        broker_def(key).and_then(|def| self.describe(def).value)
    }

    /// The keys of single listeners that have a value, each with its whole name.
    pub fn describe_listeners(&self) -> impl Iterator<Item = (&str, ConfigEntry)> {
        let layers = [&self.dynamic, &self.dynamic_default, &self.file];
        let keys: BTreeSet<&String> = layers.into_iter().flat_map(BTreeMap::keys).collect();
        keys.into_iter().filter_map(|key| {
            let def = broker_def(without_listener(key)?)?;
            let mut synonyms = self.places(iter::once(key.as_str()));
            let ConfigSynonym { value, source, .. } = synonyms.first()?.clone();
            synonyms.extend(self.describe(def).synonyms);
            Some((
                key.as_str(),
                ConfigEntry {
                    def,
                    value,
                    source,
                    synonyms,
                },
            ))
        })
    }

    /// The value of `listener.name.<listener>.<key>`. A key that is read-only counts in the properties file alone, whatever an
    /// earlier release has let into the metadata.
    pub fn of_listener_alone(&self, listener: &str, key: &str) -> Option<&String> {
        let own = format!("listener.name.{}.{key}", listener.to_lowercase());
        let is_dynamic =
            broker_or_listener_def(&own).is_some_and(|def| def.dynamic != DynamicMode::ReadOnly);
        let dynamic = self.dynamic.get(&own).or(self.dynamic_default.get(&own));
        dynamic.filter(|_| is_dynamic).or(self.file.get(&own))
    }

    /// The value for one listener: its own, else the broker's. Keys without a definition are those that a process has added itself.
    pub fn of_listener(&self, listener: &str, key: &str) -> Option<String> {
        let own = self.of_listener_alone(listener, key).cloned();
        own.or_else(|| self.get(key))
            .or_else(|| self.file.get(key).cloned())
    }

    /// The value for one SASL mechanism of a listener: its own, else the listener's.
    pub fn of_mechanism(&self, listener: &str, mechanism: &str, key: &str) -> Option<String> {
        let own = format!("{}.{key}", mechanism.to_lowercase());
        let own = self.of_listener_alone(listener, &own).cloned();
        own.or_else(|| self.of_listener(listener, key))
    }

    /// A number. Values are checked when they are set, so a value that does not parse is the default.
    pub fn number_of(&self, key: NumberKey) -> i64 {
        self.parse_number(key.name())
    }

    pub fn is_on(&self, key: BooleanKey) -> bool {
        self.parse_boolean(key.name())
    }

    pub(crate) fn parse_number(&self, key: &str) -> i64 {
        let parse = |v: String| v.trim().parse().ok();
        self.get(key)
            .and_then(parse)
            .or_else(|| broker_def(key)?.default.clone().and_then(parse))
            .unwrap_or_default()
    }

    pub(crate) fn parse_boolean(&self, key: &str) -> bool {
        self.get(key)
            .is_some_and(|v| v.trim().eq_ignore_ascii_case("true"))
    }
}

/// A broker key, then the coarser keys that Kafka falls back to.
fn broker_fallbacks(key: &str) -> impl Iterator<Item = &str> {
    let rest: &[&str] = match key {
        "log.retention.ms" => &["log.retention.minutes", "log.retention.hours"],
        "log.retention.minutes" => &["log.retention.hours"],
        "log.roll.ms" => &["log.roll.hours"],
        "log.roll.jitter.ms" => &["log.roll.jitter.hours"],
        "log.flush.interval.ms" => &["log.flush.scheduler.interval.ms"],
        "log.dirs" => &["log.dir"],
        _ => &[],
    };
    iter::once(key).chain(rest.iter().copied())
}

/// A value given under a key in hours or minutes, in the milliseconds of the key that is asked for.
fn convert_unit(from: &str, to: &str, value: &str) -> Option<String> {
    let scale = |key: &str| {
        if key.ends_with(".hours") {
            3_600_000
        } else if key.ends_with(".minutes") {
            60_000
        } else {
            1
        }
    };
    let (have, want) = (scale(from), scale(to));
    if have == want {
        return Some(value.to_owned());
    }
    let number: i64 = value.trim().parse().ok()?;
    Some(
        if number < 0 {
            number
        } else {
            number.saturating_mul(have) / want
        }
        .to_string(),
    )
}

/// A topic key with its value: the topic's own, else the broker's.
pub fn describe_topic(
    def: &'static ConfigDef,
    overrides: &BTreeMap<String, String>,
    broker: &BrokerConfig,
) -> ConfigEntry {
    if def.name == TIER_KEY && overrides.contains_key(TIER_BY_DEFAULT) {
        return ConfigEntry {
            def,
            value: overrides.get(TIER_KEY).cloned(),
            source: ConfigSource::Default,
            synonyms: Vec::new(),
        };
    }
    let own = overrides.get(&def.name).map(|value| ConfigSynonym {
        name: def.name.clone(),
        value: Some(value.clone()),
        source: ConfigSource::DynamicTopic,
    });
    let keys = def.broker_synonyms.iter().map(String::as_str);
    // Coarser keys, such as hours, are named behind the key itself alone, as Kafka does.
    let inherited = broker.places(keys.clone()).into_iter();
    let inherited = inherited.skip_while(|s| Some(s.name.as_str()) != keys.clone().next());
    let synonyms: Vec<_> = own.into_iter().chain(inherited).collect();
    ConfigEntry {
        def,
        value: effective_value(def, overrides, broker),
        source: synonyms.first().map_or(ConfigSource::Default, |s| s.source),
        synonyms,
    }
}

fn effective_value(
    def: &ConfigDef,
    overrides: &BTreeMap<String, String>,
    broker: &BrokerConfig,
) -> Option<String> {
    if let Some(own) = overrides.get(&def.name) {
        return Some(own.clone());
    }
    let keys = def.broker_synonyms.iter().map(String::as_str);
    let place = keys.flat_map(|key| broker.places(iter::once(key))).next();
    let value = place.and_then(|s| convert_unit(&s.name, &def.name, s.value.as_deref()?));
    value.or_else(|| def.default.clone())
}

/// A key of a group or of client metrics with its value: the resource's own, else the broker's, else the default.
pub fn describe_resource(
    def: &'static ConfigDef,
    own: &BTreeMap<String, String>,
    source: ConfigSource,
    broker: &BrokerConfig,
) -> ConfigEntry {
    let mut entry = describe_topic(def, own, broker);
    for synonym in &mut entry.synonyms {
        if synonym.source == ConfigSource::DynamicTopic {
            synonym.source = source;
        }
    }
    if entry.source == ConfigSource::DynamicTopic {
        entry.source = source;
    }
    if def.broker_synonyms.is_empty() && source == ConfigSource::DynamicGroup {
        entry.synonyms.push(ConfigSynonym {
            name: def.name.clone(),
            value: def.default.clone(),
            source: ConfigSource::Default,
        });
    }
    entry
}

/// The effective value of a topic key.
pub fn topic_value(
    key: &str,
    overrides: &BTreeMap<String, String>,
    broker: &BrokerConfig,
) -> Option<String> {
    effective_value(topic_def(key)?, overrides, broker)
}

impl ConfigEntry {
    /// Whether the value may be shown to a client.
    pub fn is_sensitive(&self) -> bool {
        self.def.is_sensitive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    }

    #[test]
    fn the_most_specific_layer_wins_and_units_are_converted() {
        let mut broker = BrokerConfig {
            file: map(&[("log.retention.hours", "2")]),
            ..BrokerConfig::default()
        };
        let value = |b: &BrokerConfig, o: &[(&str, &str)]| topic_value("retention.ms", &map(o), b);
        assert_eq!(value(&broker, &[]), Some("7200000".into()));
        broker.dynamic_default = map(&[("log.retention.ms", "5")]);
        assert_eq!(value(&broker, &[]), Some("5".into()));
        broker.dynamic = map(&[("log.retention.ms", "6")]);
        assert_eq!(value(&broker, &[]), Some("6".into()));
        assert_eq!(value(&broker, &[("retention.ms", "7")]), Some("7".into()));
        let entry = describe_topic(topic_def("retention.ms").unwrap(), &map(&[]), &broker);
        assert_eq!(entry.source, ConfigSource::DynamicBroker);
        assert_eq!(entry.synonyms[1].source, ConfigSource::DynamicDefaultBroker);
        let named: Vec<_> = entry
            .synonyms
            .iter()
            .map(|s| (&*s.name, s.source))
            .collect();
        assert_eq!(
            named,
            [
                ("log.retention.ms", ConfigSource::DynamicBroker),
                ("log.retention.ms", ConfigSource::DynamicDefaultBroker),
                ("log.retention.hours", ConfigSource::StaticBroker),
                ("log.retention.hours", ConfigSource::Default),
            ]
        );
        let in_hours = BrokerConfig {
            file: map(&[("log.retention.hours", "2")]),
            ..BrokerConfig::default()
        };
        let entry = describe_topic(topic_def("retention.ms").unwrap(), &map(&[]), &in_hours);
        assert_eq!(entry.value, Some("7200000".into()));
        assert!(entry.synonyms.is_empty() && entry.source == ConfigSource::Default);
        let untouched = BrokerConfig::default();
        let entry = describe_topic(topic_def("retention.ms").unwrap(), &map(&[]), &untouched);
        assert_eq!(entry.value, Some("604800000".into()));
        assert!(entry.synonyms.is_empty());
        assert_eq!(
            BrokerConfig::default().number_of(keys::LOG_RETENTION_MS),
            168 * 3_600_000
        );
    }
}
