//! Registers a schema under a subject. The checks run on a snapshot, and the record is written only
//! if the subject and the references are still as they were.

use std::sync::Arc;

use serde_json::{Value, json};
use strandline_types::acl::AclOperation;

use super::candidate::Candidate;
use super::configuration::require_writable;
use super::{Change, Context, Decision, Finished, Kind, Request, Result};
use crate::definition::take;
use crate::error::RegistryError;
use crate::schema::Origin;
use crate::settings::Mode;
use crate::state::{Registry, Stored, Version};

pub(super) struct Registration {
    checked: Registry,
    pub subject: Arc<str>,
    number: i32,
    /// The id of an import, or of the same schema in another version.
    id: Option<i32>,
    pub imported_id: Option<i32>,
    schema: Arc<Stored>,
}

/// The newest first.
pub(super) fn versions_to_check<'a>(registry: &'a Registry, subject: &str) -> Vec<&'a Version> {
    let count = if registry.level(subject).is_transitive() {
        usize::MAX
    } else {
        1
    };
    registry.live_versions(subject).rev().take(count).collect()
}

pub(super) fn decide(request: &Request, subject: &Arc<str>, context: Context) -> Result<Decision> {
    let registry = context.registry;
    context.require(AclOperation::Write, Some(subject))?;
    let mut fields = request.fields()?;
    let mut positive = |name| {
        let number = take::<i32>(&mut fields, name).map_err(RegistryError::invalid_request);
        number.map(|number| number.filter(|number| *number > 0))
    };
    let given_id = positive("id")?;
    let given_number = positive("version")?;
    let mode = registry.mode(Some(subject));
    let is_import = mode == Mode::Import;

    // A schema that an earlier registry has accepted is found, even if it would not be accepted now.
    let lenient = Candidate::of(
        request,
        &mut fields.clone(),
        subject,
        Origin::Stored,
        context,
    )?;
    let is_named = |v: &&Version| {
        given_id.is_none_or(|id| id == v.id) && given_number.is_none_or(|n| n == v.number)
    };
    let named = registry.live_versions(subject).filter(is_named);
    if let Some(existing) = lenient.find(registry, named)? {
        return Ok(Decision::Respond(Value::from(existing.fields()).into()));
    }
    require_writable(registry, Some(subject))?;
    let next = registry
        .versions(subject)
        .next_back()
        .map_or(Some(1), |last| last.number.checked_add(1));
    let number = given_number
        .or(next)
        .ok_or_else(|| RegistryError::not_permitted("The subject has no version left."))?;
    let (candidate, id) = if is_import {
        context.require(AclOperation::Alter, None)?;
        let id = given_id.ok_or_else(|| {
            RegistryError::not_permitted(format!(
                "Subject {subject} is in import mode, so the request needs an id."
            ))
        })?;
        check_import(&lenient, subject, number, id, registry)?;
        (lenient, Some(id))
    } else if given_id.is_some() || Some(number) != next {
        return Err(RegistryError::not_permitted(format!(
            "Subject {subject} is not in import mode, so the request cannot choose an id or a version."
        )));
    } else {
        let candidate = Candidate::of(request, &mut fields, subject, Origin::New, context)?;
        check_compatibility(&candidate, subject, registry)?;
        let verbatim = registry.id_of(candidate.definition.verbatim_hash());
        let others = verbatim
            .into_iter()
            .flat_map(|id| registry.with_id(id).take(1));
        let same =
            candidate.first_equal(registry, registry.versions(subject).rev().chain(others))?;
        let id = same.map(|version| version.id);
        (candidate, id)
    };
    let guid = candidate.guid();
    Ok(Decision::Change(Change(Kind::Registration(Box::new(
        Registration {
            checked: registry.clone(),
            subject: subject.clone(),
            number,
            id,
            imported_id: id.filter(|_| is_import),
            schema: Arc::new(Stored::new(candidate.definition, Some(guid))),
        },
    )))))
}

fn check_compatibility(candidate: &Candidate, subject: &str, registry: &Registry) -> Result<()> {
    let level = registry.level(subject);
    let objections =
        candidate.objections(registry, level, &versions_to_check(registry, subject))?;
    if objections.is_empty() {
        return Ok(());
    }
    Err(RegistryError::new(
        409,
        format!(
            "The schema is incompatible with an earlier schema of the subject \"{subject}\", whose level is {}. {}.",
            json!(level),
            objections.join(". ")
        ),
    ))
}

fn check_import(
    candidate: &Candidate,
    subject: &str,
    number: i32,
    id: i32,
    registry: &Registry,
) -> Result<()> {
    Registry::check_foreign_id(id)?;
    let is_own = match registry.with_id(id).next() {
        Some(other) => candidate.first_equal(registry, [other])?.is_some(),
        None => registry.deleted_id(id).is_none_or(|guid| {
            guid == candidate.guid() || guid == candidate.definition.verbatim_hash()
        }),
    };
    if !is_own {
        return Err(RegistryError::not_permitted(format!(
            "The id {id} belongs to another schema."
        )));
    } else if registry
        .version(subject, number)
        .is_some_and(|other| other.id != id)
    {
        return Err(RegistryError::not_permitted(format!(
            "Version {number} of the subject {subject} has another id."
        )));
    }
    Ok(())
}

impl Registration {
    pub fn finish(&self, registry: &Registry, new_id: Option<i32>) -> Finished {
        if self.premises(&self.checked) != self.premises(registry) {
            return Finished::Outdated;
        }
        let known = self.id.into_iter().chain(registry.ids_of(self.schema.guid));
        let mut known = known.filter(|id| !registry.is_ambiguous(*id));
        let Some(id) = self.imported_id.or_else(|| known.next()).or(new_id) else {
            return Finished::NeedsId;
        };
        // All versions of an id have one text.
        let schema = registry
            .with_id(id)
            .next()
            .map_or(&self.schema, |other| &other.schema);
        let version = Version {
            subject: self.subject.clone(),
            number: self.number,
            id,
            is_deleted: false,
            schema: schema.clone(),
            unknown: None,
        };
        Finished::Records(vec![version.record()], Value::from(version.fields()).into())
    }

    /// Everything that the decision has read.
    fn premises(&self, registry: &Registry) -> impl PartialEq + use<> {
        let outline = |version: &Version| (version.number, version.id, version.is_deleted);
        let references = self.schema.definition.references.iter();
        let references = references.map(|r| registry.version(&r.subject, r.version).map(outline));
        let owner = |id| {
            registry
                .with_id(id)
                .next()
                .map(|v| v.schema.guid)
                .or(registry.deleted_id(id))
        };
        (
            registry
                .versions(&self.subject)
                .map(outline)
                .collect::<Vec<_>>(),
            references.collect::<Vec<_>>(),
            registry.config(Some(&self.subject)),
            registry.mode(Some(&self.subject)),
            self.id.map(owner),
        )
    }
}
