//! Reads all versions and settings of a registry with Confluent's REST API.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Map, Value, json};
use strandline_tools::registry::{RegistryClient, RegistryFailure};

const CONCURRENT_REQUESTS: usize = 8;
const DELETED: &[(&str, &str)] = &[("deleted", "true")];

pub(super) struct Contents {
    /// Referenced versions have lower ids, and so come first.
    pub versions: Vec<Value>,
    /// Pairs of a subject, or null, and its settings.
    pub configs: Vec<Value>,
    /// The subjects of other contexts, whose ids are their own.
    pub skipped_subjects: usize,
}

pub(super) async fn read(source: &RegistryClient) -> Result<Contents, RegistryFailure> {
    let all: Vec<String> = source
        .get(&["subjects"], DELETED)
        .await?
        .ok_or_else(|| RegistryFailure::Settings("the address has no /subjects".into()))?;
    let subjects: Vec<_> = all
        .iter()
        .filter(|subject| !subject.starts_with(":."))
        .collect();
    let mut contents = Contents {
        versions: Vec::new(),
        configs: Vec::from_iter(
            config(source, &["config"])
                .await?
                .map(|config| json!([null, config])),
        ),
        skipped_subjects: all.len() - subjects.len(),
    };
    let mut reading = stream::iter(subjects)
        .map(|subject| read_subject(source, subject))
        .buffered(CONCURRENT_REQUESTS);
    while let Some((versions, config)) = reading.try_next().await? {
        contents.versions.extend(versions);
        contents.configs.extend(config);
    }
    contents
        .versions
        .sort_by_key(|version| version.get("id").and_then(Value::as_i64));
    Ok(contents)
}

async fn read_subject(
    source: &RegistryClient,
    subject: &str,
) -> Result<(Vec<Value>, Option<Value>), RegistryFailure> {
    let path = ["subjects", subject, "versions"];
    // In this order, a version that is added meanwhile is not taken for a deleted one.
    let all: BTreeSet<i32> = source.get(&path, DELETED).await?.unwrap_or_default();
    let live: BTreeSet<i32> = source.get(&path, &[]).await?.unwrap_or_default();
    let mut versions = Vec::new();
    for number in all.union(&live) {
        let path = ["subjects", subject, "versions", &number.to_string()];
        let version: Option<Map<String, Value>> = source.get(&path, DELETED).await?;
        let mut version = version.ok_or_else(|| {
            RegistryFailure::Unusable(format!(
                "version {number} of the subject {subject} is listed, but cannot be read"
            ))
        })?;
        version.insert("subject".into(), json!(subject));
        version.insert("deleted".into(), json!(!live.contains(number)));
        versions.push(version.into());
    }
    let config = config(source, &["config", subject]).await?;
    Ok((versions, config.map(|config| json!([subject, config]))))
}

/// Only the settings that take effect in Strandline.
async fn config(
    source: &RegistryClient,
    path: &[&str],
) -> Result<Option<Map<String, Value>>, RegistryFailure> {
    let mut config: Map<String, Value> = source.get(path, &[]).await?.unwrap_or_default();
    config.retain(|name, value| {
        ["compatibilityLevel", "normalize"].contains(&name.as_str()) && !value.is_null()
    });
    Ok(Some(config).filter(|config| !config.is_empty()))
}
