//! Stores versions and settings of another registry under their own ids and numbers. The texts are
//! not validated, because that registry has accepted them.

use std::collections::HashMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::configuration::{config_record, require_writable};
use super::identity::is_same;
use super::{MAX_TREE_BYTES, Request, Result, route};
use crate::definition::{Fields, Opaque};
use crate::error::RegistryError;
use crate::json_text::check_tree;
use crate::record::{Key, Record, Scope};
use crate::state::{Registry, Version};

/// A request has many versions.
const MAX_BODY_TREE_BYTES: usize = 32 * MAX_TREE_BYTES;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    /// As `GET /subjects/…/versions/…` returns them.
    #[serde(default)]
    versions: Vec<Fields>,
    /// Each subject, or null for the registry, with the response of `GET /config`. An empty object
    /// removes the settings.
    #[serde(default)]
    configs: Vec<(Option<String>, Fields)>,
}

pub(super) struct Import {
    pub is_dry_run: bool,
    /// The memory for the earlier parts of a dry run, which are not stored.
    pub earlier_bytes: usize,
    versions: Vec<Version>,
    configs: Vec<(Scope, Fields)>,
}

impl Registry {
    /// Ids never fall, so an id near the end of the integers would leave none for new schemas.
    pub fn check_foreign_id(id: i32) -> Result<()> {
        const MAX_ID: i32 = 2_000_000_000;
        if id > MAX_ID {
            return Err(RegistryError::not_permitted(format!(
                "The id {id} is above {MAX_ID}, and would leave no ids for new schemas."
            )));
        }
        Ok(())
    }
}

impl Import {
    pub(super) fn of(request: &Request) -> Result<Self> {
        check_tree(&request.body, MAX_BODY_TREE_BYTES).map_err(RegistryError::invalid_request)?;
        let body: Body =
            serde_json::from_slice(&request.body).map_err(RegistryError::invalid_request)?;
        let versions = body.versions.into_iter().map(|fields| {
            let mut version = Version::decode(fields).map_err(RegistryError::invalid_request)?;
            if version.id <= 0 || version.number <= 0 {
                return Err(RegistryError::invalid_request(
                    "An id or a version is not positive.",
                ));
            }
            Registry::check_foreign_id(version.id)?;
            let definition = &version.schema.definition;
            for stored in [&definition.metadata, &definition.rule_set] {
                check_tree(Opaque::text(stored.as_ref()).as_bytes(), MAX_TREE_BYTES)
                    .map_err(RegistryError::invalid_request)?;
            }
            version.subject = route::subject(&version.subject)?;
            version.unknown = None;
            Ok(version)
        });
        let configs = body.configs.into_iter().map(|(subject, mut fields)| {
            fields.retain(|_, value| !value.is_null());
            Ok((subject.as_deref().map(route::subject).transpose()?, fields))
        });
        Ok(Self {
            is_dry_run: request.flag("dry_run"),
            earlier_bytes: request
                .parameter("earlier_bytes")
                .map_or(Ok(0), str::parse)
                .map_err(RegistryError::invalid_request)?,
            versions: versions.collect::<Result<_>>()?,
            configs: configs.collect::<Result<_>>()?,
        })
    }

    pub(super) fn highest_id(&self) -> Option<i32> {
        self.versions.iter().map(|version| version.id).max()
    }

    /// A conflict rejects the whole import. A version that exists already needs no record.
    pub(super) fn finish(&self, registry: &Registry) -> Result<(Vec<Record>, Value)> {
        let conflict = |reason: String| RegistryError::new(409, reason);
        let mut records = Vec::new();
        let mut schemas = HashMap::new();
        let mut ids = HashMap::new();
        let mut bytes = 0;
        for version in &self.versions {
            let Version {
                subject,
                number,
                id,
                ..
            } = version;
            let known = registry
                .with_id(*id)
                .next()
                .map_or(&version.schema, |other| &other.schema);
            let schema = *schemas.entry(id).or_insert(known);
            let is_deleted_id = registry.with_id(*id).next().is_none()
                && registry
                    .deleted_id(*id)
                    .is_some_and(|guid| guid != schema.guid);
            if is_deleted_id || !is_same(schema, &version.schema, registry) {
                return Err(conflict(format!(
                    "The id {id} of version {number} of the subject {subject} belongs to another schema in Strandline."
                )));
            }
            let before = registry.version(subject, *number);
            let other_id = *ids
                .entry(version.place())
                .or_insert(before.map_or(*id, |before| before.id));
            if other_id != *id {
                return Err(conflict(format!(
                    "Version {number} of the subject {subject} has the id {other_id} in Strandline, and {id} at the source."
                )));
            }
            bytes += before.map_or(version.bytes(), |_| 0);
            if before.is_none_or(|before| before.is_deleted != version.is_deleted) {
                require_writable(registry, Some(subject))?;
                records.push(
                    Version {
                        schema: schema.clone(),
                        ..version.clone()
                    }
                    .record(),
                );
            }
        }
        let versions = records.len();
        let mut configs = 0;
        for (scope, fields) in &self.configs {
            if registry.own_config(scope.as_deref()) == *fields {
                continue;
            }
            require_writable(registry, scope.as_deref())?;
            configs += 1;
            if fields.is_empty() {
                records.extend(registry.tombstones(&Key::Config(scope.clone())));
            } else {
                records.push(config_record(scope, fields.clone()));
            }
        }
        let counts = json!({"versions": versions, "configs": configs, "bytes": bytes});
        Ok((records, counts))
    }
}
