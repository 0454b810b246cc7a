//! Deletes a version or a subject. A soft deletion keeps the schema readable by its id. A permanent
//! deletion must follow a soft one, and leaves only the id's GUID, so that no other schema gets the id.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::configuration::require_writable;
use super::reads::find_version;
use super::route::VersionId;
use super::{Request, Result};
use crate::error::RegistryError;
use crate::record::{Key, Record};
use crate::state::{Registry, Version};

pub(super) struct Deletion {
    subject: Arc<str>,
    version: Option<VersionId>,
    is_permanent: bool,
}

impl Deletion {
    pub fn of(request: &Request, subject: &Arc<str>, version: Option<VersionId>) -> Self {
        Self {
            subject: subject.clone(),
            version,
            is_permanent: request.flag("permanent"),
        }
    }

    pub fn finish(&self, registry: &Registry) -> Result<(Vec<Record>, Value)> {
        let versions = match self.version {
            Some(id) => vec![self.one_version(registry, id)?],
            None => self.all_versions(registry)?,
        };
        require_writable(registry, Some(&self.subject))?;
        let places: HashSet<_> = versions.iter().map(|version| version.place()).collect();
        for version in &versions {
            let counts = |other: &&Version| {
                (self.is_permanent || !other.is_deleted) && !places.contains(&other.place())
            };
            if let Some(referrer) = registry.referrers(version).find(counts) {
                return Err(RegistryError::new(
                    42206,
                    format!(
                        "The schema {} refers to version {} of the subject {}.",
                        referrer.id, version.number, self.subject
                    ),
                ));
            }
        }
        let numbers: Vec<_> = versions.iter().map(|version| version.number).collect();
        let response = self
            .version
            .map_or_else(|| json!(numbers), |_| json!(numbers.first()));
        let records = if self.is_permanent {
            self.tombstones(registry, &versions)
        } else if let ([version], Some(_)) = (versions.as_slice(), self.version) {
            vec![
                Version {
                    is_deleted: true,
                    ..Version::clone(version)
                }
                .record(),
            ]
        } else {
            // The record replaces an earlier one, so it covers the versions that were deleted before.
            let last = registry
                .versions(&self.subject)
                .next_back()
                .map(|last| last.number);
            vec![
                Key::DeleteSubject(self.subject.clone())
                    .with(json!({"subject": self.subject, "version": last})),
            ]
        };
        Ok((records, response))
    }

    fn one_version<'a>(&self, registry: &'a Registry, id: VersionId) -> Result<&'a Version> {
        let counts = |version: &&Version| {
            self.is_permanent || id != VersionId::Latest || !version.is_deleted
        };
        let version = find_version(registry, &self.subject, id, counts)?;
        let name = format!("Subject '{}' Version {}", self.subject, version.number);
        self.check_order(version.is_deleted, &name, 40406)?;
        Ok(version)
    }

    fn all_versions<'a>(&self, registry: &'a Registry) -> Result<Vec<&'a Version>> {
        find_version(registry, &self.subject, VersionId::Latest, |_| true)?;
        let is_deleted = registry.live_versions(&self.subject).next().is_none();
        self.check_order(is_deleted, &format!("Subject '{}'", self.subject), 40404)?;
        let versions = registry.versions(&self.subject);
        Ok(versions
            .filter(|version| version.is_deleted == is_deleted)
            .collect())
    }

    /// The code after `code` is for a permanent deletion that comes too early.
    fn check_order(&self, is_deleted: bool, name: &str, code: u32) -> Result<()> {
        match (is_deleted, self.is_permanent) {
            (true, false) => Err(RegistryError::new(
                code,
                format!("{name} was soft deleted. Set permanent=true to delete permanently"),
            )),
            (false, true) => Err(RegistryError::new(
                code + 1,
                format!("{name} was not deleted first before being permanently deleted"),
            )),
            _ => Ok(()),
        }
    }

    fn tombstones(&self, registry: &Registry, versions: &[&Version]) -> Vec<Record> {
        // These come first, in case the records need several batches.
        let ids: BTreeMap<_, _> = versions.iter().map(|v| (v.id, v.schema.guid)).collect();
        let ids = ids
            .into_iter()
            .filter(|(id, _)| registry.deleted_id(*id).is_none());
        let mut records: Vec<_> = ids
            .map(|(id, guid)| Key::DeletedId(id).with(json!({"guid": guid})))
            .collect();
        records.extend(
            versions
                .iter()
                .flat_map(|version| registry.tombstones(&version.key())),
        );
        if self.version.is_none() {
            let scope = Some(self.subject.clone());
            if !registry.own_config(scope.as_deref()).is_empty() {
                records.extend(registry.tombstones(&Key::Config(scope.clone())));
            }
            if registry.own_mode(scope.as_deref()).is_some() {
                records.extend(registry.tombstones(&Key::Mode(scope)));
            }
        }
        records
    }
}
