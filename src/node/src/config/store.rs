//! `strandline.remote.store.*`: the places of the cold tier. Beside the store without an id there may be others:
//! `strandline.remote.store.archive.url`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_security::Secret;
use strandline_tiering::store::{
    KeyReader, RemoteStore, RemoteStoreConfig, STORE_SETTINGS, StoreError,
};

use super::secrets::resolve_references;
use super::{Settings, SettingsError, invalid};

const PREFIX: &str = "strandline.remote.store.";
const COPY_STORE: &str = "strandline.remote.copy.store";

/// The id of a store, and the key that the same property of the store without an id has.
pub(super) fn of_other_store(key: &str) -> Option<(&str, String)> {
    let (id, property) = key.strip_prefix(PREFIX)?.split_once('.')?;
    let is_id = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_of_store = STORE_SETTINGS.contains(&property) && !id.is_empty() && id.chars().all(is_id);
    is_of_store.then(|| (id, format!("{PREFIX}{property}")))
}

/// The store without an id, if the cold tier is switched on.
pub(super) fn remote_store(
    config: &BrokerConfig,
) -> Result<Option<RemoteStoreConfig>, SettingsError> {
    if !config.is_on(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE) {
        return Ok(None);
    }
    read_store(PREFIX, |key| config.get(key)).map(Some)
}

/// The others, by their ids.
pub(super) fn other_stores(
    config: &BrokerConfig,
) -> Result<BTreeMap<String, RemoteStoreConfig>, SettingsError> {
    let mut stores = BTreeMap::new();
    if !config.is_on(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE) {
        return Ok(stores);
    }
    let given = config.file.iter().filter(|(_, value)| !value.is_empty());
    for (id, _) in given.filter_map(|(key, _)| of_other_store(key)) {
        if !stores.contains_key(id) {
            let prefix = format!("{PREFIX}{id}.");
            let store = read_store(&prefix, |key| config.file.get(key).cloned())?;
            stores.insert(id.to_owned(), store);
        }
    }
    for key in [COPY_STORE, "strandline.relay.store"] {
        if let Some(id) = config
            .get(key)
            .filter(|id| !id.is_empty() && !stores.contains_key(id))
        {
            return Err(invalid(key, format!("{id}: there is no {PREFIX}{id}.url")));
        }
    }
    Ok(stores)
}

/// Builds the clients of all stores, if tiered storage is on. Keys behind references are read again
/// for as long as the clients exist.
pub async fn open_stores(settings: &Settings) -> Result<Option<RemoteStore>, StoreError> {
    let Some(remote) = &settings.remote else {
        return Ok(None);
    };
    let keys = |id: Option<&str>| key_reader(&settings.properties, id);
    let stores = RemoteStore::connect_all(remote, &settings.remote_others, keys);
    stores.await.map(Some)
}

/// `None` if neither key of the store is a reference.
fn key_reader(file: &BTreeMap<String, String>, id: Option<&str>) -> Option<KeyReader> {
    let prefix = id.map_or_else(|| PREFIX.to_owned(), |id| format!("{PREFIX}{id}."));
    let keys = ["access.key.id", "secret.access.key"].map(|name| format!("{prefix}{name}"));
    let is_reference = |key: &String| file.get(key).is_some_and(|value| value.contains("${"));
    let file = keys.iter().any(is_reference).then(|| file.clone())?;
    Some(Arc::new(move || {
        let resolved = resolve_references(&file, |key| keys.iter().any(|own| own == key));
        let resolved = resolved.map_err(|error| error.to_string())?;
        let value = |key: &String| {
            let value = resolved
                .get(key)
                .or(file.get(key))
                .filter(|v| !v.is_empty());
            value
                .cloned()
                .ok_or_else(|| format!("{key}: the value is empty"))
        };
        let [id, secret] = &keys;
        Ok((value(id)?, Secret::new(value(secret)?)))
    }))
}

/// Reads the properties that begin with `prefix`.
fn read_store(
    prefix: &str,
    value: impl Fn(&str) -> Option<String>,
) -> Result<RemoteStoreConfig, SettingsError> {
    let text = |name: &str| value(&format!("{prefix}{name}")).filter(|v| !v.is_empty());
    let url = text("url").ok_or_else(|| {
        let reason = "must be set where remote.log.storage.system.enable is true";
        invalid(&format!("{prefix}url"), reason)
    })?;
    let store = RemoteStoreConfig {
        url,
        endpoint: text("endpoint"),
        region: text("region"),
        access_key_id: text("access.key.id"),
        secret_access_key: text("secret.access.key").map(Secret::new),
        create_bucket: text("create.bucket").is_some_and(|v| v.eq_ignore_ascii_case("true")),
    };
    store.check().map_err(|error| {
        let line = error.to_string();
        let (property, reason) = line.split_once(": ").unwrap_or((PREFIX, &line));
        invalid(&property.replacen(PREFIX, prefix, 1), reason)
    })?;
    check_directory(&store.url, prefix)?;
    Ok(store)
}

/// Refuses a relative directory that does not exist: a start from another working directory would create a second store.
/// One that exists is accepted, because the `config/dev.properties` of release 9169f6b names one.
fn check_directory(url: &str, prefix: &str) -> Result<(), SettingsError> {
    match url.strip_prefix("file://") {
        Some(directory) if Path::new(directory).is_relative() && !Path::new(directory).is_dir() => {
            let reason = format!(
                "{url} is relative, and the directory does not exist: use file:///directory"
            );
            Err(invalid(&format!("{prefix}url"), reason))
        }
        _ => Ok(()),
    }
}

/// Refuses memory as a server's store: local segments are deleted once they are copied, so copies must outlive the
/// process.
pub(super) fn check_durable<'a>(
    mut stores: impl Iterator<Item = &'a RemoteStoreConfig>,
) -> Result<(), SettingsError> {
    match stores.find(|store| store.url.starts_with("memory:")) {
        Some(store) => {
            let reason = format!(
                "{} loses what is in remote storage when the process exits: only `strandline dev` takes it",
                store.url
            );
            Err(invalid("strandline.remote.store.url", reason))
        }
        None => Ok(()),
    }
}
