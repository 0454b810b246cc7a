//! Reads all versions and settings of a registry with Confluent's REST API.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use strandline_tools::registry::{RegistryClient, RegistryFailure};

use super::id_search::search_ids;

pub(super) const CONCURRENT_REQUESTS: usize = 8;
pub(super) const DELETED: &[(&str, &str)] = &[("deleted", "true")];

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub subject: String,
    pub version: i32,
}

#[derive(Default)]
pub(super) struct Contents {
    /// Referenced versions have lower ids, and so come first.
    pub versions: Vec<Value>,
    /// Pairs of a subject, or null, and its settings, which may be empty.
    pub configs: Vec<Value>,
    /// The subjects of other contexts, whose ids are their own.
    pub skipped_subjects: usize,
    /// A subject that the source has, although its list of subjects lacks it.
    pub unlisted_subject: Option<String>,
    /// The ids for which the source has not told their subjects, which leaves its list unverified.
    pub refused_ids: usize,
    /// The versions that the source lists but does not return, and whether each is soft-deleted.
    pub unreadable: BTreeMap<Place, bool>,
}

pub(super) async fn read(source: &RegistryClient) -> Result<Contents, RegistryFailure> {
    let all: BTreeSet<String> = list(source, &["subjects"], DELETED)
        .await?
        .ok_or_else(|| RegistryFailure::Settings("the address has no /subjects".into()))?;
    let subjects: Vec<_> = all
        .iter()
        .filter(|subject| !subject.starts_with(":."))
        .collect();
    let mut contents = Contents {
        configs: Vec::from_iter(
            Some(config(source, &["config"]).await?)
                .filter(|config| !config.is_empty())
                .map(|config| json!([null, config])),
        ),
        skipped_subjects: all.len() - subjects.len(),
        ..Contents::default()
    };
    let mut reading = stream::iter(subjects)
        .map(|subject| read_subject(source, subject))
        .buffered(CONCURRENT_REQUESTS);
    while let Some(subject) = reading.try_next().await? {
        contents.versions.extend(subject.versions);
        contents.configs.extend(subject.configs);
        contents.unreadable.extend(subject.unreadable);
    }
    search_ids(source, &all, &mut contents).await?;
    contents.versions.sort_by_key(id_of);
    Ok(contents)
}

pub(super) fn id_of(version: &Value) -> Option<i64> {
    version.get("id")?.as_i64()
}

/// A registry may return a list in pages, or may ignore the offset.
async fn list<T: DeserializeOwned + Ord>(
    source: &RegistryClient,
    path: &[&str],
    query: &[(&'static str, &str)],
) -> Result<Option<BTreeSet<T>>, RegistryFailure> {
    let Some(mut all) = source.get::<BTreeSet<T>>(path, query).await? else {
        return Ok(None);
    };
    let mut known = 0;
    while all.len() > known {
        known = all.len();
        let offset = known.to_string();
        let query = [query, &[("offset", &offset)]].concat();
        all.extend(
            source
                .get::<Vec<T>>(path, &query)
                .await?
                .unwrap_or_default(),
        );
    }
    Ok(Some(all))
}

async fn read_subject(source: &RegistryClient, subject: &str) -> Result<Contents, RegistryFailure> {
    let path = ["subjects", subject, "versions"];
    // In this order, a version that is added meanwhile is not taken for a deleted one.
    let all: BTreeSet<i32> = list(source, &path, DELETED).await?.unwrap_or_default();
    let live: BTreeSet<i32> = list(source, &path, &[]).await?.unwrap_or_default();
    let mut contents = Contents::default();
    for number in all.union(&live) {
        let path = ["subjects", subject, "versions", &number.to_string()];
        let place = Place {
            subject: subject.to_owned(),
            version: *number,
        };
        match source.get::<Map<String, Value>>(&path, DELETED).await? {
            Some(mut version) => {
                version.insert("subject".into(), json!(subject));
                version.insert("deleted".into(), json!(!live.contains(number)));
                contents.versions.push(version.into());
            }
            None => {
                contents.unreadable.insert(place, !live.contains(number));
            }
        }
    }
    let config = config(source, &["config", subject]).await?;
    contents.configs.push(json!([subject, config]));
    Ok(contents)
}

/// Only the settings that take effect in Strandline.
async fn config(
    source: &RegistryClient,
    path: &[&str],
) -> Result<Map<String, Value>, RegistryFailure> {
    let mut config: Map<String, Value> = source.get(path, &[]).await?.unwrap_or_default();
    config.retain(|name, value| {
        ["compatibilityLevel", "normalize"].contains(&name.as_str()) && !value.is_null()
    });
    Ok(config)
}
