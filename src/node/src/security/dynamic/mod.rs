//! The dynamic security settings that count on this broker.
//!
//! A broker validates a change before it is stored (`change.rs`), and stores a checksum of each
//! validated value under [`CHECKED`]. Release 6b1f8dc validated nothing, so:
//!
//! | stored value | usable | unusable at the start |
//! |---|---|---|
//! | validated | applied | stops the start; a key store falls back to the file's |
//! | not validated | applied | left out or salvaged (`salvage.rs`), and reported |
//! | `listeners` or the protocol map, not validated | reported: it never had an effect | the same |
//!
//! While the broker runs, an unusable value changes nothing.

mod change;
mod salvage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use strandline_metadata::config::{
    BrokerConfig, DynamicMode, broker_or_listener_def, reason_without_dynamic_effect,
    without_listener,
};
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_types::BrokerId;
use strandline_types::sync::{Mutex, MutexGuard};

pub use change::SecurityChange;

use super::{ListenerSecurity, SecurityPlan};
use crate::config::{KeyReview, Settings, SettingsError, invalid, listener_of};

/// The dynamic key that lists `key=checksum` for the validated values of one broker.
pub const CHECKED: &str = "strandline.checked.configs";
const IGNORED: &str = "strandline.ignored.dynamic.configs";
const LISTENERS: [&str; 2] = ["listeners", "listener.security.protocol.map"];
/// Keys whose value for one broker does not reach a controller on another node.
const OF_CONTROLLER: [&str; 3] = [
    "log.remote.storage.enable",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];
pub(super) const CRL: &str = "strandline.ssl.crl.location";

/// Whether a key shapes a listener, its TLS or its SASL.
pub fn is_security_key(key: &str) -> bool {
    let own = without_listener(key).unwrap_or(key).to_lowercase();
    let families = ["ssl.", "sasl.", "strandline.ssl."];
    LISTENERS.contains(&key) || families.iter().any(|family| own.starts_with(family))
}

/// The file's configuration with the stored values of this node.
pub fn node_config(settings: &Settings, image: &ClusterImage) -> BrokerConfig {
    let own = ConfigResource::Broker(Some(BrokerId(settings.node_id)));
    BrokerConfig {
        file: settings.properties.clone(),
        dynamic: image.configs(&own).clone(),
        dynamic_default: image.configs(&ConfigResource::Broker(None)).clone(),
    }
}

fn checksum_entry(key: &str, value: &str) -> String {
    format!("{key}={:08x}", crc32c::crc32c(value.as_bytes()))
}

pub(super) fn is_checked(config: &BrokerConfig, key: &str, value: &str) -> bool {
    let entry = checksum_entry(key, value);
    let list = config.dynamic.get(CHECKED);
    list.is_some_and(|list| list.split(',').any(|known| known == entry))
}

/// Why a stored security value is never applied.
pub(super) fn reason_to_ignore(
    config: &BrokerConfig,
    key: &str,
    value: &str,
) -> Option<&'static str> {
    let ignored = config.get(IGNORED).unwrap_or_default();
    if ignored.split(',').any(|named| named.trim() == key) {
        Some("strandline.ignored.dynamic.configs names it")
    } else if key != key.to_lowercase() {
        Some("the listener and the mechanism in a key are in lower case")
    } else if broker_or_listener_def(key).is_some_and(|def| def.dynamic == DynamicMode::ReadOnly) {
        Some("the key is read-only")
    } else if LISTENERS.contains(&key) && !is_checked(config, key, value) {
        Some("an earlier release stored it without applying it; set it again, or delete it")
    } else {
        None
    }
}

/// A stored value that was unusable at the start.
#[derive(Clone)]
struct Substitute {
    stored: String,
    /// `None`: the file's value counts.
    replacement: Option<String>,
    reason: String,
}

type Substitutes = BTreeMap<String, Substitute>;

#[derive(Default)]
pub struct DynamicSecurity {
    substitutes: Mutex<Substitutes>,
    /// Held from the validation of a change until it is applied.
    pub changing: tokio::sync::Mutex<()>,
}

impl DynamicSecurity {
    /// Chooses the stored values that count, and builds the plan that the broker starts with.
    /// `of_file` are the listeners as the file alone has them.
    pub fn at_start(
        settings: &Settings,
        config: &BrokerConfig,
        of_file: &[Arc<ListenerSecurity>],
    ) -> Result<(Self, SecurityPlan), SettingsError> {
        let build = |substitutes: &Substitutes| {
            let plan = SecurityPlan::build(settings, &effective(config, substitutes))?;
            plan.check_replaces(of_file).map(|()| plan)
        };
        let mut substitutes = Substitutes::new();
        let mut built = build(&substitutes);
        if let Err(first) = &built {
            substitutes =
                salvage::substitutes(settings, config, &first.to_string(), |s| build(s).map(drop));
            built = build(&substitutes);
        }
        let plan = built.map_err(|error| {
            let keys = stored(config).into_keys().cloned().collect::<Vec<_>>().join(",");
            let reason = format!(
                "the broker does not start more open than they say. Restore the file, or start with --override {IGNORED}=KEY and \
                 delete KEY. {error}. Stored keys: {keys}"
            );
            invalid("dynamic settings", reason)
        })?;
        let security = Self {
            substitutes: Mutex::new(substitutes),
            ..Self::default()
        };
        Ok((security, plan))
    }

    /// `config` with only those security values that count.
    pub fn effective(&self, config: &BrokerConfig) -> BrokerConfig {
        effective(config, &self.substitutes())
    }

    /// One line for each dynamic value that has no effect.
    pub fn warnings(&self, settings: &Settings, config: &BrokerConfig) -> BTreeSet<String> {
        let substitutes = self.substitutes().clone();
        let applied = effective(config, &substitutes);
        let review = KeyReview::new(&applied).ok();
        let values = config.dynamic_default.iter().chain(&config.dynamic);
        let values = values.filter(|(key, _)| !change::is_internal(key));
        let found = values.filter_map(|(key, value)| {
            let substitute = substitutes.get(key).filter(|s| s.stored == *value);
            let reason = match substitute {
                Some(Substitute {
                    replacement: Some(_),
                    reason,
                    ..
                }) => {
                    return Some(format!(
                        "{key}: only a part of it counts; set it again, or delete it: {reason}"
                    ));
                }
                Some(Substitute { reason, .. }) => Some(reason.as_str()),
                None if listener_of(key)
                    .is_some_and(|name| settings.is_controller_listener(name)) =>
                {
                    Some(change::CONTROLLER_LISTENERS)
                }
                None if is_security_key(key) => reason_to_ignore(config, key, value),
                None if OF_CONTROLLER.contains(&key.as_str()) && config.dynamic.contains_key(key) => {
                    return Some(format!("{key}: the controller decides by the value for all brokers (--entity-default)"));
                }
                None => reason_without_dynamic_effect(key),
            };
            match reason {
                Some(reason) => Some(format!("{key}: has no effect: {reason}")),
                None => review
                    .as_ref()?
                    .of(key, value)
                    .unwrap_or_else(|error| Some(error.to_string())),
            }
        });
        found.collect()
    }

    fn substitutes(&self) -> MutexGuard<'_, Substitutes> {
        self.substitutes.lock()
    }
}

/// The stored security values that may count. Earlier releases also stored some for the whole cluster.
fn stored(config: &BrokerConfig) -> BTreeMap<&String, &String> {
    let values = config.dynamic_default.iter().chain(&config.dynamic);
    let counts = |(key, value): &(&String, &String)| {
        is_security_key(key) && reason_to_ignore(config, key, value).is_none()
    };
    values.filter(counts).collect()
}

fn effective(config: &BrokerConfig, substitutes: &Substitutes) -> BrokerConfig {
    let mut effective = config.clone();
    effective
        .dynamic_default
        .retain(|key, _| !is_security_key(key));
    effective.dynamic.retain(|key, _| !is_security_key(key));
    for (key, value) in stored(config) {
        let substitute = substitutes.get(key).filter(|s| s.stored == *value);
        let value = substitute.map_or(Some(value), |s| s.replacement.as_ref());
        effective
            .dynamic
            .extend(value.map(|value| (key.clone(), value.clone())));
    }
    effective
}
