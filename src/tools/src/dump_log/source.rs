//! The bytes of a file to dump: on a local disk, or in the remote store, which is only read.

use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt};
use strandline_log::segment_file_bytes;
use strandline_tiering::keys::KeySpace;
use strandline_tiering::store::{RemoteStore, RemoteStoreConfig};
use strandline_types::{ObjectKind, SEGMENTS, Secret, TopicId, parse_base64_id};

use crate::command::Failure;
use crate::properties::Properties;

pub(super) enum Source {
    File(String),
    Object(Arc<RemoteStore>, ObjectMeta),
}

impl Source {
    pub fn name(&self) -> &str {
        match self {
            Self::File(path) => path,
            Self::Object(_, object) => object.location.as_ref(),
        }
    }

    pub fn size(&self) -> Result<u64, String> {
        match self {
            Self::File(path) => segment_file_bytes(Path::new(path)).map_err(|e| e.to_string()),
            Self::Object(_, object) => Ok(object.size),
        }
    }

    pub async fn read(&self, range: Range<u64>) -> Result<Bytes, String> {
        match self {
            Self::File(path) => {
                let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
                let file = std::fs::File::open(path);
                let read = file.and_then(|file| file.read_exact_at(&mut bytes, range.start));
                read.map(|()| bytes.into()).map_err(|e| e.to_string())
            }
            Self::Object(store, object) => {
                let read = store.reads.get_range(&object.location, range).await;
                read.map_err(|e| e.to_string())
            }
        }
    }
}

/// A key as the store has it below its prefix. A user may include the prefix, as a dump prints it,
/// and may write the topic id as `kafka-topics` prints it.
fn relative_key(keys: &KeySpace, typed: &str) -> String {
    let typed = typed.trim_matches('/');
    let whole = object_store::path::Path::parse(typed).ok();
    let below_prefix = whole.and_then(|path| keys.key_of(&path));
    let below_prefix = below_prefix.filter(|key| key.starts_with(SEGMENTS));
    let parts = below_prefix.as_deref().unwrap_or(typed).split('/');
    let parts = parts.enumerate().map(|(depth, part)| {
        let topic = parse_base64_id(part).filter(|_| depth == 1);
        topic.map_or_else(|| part.to_owned(), |id| TopicId(id).to_string())
    });
    parts.collect::<Vec<_>>().join("/")
}

/// The segments at or below each of `keys`, in the order of their names.
pub(super) async fn remote(
    config: &Path,
    id: Option<&str>,
    keys: &[String],
) -> Result<Vec<Source>, Failure> {
    let store = RemoteStore::connect(&store_config(config, id)?).await;
    let store = Arc::new(store.map_err(|e| Failure::stderr(e.to_string()))?);
    let found = store.find_prefix(false).await;
    found.map_err(|e| Failure::stderr(e.to_string()))?;
    let mut sources = Vec::new();
    for key in keys {
        let path = store.keys.object(&relative_key(&store.keys, key));
        let found = match store.keys.parse(&path) {
            Some(_) => store.reads.head(&path).await.map(|object| vec![object]),
            None => store.reads.list(Some(&path)).try_collect().await,
        };
        let mut found = found.map_err(|e| Failure::stderr(format!("{key}: {e}")))?;
        found.retain(|object| {
            store
                .keys
                .parse(&object.location)
                .is_some_and(|key| key.kind == ObjectKind::Log)
        });
        if found.is_empty() {
            return Err(Failure::stderr(format!(
                "{key}: no segment (.log object) in {}",
                store.place()
            )));
        }
        found.sort_by(|a, b| a.location.cmp(&b.location));
        sources.extend(
            found
                .into_iter()
                .map(|object| Source::Object(store.clone(), object)),
        );
    }
    Ok(sources)
}

/// As for a broker, a `KAFKA_…` variable takes precedence over the file.
fn store_config(path: &Path, id: Option<&str>) -> Result<RemoteStoreConfig, Failure> {
    let prefix = format!(
        "strandline.remote.store.{}",
        id.map_or(String::new(), |id| format!("{id}."))
    );
    let mut properties = Properties::load(path)?;
    let names = [
        "url",
        "endpoint",
        "region",
        "access.key.id",
        "secret.access.key",
    ];
    let keys = names.map(|name| format!("{prefix}{name}"));
    for key in &keys {
        let name = key.to_uppercase().replace('_', "__");
        let name = name.replace('.', "_").replace('-', "___");
        for prefix in ["KAFKA_", "KAFKA_CFG_"] {
            if let Ok(value) = std::env::var(format!("{prefix}{name}")) {
                properties.set(key, &value);
            }
        }
    }
    let resolved = properties.resolved_where(|key| keys.iter().any(|known| known == key));
    let resolved = resolved.map_err(Failure::stderr)?;
    let [url, endpoint, region, access_key_id, secret] = keys.map(|key| {
        resolved
            .get(&key)
            .filter(|value| !value.is_empty())
            .map(str::to_owned)
    });
    Ok(RemoteStoreConfig {
        url: url.ok_or_else(|| {
            Failure::stderr(format!("{}: {prefix}url is missing", path.display()))
        })?,
        endpoint,
        region,
        access_key_id,
        secret_access_key: secret.map(Secret::new),
        create_bucket: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_have_the_prefix_and_either_form_of_a_topic_id() {
        const HEX: &str = "3c112ca0427e4159b9e79b1e46566f9e";
        for prefix in ["", "a/b", "segments"] {
            let keys = KeySpace::new(prefix);
            for id in [HEX, "PBEsoEJ-QVm555seRlZvng"] {
                for start in ["", prefix] {
                    let typed = format!("{start}/segments/{id}/0/");
                    assert_eq!(relative_key(&keys, &typed), format!("segments/{HEX}/0"));
                }
            }
        }
    }
}
