//! The responses of requests that change nothing.

use serde_json::{Value, json};
use strandline_types::acl::AclOperation::Describe;

use super::candidate::Candidate;
use super::route::{Part, Read, SchemaId, VersionId};
use super::{Context, Request, Response, Result, configuration};
use crate::definition::{AVRO, Fields, JSON, Opaque, PROTOBUF};
use crate::error::RegistryError;
use crate::schema::{Budget, Origin, Parsed};
use crate::state::{Registry, Version};

const MAX_LIST_BYTES: usize = 16 << 20;
/// In the status.
const MAX_AMBIGUOUS_IDS: usize = 100;

pub(super) fn respond(request: &Request, read: &Read, context: Context) -> Result<Response> {
    let registry = context.registry;
    let is_listed =
        |version: &&Version| match (request.flag("deletedOnly"), request.flag("deleted")) {
            (true, _) => version.is_deleted,
            (false, has_deleted) => has_deleted || !version.is_deleted,
        };
    let is_shown = |version: &&Version| is_listed(version) && context.sees(&version.subject);
    let prefix = request.parameter("subjectPrefix").unwrap_or_default();
    let prefix = prefix
        .strip_prefix(":*:")
        .or(prefix.strip_prefix(":.:"))
        .unwrap_or(prefix);
    match read {
        Read::Root => Ok(json!({}).into()),
        Read::Types => Ok(json!([JSON, PROTOBUF, AVRO]).into()),
        Read::Contexts => list(request, [json!(".")]),
        Read::Schemas => {
            let is_latest = |version: &&Version| {
                let latest = || registry.versions(&version.subject).rfind(is_listed);
                !request.flag("latestOnly")
                    || latest().is_some_and(|latest| latest.number == version.number)
            };
            let versions = registry
                .versions_from(prefix)
                .filter(is_shown)
                .filter(is_latest);
            page(request, versions, |version| version.fields().into())
        }
        Read::Schema(id, part) => {
            let version = find_id(request, *id, context)?;
            let mut fields = version.schema.definition.fields();
            fields.insert("guid".into(), json!(version.schema.guid));
            if request.flag("fetchMaxId") {
                fields.insert("maxId".into(), json!(registry.highest_id()));
            }
            schema(request, version, fields, *part, registry)
        }
        Read::SubjectsOf(id) => {
            let versions = registry.with_id(find_id(request, *id, context)?.id);
            list(request, subjects(versions.filter(is_shown)))
        }
        Read::VersionsOf(id) => {
            let versions = registry
                .with_id(find_id(request, *id, context)?.id)
                .filter(is_shown);
            page(
                request,
                versions,
                |v| json!({"subject": v.subject, "version": v.number}),
            )
        }
        Read::Subjects => {
            let is_gone = |version: &&Version| {
                !request.flag("deletedOnly")
                    || registry.live_versions(&version.subject).next().is_none()
            };
            list(
                request,
                subjects(
                    registry
                        .versions_from(prefix)
                        .filter(is_shown)
                        .filter(is_gone),
                ),
            )
        }
        Read::Versions(subject) => {
            context.require(Describe, Some(subject))?;
            let has_deleted = request.flag("deleted") || request.flag("deletedOnly");
            if !registry
                .versions(subject)
                .any(|version| has_deleted || !version.is_deleted)
            {
                return Err(RegistryError::no_subject(subject));
            }
            page(
                request,
                registry.versions(subject).filter(is_listed),
                |version| json!(version.number),
            )
        }
        Read::Version(subject, id, part) => {
            let found = find_version(registry, subject, *id, is_listed);
            context.require_to_read(subject, found.as_ref().ok().copied())?;
            let version = found?;
            schema(request, version, version.fields(), *part, registry)
        }
        Read::WithMetadata(subject) => {
            context.require(Describe, Some(subject))?;
            find_version(registry, subject, VersionId::Latest, is_listed)?;
            let wanted = request.metadata_filter();
            let matches = |version: &&Version| {
                let metadata = version
                    .schema
                    .definition
                    .metadata
                    .as_ref()
                    .map_or_default(Opaque::value);
                let property = |key: &str| metadata.get("properties")?.get(key)?.as_str();
                wanted
                    .iter()
                    .all(|(key, value)| property(key) == Some(value))
            };
            let found = registry.versions(subject).filter(is_listed).rfind(matches);
            let version = found.ok_or_else(RegistryError::no_schema)?;
            schema(request, version, version.fields(), Part::Whole, registry)
        }
        Read::Referrers(subject, id) => {
            context.require(Describe, Some(subject))?;
            let version = find_version(registry, subject, *id, |v| {
                *id != VersionId::Latest || !v.is_deleted
            })?;
            let mut ids: Vec<_> = registry
                .referrers(version)
                .filter(is_shown)
                .map(|v| v.id)
                .collect();
            ids.sort_unstable();
            ids.dedup();
            page(request, ids, |id| json!(id))
        }
        Read::LookUp(subject) => {
            context.require(Describe, Some(subject))?;
            let mut fields = request.fields()?;
            find_version(registry, subject, VersionId::Latest, is_listed)?;
            let candidate = Candidate::of(request, &mut fields, subject, Origin::Stored, context)?;
            let found = candidate.find(registry, registry.versions(subject).filter(is_listed))?;
            let version = found.ok_or_else(RegistryError::no_schema)?;
            schema(request, version, version.fields(), Part::Whole, registry)
        }
        Read::Compatibility(subject, id) => {
            context.require(Describe, Some(subject))?;
            let mut fields = request.fields()?;
            let level = registry.level(subject);
            let earlier = match id {
                None => super::registration::versions_to_check(registry, subject),
                // The first version of a subject is compatible.
                Some(VersionId::Latest) => registry
                    .live_versions(subject)
                    .next_back()
                    .into_iter()
                    .collect(),
                Some(VersionId::Number(number)) => {
                    let found = registry
                        .version(subject, *number)
                        .filter(|version| !version.is_deleted);
                    vec![found.ok_or_else(|| RegistryError::no_version(number))?]
                }
            };
            let candidate = Candidate::of(request, &mut fields, subject, Origin::New, context)?;
            let objections = candidate.objections(registry, level, &earlier)?;
            let mut verdict =
                Fields::from_iter([("is_compatible".into(), json!(objections.is_empty()))]);
            if request.flag("verbose") || !objections.is_empty() {
                verdict.insert("messages".into(), json!(objections));
            }
            Ok(Value::from(verdict).into())
        }
        Read::Setting(kind, scope) => {
            if scope.is_some() {
                context.require(Describe, scope.as_deref())?;
            }
            configuration::read(request, *kind, scope.as_deref(), registry).map(Into::into)
        }
    }
}

impl Registry {
    /// The counts for `strandline registry status`. Visits every version.
    pub fn summary(&self) -> Fields {
        let all = || self.versions_in(None).filter(|version| !version.is_deleted);
        let counts = [
            ("subjects", json!(subjects(all()).count())),
            ("versions", json!(all().count())),
            ("highest_id", json!(self.highest_id())),
            ("bytes", json!(self.bytes())),
            (
                "ambiguous_ids",
                self.ambiguous_ids()
                    .into_iter()
                    .take(MAX_AMBIGUOUS_IDS)
                    .collect(),
            ),
            ("skipped_records", json!(self.skipped_records())),
        ];
        counts
            .into_iter()
            .map(|(name, count)| (name.to_owned(), count))
            .collect()
    }
}

/// One of the versions that have an id. A soft deletion leaves the id readable.
fn find_id<'a>(request: &Request, id: SchemaId, context: Context<'a>) -> Result<&'a Version> {
    let (registry, subject) = (
        context.registry,
        request.parameter("subject").unwrap_or_default(),
    );
    let is_of_other_context = subject.starts_with(":.") && !subject.starts_with(":.:");
    // Another registry may have given the id to two schemas.
    let found = match id {
        SchemaId::Number(_) if is_of_other_context => None,
        SchemaId::Number(number) => registry
            .with_id_in(number, subject.strip_prefix(":.:").unwrap_or(subject))
            .or_else(|| registry.with_id(number).next()),
        SchemaId::Guid(guid) => registry
            .id_of(guid)
            .and_then(|number| registry.with_id(number).find(|v| v.schema.guid == guid)),
    };
    let version = found.ok_or_else(RegistryError::no_schema)?;
    if !context.reaches(registry.with_id(version.id)) {
        let reason = "This schema needs the ACL Describe on the topic of a subject that has it or refers to it.";
        return Err(RegistryError::forbidden(reason));
    }
    Ok(version)
}

pub(super) fn find_version<'a>(
    registry: &'a Registry,
    subject: &str,
    id: VersionId,
    counts: impl Fn(&&Version) -> bool,
) -> Result<&'a Version> {
    let latest = registry.versions(subject).rfind(&counts);
    let latest = latest.ok_or_else(|| RegistryError::no_subject(subject))?;
    match id {
        VersionId::Latest => Ok(latest),
        VersionId::Number(number) => {
            let found = registry.version(subject, number).filter(counts);
            found.ok_or_else(|| RegistryError::no_version(number))
        }
    }
}

fn schema(
    request: &Request,
    version: &Version,
    mut fields: Fields,
    part: Part,
    registry: &Registry,
) -> Result<Response> {
    let definition = &version.schema.definition;
    let mut text = definition.text.clone();
    if definition.schema_type == PROTOBUF && request.parameter("format") == Some("serialized") {
        let parsed = Parsed::of(definition, registry, Origin::Stored, &mut Budget::default());
        let invalid = |reason| {
            RegistryError::invalid_schema(format!("The stored schema has no descriptor: {reason}"))
        };
        text = parsed.map_err(invalid)?.serialized().unwrap_or(text);
    }
    if part == Part::Text {
        return Ok(Response {
            status: 200,
            body: text,
        });
    }
    fields.insert("schema".into(), text.into());
    Ok(Value::from(fields).into())
}

/// Of versions in the order of their subjects.
fn subjects<'a>(versions: impl Iterator<Item = &'a Version>) -> impl Iterator<Item = Value> {
    let mut last = None;
    let firsts =
        versions.filter(move |version| last.replace(&version.subject) != Some(&version.subject));
    firsts.map(|version| json!(version.subject))
}

fn list(request: &Request, items: impl IntoIterator<Item = Value>) -> Result<Response> {
    page(request, items, |item| item)
}

/// The items that `offset` and `limit` select.
fn page<T>(
    request: &Request,
    items: impl IntoIterator<Item = T>,
    to_json: impl Fn(T) -> Value,
) -> Result<Response> {
    let number = |name: &str| {
        let number = request.parameter(name).map(str::parse::<i64>).transpose();
        let number = number
            .map_err(|_| RegistryError::new(400, format!("The parameter {name} is no number.")))?;
        Ok::<_, RegistryError>(number.and_then(|number| usize::try_from(number).ok()))
    };
    let items = items.into_iter().skip(number("offset")?.unwrap_or(0));
    let mut body = String::new();
    for item in items.take(
        number("limit")?
            .filter(|limit| *limit > 0)
            .unwrap_or(usize::MAX),
    ) {
        if body.len() > MAX_LIST_BYTES {
            return Err(RegistryError::invalid_request(format!(
                "The list is larger than {} MiB. Request it in parts, with offset and limit.",
                MAX_LIST_BYTES >> 20
            )));
        }
        body.push_str(if body.is_empty() { "" } else { "," });
        body.push_str(&to_json(item).to_string());
    }
    Ok(Response {
        status: 200,
        body: format!("[{body}]"),
    })
}
