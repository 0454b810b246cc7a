//! Values that stand elsewhere are read where they are needed, and again when certificates are looked at, so a secret can be replaced
//! without a restart. The configuration that tools see keeps the reference.

use std::collections::BTreeMap;

use strandline_metadata::config::{
    BrokerConfig, ConfigDef, broker_or_listener_def, without_listener,
};
use strandline_security::authority::Authority;
use strandline_security::references::Providers;

use super::authority::{KEY, add_own_certificate, authorities_of};
use super::link::of_link;
use super::store::of_other_store;
use super::{Settings, SettingsError, invalid};

/// A configuration in which every reference is replaced by its value, with the certificate of this process: never shown to anybody.
/// References count in the properties file alone: whoever may change settings from afar must not have a broker read its files
/// (CVE-2025-27817 was such a hole).
pub(super) fn with_all_secrets(config: &BrokerConfig) -> Result<BrokerConfig, SettingsError> {
    with_values_of(config, keeps_reference)
}

/// The same without the keys of object stores, links and the schema registry: a missing one must not hold back a new certificate.
pub fn with_secrets(config: &BrokerConfig) -> Result<BrokerConfig, SettingsError> {
    with_values_of(config, |key| {
        keeps_reference(key)
            && !key.starts_with("strandline.remote.")
            && !key.starts_with("strandline.console.")
            && of_link(key).is_none()
    })
}

/// The current value of one secret setting; `None` if it is not set or empty.
pub fn secret(config: &BrokerConfig, key: &str) -> Result<Option<String>, SettingsError> {
    let value = resolve_references(&config.file, |other| other == key)?
        .remove(key)
        .or_else(|| config.get(key));
    Ok(value
        .map(|value| value.trim().to_owned())
        .filter(|value| !value.is_empty()))
}

fn with_values_of(
    config: &BrokerConfig,
    wanted: fn(&str) -> bool,
) -> Result<BrokerConfig, SettingsError> {
    let mut config = config.clone();
    let values = resolve_references(&config.file, wanted)?;
    config.file.extend(values);
    add_own_certificate(&mut config)?;
    Ok(config)
}

/// Whether the references of a key are resolved at each use. The references of other keys are resolved once, at the start.
pub(super) fn keeps_reference(key: &str) -> bool {
    let families = [
        "ssl.",
        "sasl.",
        "strandline.ssl.",
        "strandline.remote.store.",
    ];
    let own = without_listener(key).unwrap_or(key);
    // The broker reads these two from the configuration that tools see.
    let is_plain = matches!(
        own,
        "strandline.remote.store.adopt" | "strandline.remote.store.startup.timeout.ms"
    );
    !is_plain && families.iter().any(|family| own.starts_with(family))
        || key.ends_with("sasl.jaas.config")
        || of_link(key).is_some()
        || broker_or_listener_def(key).is_some_and(ConfigDef::is_sensitive)
}

pub(super) fn providers(file: &BTreeMap<String, String>) -> Result<Providers, SettingsError> {
    let read = Providers::from_properties(&|key| file.get(key).cloned());
    read.map_err(|reason| invalid("config.providers", reason))
}

/// The validated values of the `wanted` keys that have references. Keys that nothing reads are left out.
pub(super) fn resolve_references(
    file: &BTreeMap<String, String>,
    wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, String>, SettingsError> {
    let providers = providers(file)?;
    let mut values = BTreeMap::new();
    for (key, text) in file {
        let def = broker_or_listener_def(key);
        let is_read = def.is_some()
            || of_other_store(key).is_some()
            || of_link(key).is_some()
            || key.ends_with("sasl.jaas.config");
        if !text.contains("${") || !is_read || !wanted(key) {
            continue;
        }
        let value = providers
            .resolve(text)
            .map_err(|reason| invalid(key, reason))?;
        let is_secret = def.is_none_or(ConfigDef::is_sensitive);
        let value = if is_secret {
            value
        } else {
            value.trim().to_owned()
        };
        // A trust store behind a reference may exceed the length that clients can be told.
        if let Some(def) = def.filter(|_| !is_secret) {
            def.validate(&value)
                .map_err(|reason| invalid(key, reason))?;
        }
        values.insert(key.clone(), value);
    }
    Ok(values)
}

/// The authorities of a cluster, the one that signs first; none where `strandline.authority.secret` is not set.
pub fn authorities(settings: &Settings) -> Result<Vec<Authority>, SettingsError> {
    let config = with_all_secrets(&settings.file())?;
    authorities_of(&config.get(KEY).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_store_key_holds_back_no_other_secret() {
        let file = [
            ("ssl.key.password", "${env:PATH}"),
            (
                "strandline.remote.store.secret.access.key",
                "${file:/nowhere:key}",
            ),
        ];
        let config = BrokerConfig {
            file: file
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..BrokerConfig::default()
        };
        assert!(with_all_secrets(&config).is_err());
        let resolved = with_secrets(&config).unwrap();
        assert_eq!(
            resolved.file["ssl.key.password"],
            std::env::var("PATH").unwrap()
        );
    }

    #[test]
    fn cve_2025_27817_settings_from_afar_read_no_file() {
        let value = || BTreeMap::from([("ssl.key.password".to_owned(), "${env:PATH}".to_owned())]);
        let config = BrokerConfig {
            file: value(),
            dynamic: value(),
            dynamic_default: value(),
        };
        let resolved = with_secrets(&config).unwrap();
        assert_ne!(resolved.file, config.file);
        assert_eq!(resolved.dynamic, config.dynamic);
        assert_eq!(resolved.dynamic_default, config.dynamic_default);
    }
}
