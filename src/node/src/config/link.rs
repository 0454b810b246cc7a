//! The settings of a link's source: `strandline.link.NAME.` and a client's property.

use std::collections::{BTreeMap, BTreeSet};

use strandline_metadata::config::BrokerConfig;

use super::SettingsError;
use super::secrets::resolve_references;

pub(super) const PREFIX: &str = "strandline.link.";
const PROPERTIES: [&str; 3] = [
    "bootstrap.servers",
    "max.bytes.per.second",
    "security.protocol",
];

/// The name of the link, and the property.
pub(super) fn of_link(key: &str) -> Option<(&str, &str)> {
    let (name, property) = key.strip_prefix(PREFIX)?.split_once('.')?;
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_known = PROPERTIES.contains(&property)
        || ["ssl.", "sasl."]
            .iter()
            .any(|family| property.starts_with(family));
    (is_known && !name.is_empty() && name.chars().all(is_name)).then_some((name, property))
}

pub fn link_names(config: &BrokerConfig) -> BTreeSet<&str> {
    config
        .file
        .keys()
        .filter_map(|key| Some(of_link(key)?.0))
        .collect()
}

/// The properties of one link, with the current values of their references. Blocks.
pub fn link_properties(
    config: &BrokerConfig,
    name: &str,
) -> Result<BTreeMap<String, String>, SettingsError> {
    let property = |key: &str| Some(of_link(key).filter(|(of, _)| *of == name)?.1.to_owned());
    let resolved = resolve_references(&config.file, |key| property(key).is_some())?;
    let all = config.file.iter().chain(&resolved);
    Ok(all
        .filter_map(|(key, value)| Some((property(key)?, value.trim().to_owned())))
        .collect())
}
