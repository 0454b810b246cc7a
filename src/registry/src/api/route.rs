//! The operation that a method and a path name.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use uuid::Uuid;

use super::Result;
use crate::error::RegistryError;
use crate::record::Scope;

const MAX_SUBJECT_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionId {
    Latest,
    Number(i32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SchemaId {
    Number(i32),
    Guid(Uuid),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SettingKind {
    Config,
    Mode,
}

/// The part of a schema or a version that a response has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Whole,
    Text,
}

pub(super) enum Read {
    Root,
    Types,
    Contexts,
    Schemas,
    Schema(SchemaId, Part),
    SubjectsOf(SchemaId),
    VersionsOf(SchemaId),
    Subjects,
    Versions(Arc<str>),
    Version(Arc<str>, VersionId, Part),
    WithMetadata(Arc<str>),
    Referrers(Arc<str>, VersionId),
    LookUp(Arc<str>),
    /// Against one version, or as a registration would.
    Compatibility(Arc<str>, Option<VersionId>),
    Setting(SettingKind, Scope),
}

pub(super) enum Route {
    Read(Read),
    Register(Arc<str>),
    Delete(Arc<str>, Option<VersionId>),
    Set(SettingKind, Scope),
    Unset(SettingKind, Scope),
    Import,
}

impl Route {
    pub fn of(method: &str, path: &str) -> Result<Self> {
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let segments: Vec<_> = segments.map(unescape).collect::<Result<_>>()?;
        let segments: Vec<_> = segments.iter().map(String::as_str).collect();
        let segments = match segments.as_slice() {
            ["contexts", "." | ":.:", rest @ ..] => rest,
            all => all,
        };
        if let Some(route) = Self::find(method, segments)? {
            return Ok(route);
        }
        let has_route = |method| matches!(Self::find(method, segments), Ok(Some(_)));
        if ["GET", "POST", "PUT", "DELETE"].into_iter().any(has_route) {
            return Err(RegistryError::new(405, "HTTP 405 Method Not Allowed"));
        }
        Err(RegistryError::no_route())
    }

    fn find(method: &str, segments: &[&str]) -> Result<Option<Self>> {
        let read = match (method, segments) {
            ("GET" | "HEAD" | "POST", []) => Read::Root,
            ("GET", ["contexts"]) => Read::Contexts,
            ("GET", ["schemas"]) => Read::Schemas,
            ("GET", ["schemas", "types"]) => Read::Types,
            ("GET", ["schemas", kind @ ("ids" | "guids"), id, rest @ ..]) => {
                let id = match *kind {
                    "ids" => id.parse().ok().map(SchemaId::Number),
                    _ => id.parse().ok().map(SchemaId::Guid),
                };
                match (id, rest) {
                    (Some(id), []) => Read::Schema(id, Part::Whole),
                    (Some(id), ["schema"]) => Read::Schema(id, Part::Text),
                    (Some(id), ["subjects"]) => Read::SubjectsOf(id),
                    (Some(id), ["versions"]) => Read::VersionsOf(id),
                    _ => return Ok(None),
                }
            }
            ("GET", ["subjects"]) => Read::Subjects,
            ("POST", ["subjects", name]) => Read::LookUp(subject(name)?),
            ("GET", ["subjects", name, "metadata"]) => Read::WithMetadata(subject(name)?),
            ("GET", ["subjects", name, "versions"]) => Read::Versions(subject(name)?),
            ("GET", ["subjects", name, "versions", id, rest @ ..]) => match rest {
                [] => Read::Version(subject(name)?, version(id)?, Part::Whole),
                ["schema"] => Read::Version(subject(name)?, version(id)?, Part::Text),
                ["referencedby"] => Read::Referrers(subject(name)?, version(id)?),
                _ => return Ok(None),
            },
            ("POST", ["compatibility", "subjects", name, "versions", id @ ..]) if id.len() <= 1 => {
                Read::Compatibility(
                    subject(name)?,
                    id.first().map(|id| version(id)).transpose()?,
                )
            }
            _ => return Self::find_change(method, segments),
        };
        Ok(Some(Self::Read(read)))
    }

    fn find_change(method: &str, segments: &[&str]) -> Result<Option<Self>> {
        Ok(Some(match (method, segments) {
            ("POST", ["subjects", name, "versions"]) => Self::Register(subject(name)?),
            ("DELETE", ["subjects", name]) => Self::Delete(subject(name)?, None),
            ("DELETE", ["subjects", name, "versions", id]) => {
                Self::Delete(subject(name)?, Some(version(id)?))
            }
            ("POST", ["strandline", "import"]) => Self::Import,
            (_, [kind @ ("config" | "mode"), name @ ..]) if name.len() <= 1 => {
                let kind = if *kind == "config" {
                    SettingKind::Config
                } else {
                    SettingKind::Mode
                };
                let name = name.first().filter(|name| **name != ":.:");
                let scope = name.map(|name| subject(name)).transpose()?;
                match method {
                    "GET" => Self::Read(Read::Setting(kind, scope)),
                    "PUT" => Self::Set(kind, scope),
                    "DELETE" => Self::Unset(kind, scope),
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        }))
    }

    /// Whether the work does not grow with the registry.
    pub fn is_light(&self) -> bool {
        matches!(
            self,
            Self::Read(
                Read::Root
                    | Read::Types
                    | Read::Contexts
                    | Read::Schema(..)
                    | Read::Version(..)
                    | Read::Setting(..)
            )
        )
    }
}

pub(super) fn unescape(text: &str) -> Result<String> {
    let text = percent_decode_str(text).decode_utf8();
    text.map(Into::into)
        .map_err(|_| RegistryError::new(400, "The URL is not valid UTF-8"))
}

/// A subject without the prefix of the default context.
pub(super) fn subject(name: &str) -> Result<Arc<str>> {
    let name = name.strip_prefix(":.:").unwrap_or(name);
    let reason = if name.starts_with(":.") || name.starts_with(":*:") {
        "only the default context is supported"
    } else if name.is_empty() || name.len() > MAX_SUBJECT_BYTES {
        "it must have 1 to 1024 bytes"
    } else if name.chars().any(char::is_control) {
        "it has a control character"
    } else {
        return Ok(name.into());
    };
    Err(RegistryError::new(
        42208,
        format!("The subject {name:?} is invalid: {reason}."),
    ))
}

fn version(text: &str) -> Result<VersionId> {
    match text.trim().parse() {
        Ok(-1) => Ok(VersionId::Latest),
        Ok(number @ 1..) => Ok(VersionId::Number(number)),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(VersionId::Latest),
        _ => Err(RegistryError::new(
            42202,
            format!(
                "The version '{text}' is invalid. A version is a number from 1 to 2^31-1, or \"latest\"."
            ),
        )),
    }
}
