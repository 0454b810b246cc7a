//! The storage classes that a topic may choose for its remote segments.

use std::collections::{BTreeMap, BTreeSet};

use super::layers::BrokerConfig;

pub const STORAGE_CLASS_KEY: &str = "strandline.remote.storage.class";

/// By the scheme of the store's URL, in the provider's spelling.
const CLASSES: [(&str, &[&str]); 3] = [
    (
        "s3",
        &[
            "STANDARD",
            "STANDARD_IA",
            "ONEZONE_IA",
            "INTELLIGENT_TIERING",
            "GLACIER_IR",
            "REDUCED_REDUNDANCY",
        ],
    ),
    ("gs", &["STANDARD", "NEARLINE", "COLDLINE"]),
    ("az", &["Hot", "Cool", "Cold"]),
];
/// Cloud Storage reads its `ARCHIVE` at once, but Azure does not, and a controller may not know the provider.
const ARCHIVES: [&str; 3] = ["GLACIER", "DEEP_ARCHIVE", "ARCHIVE"];

/// The classes of the store with this URL; those of all providers for any other URL.
pub fn storage_classes(url: &str) -> Vec<&'static str> {
    let own = CLASSES.iter().find(|(scheme, _)| url.starts_with(scheme));
    let classes = own
        .map_or(CLASSES.as_slice(), std::slice::from_ref)
        .iter()
        .flat_map(|(_, classes)| classes.iter().copied());
    classes.collect::<BTreeSet<_>>().into_iter().collect()
}

/// `None` for the empty value, which is the bucket's default class. Ignores case.
pub fn parse_storage_class(value: &str, url: &str) -> Result<Option<&'static str>, String> {
    let is_meant = |class: &&str| class.eq_ignore_ascii_case(value.trim());
    let classes = storage_classes(url);
    let class = classes.iter().copied().find(is_meant);
    if class.is_some() || value.trim().is_empty() {
        return Ok(class);
    }
    let reason = if ARCHIVES.iter().any(is_meant) {
        "An archive class may need a restore before each read. "
    } else {
        ""
    };
    Err(format!(
        "Invalid value {value} for configuration {STORAGE_CLASS_KEY}: {reason}String must be one of: {}",
        classes.join(", ")
    ))
}

/// The class in a topic's overrides.
pub fn storage_class(overrides: &BTreeMap<String, String>) -> Option<&'static str> {
    parse_storage_class(overrides.get(STORAGE_CLASS_KEY)?, "").ok()?
}

/// The URL of the store that uploads go to; empty on a node without one.
pub fn upload_store_url(broker: &BrokerConfig) -> String {
    upload_store_setting(broker, "url").unwrap_or_default()
}

/// A setting, such as `endpoint`, of the store that uploads go to.
#[doc(hidden)]
pub fn upload_store_setting(broker: &BrokerConfig, name: &str) -> Option<String> {
    let id = broker.get("strandline.remote.copy.store");
    match id.filter(|id| !id.is_empty()) {
        None => broker.get(&format!("strandline.remote.store.{name}")),
        // The keys of further stores have no definition, and are only in the properties file.
        Some(id) => {
            let key = format!("strandline.remote.store.{id}.{name}");
            broker.file.get(&key).cloned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_must_be_the_providers_and_readable_at_once() {
        assert_eq!(
            parse_storage_class(" glacier_ir", "s3a://b"),
            Ok(Some("GLACIER_IR"))
        );
        assert_eq!(parse_storage_class("COOL", ""), Ok(Some("Cool")));
        assert_eq!(parse_storage_class("", "gs://b"), Ok(None));
        assert!(
            parse_storage_class("STANDARD_IA", "az://b")
                .unwrap_err()
                .ends_with("Cold, Cool, Hot")
        );
        for class in ARCHIVES {
            assert!(
                parse_storage_class(class, "")
                    .unwrap_err()
                    .contains("archive class")
            );
        }
    }
}
