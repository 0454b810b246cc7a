//! Validates a change of a broker's dynamic settings before it is stored.

use std::collections::BTreeMap;

use strandline_metadata::config::{BrokerConfig, broker_def, without_listener};
use strandline_security::references::has_reference;

use super::{
    CHECKED, Substitutes, checksum_entry, effective, is_checked, is_security_key, reason_to_ignore,
};
use crate::config::{KeyReview, Settings, SettingsError, concerns, invalid, listener_of};
use crate::security::SecurityPlan;
use crate::security::plan::reference_error;
use crate::security::{DynamicSecurity, ListenerTable};

pub(super) const CONTROLLER_LISTENERS: &str =
    "controller listeners take their settings from the properties file";

/// Keys that brokers store for themselves.
pub(super) fn is_internal(key: &str) -> bool {
    key == CHECKED
        || key == strandline_metadata::registry::CLAIM_KEY
        || key.starts_with("strandline.remote.store.")
            && key.ends_with(".id")
            && broker_def(key).is_none()
}

/// The change of one broker's dynamic settings, or of those of all brokers.
#[derive(Clone)]
pub struct SecurityChange {
    pub before: BTreeMap<String, String>,
    pub after: BTreeMap<String, String>,
    /// The keys that the request sets, even to the value that they have.
    pub set: Vec<String>,
}

impl SecurityChange {
    pub fn touches_security(&self) -> bool {
        let removed = self
            .before
            .keys()
            .filter(|key| !self.after.contains_key(*key));
        removed.chain(&self.set).any(|key| is_security_key(key))
    }

    /// The stored values that no client sees, and that a replacement of all values keeps.
    pub fn internal_values(&self) -> impl Iterator<Item = (String, String)> {
        let internal = self.before.iter().filter(|(key, _)| is_internal(key));
        internal.map(|(key, value)| (key.clone(), value.clone()))
    }

    /// The checks that any broker can make.
    pub fn check_keys(
        &self,
        settings: &Settings,
        config: &BrokerConfig,
        security: &DynamicSecurity,
    ) -> Result<(), SettingsError> {
        let mut config = security.effective(config);
        config.dynamic.extend(
            self.values()
                .map(|(key, value)| (key.clone(), value.clone())),
        );
        let review = KeyReview::new(&config)?;
        if self.set.iter().any(|key| key == CHECKED) {
            return Err(invalid(CHECKED, "only brokers change this key"));
        }
        for (key, value) in self.values() {
            if has_reference(value) {
                return Err(reference_error(key));
            } else if key.starts_with("strandline.remote.store.") && !self.before.contains_key(key)
            {
                return Err(invalid(key, "the key cannot be set dynamically"));
            } else if key.starts_with("listener.name.") && *key != key.to_lowercase() {
                return Err(invalid(
                    key,
                    format!("write the key in lower case: {}", key.to_lowercase()),
                ));
            } else if listener_of(key).is_some_and(|name| settings.is_controller_listener(name)) {
                return Err(invalid(key, CONTROLLER_LISTENERS));
            }
            review.of(key, value)?;
        }
        Ok(())
    }

    /// Builds the security of this broker as the change would leave it, and returns the new value
    /// of [`CHECKED`]. Reads files and binds new addresses for a moment.
    pub fn validate(
        &self,
        settings: &Settings,
        config: &BrokerConfig,
        security: &DynamicSecurity,
        listeners: &ListenerTable,
    ) -> Result<Option<String>, SettingsError> {
        let current = BrokerConfig {
            dynamic: self.before.clone(),
            ..config.clone()
        };
        let checked = self.checked_list(&current);
        let mut next = BrokerConfig {
            dynamic: self.after.clone(),
            ..current.clone()
        };
        next.dynamic
            .insert(CHECKED.to_owned(), checked.clone().unwrap_or_default());
        for (key, value) in self.values().filter(|(key, _)| is_security_key(key)) {
            if let Some(reason) = reason_to_ignore(&next, key, value) {
                return Err(invalid(key, format!("it would have no effect: {reason}")));
            }
        }
        let mut substitutes: Substitutes = security.substitutes().clone();
        substitutes.retain(|key, _| !self.set.contains(key));
        let open = listeners.securities();
        let build = |config: &BrokerConfig| {
            let plan = SecurityPlan::build(settings, config)?;
            plan.check_replaces(&open).map(|()| plan)
        };
        let before = build(&security.effective(&current));
        let plan = match build(&effective(&next, &substitutes)) {
            // Several unusable values can be deleted one by one.
            Err(_) if before.is_err() && self.set.is_empty() => return Ok(checked),
            built => built?,
        };
        let had_fault = before.is_ok_and(|plan| plan.inter_broker_fault().is_some());
        if let Some(fault) = plan.inter_broker_fault().filter(|_| !had_fault) {
            return Err(fault);
        }
        self.set
            .iter()
            .try_for_each(|key| refuse_overridden(&plan, key))?;
        listeners.check_change(&plan.settings)?;
        Ok(checked)
    }

    /// The change is stored: its values count, whatever was unusable at the start.
    pub fn accept(&self, security: &DynamicSecurity) {
        let mut substitutes = security.substitutes();
        substitutes.retain(|key, _| !self.set.contains(key));
    }

    fn values(&self) -> impl Iterator<Item = (&String, &String)> {
        self.set
            .iter()
            .filter_map(|key| self.after.get_key_value(key))
    }

    fn checked_list(&self, current: &BrokerConfig) -> Option<String> {
        let validated = self.after.iter().filter(|(key, value)| {
            is_security_key(key) && (self.set.contains(key) || is_checked(current, key, value))
        });
        let entries: Vec<String> = validated
            .map(|(key, value)| checksum_entry(key, value))
            .collect();
        (!entries.is_empty()).then(|| entries.join(","))
    }
}

/// Refuses a value that a more specific key overrides on every listener that it concerns.
fn refuse_overridden(plan: &SecurityPlan, key: &str) -> Result<(), SettingsError> {
    let own = without_listener(key).unwrap_or(key);
    let named = listener_of(key);
    let has_mechanism = named.is_some_and(|name| key != format!("listener.name.{name}.{own}"));
    if has_mechanism || !is_security_key(key) || own.starts_with("listener") {
        return Ok(());
    }
    let mut winner = None;
    for listener in plan.listeners.iter().chain([&plan.http]) {
        let name = listener.name.to_lowercase();
        if !concerns(own, listener.protocol) || named.is_some_and(|named| named != name) {
            continue;
        }
        let of_plain = (own == "sasl.jaas.config").then(|| format!("plain.{own}"));
        let of_listener = named.is_none().then(|| own.to_owned());
        let mut specific = of_plain.into_iter().chain(of_listener);
        match specific.find(|key| plan.config.of_listener_alone(&name, key).is_some()) {
            Some(key) => winner = Some(format!("listener.name.{name}.{key}")),
            None => return Ok(()),
        }
    }
    winner.map_or(Ok(()), |winner| {
        Err(invalid(
            key,
            format!("it would have no effect: {winner} takes precedence"),
        ))
    })
}
