//! The records of `_schemas`, in the JSON that Confluent's registry and Karapace share
//! (`docs/FORMATS.md`).

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

/// The subject of a `NOOP` record that remembers a permanently deleted id. Other registries skip it.
const DELETED_ID: &str = "strandline-deleted-id-";

/// A subject, or `None` for the whole registry.
pub(crate) type Scope = Option<Arc<str>>;

#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Record {
    pub key: Vec<u8>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(Arc<str>, i32),
    Config(Scope),
    Mode(Scope),
    /// Marks the versions up to one as deleted.
    DeleteSubject(Arc<str>),
    /// Removes the versions that are marked as deleted.
    ClearSubject(Scope),
    DeletedId(i32),
    Noop,
}

#[derive(Deserialize)]
struct KeyFields {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
}

impl Key {
    /// `None` for an unknown key, and for a subject of another context, whose ids are its own.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fields: KeyFields = serde_json::from_slice(bytes).ok()?;
        let scope: Scope = fields.subject.map(Into::into);
        if fields.keytype == "NOOP" {
            let id = scope.and_then(|name| name.strip_prefix(DELETED_ID)?.parse().ok());
            return Some(id.map_or(Self::Noop, Self::DeletedId));
        }
        if scope.as_ref().is_some_and(|name| name.starts_with(":.")) {
            return None;
        }
        match fields.keytype.as_str() {
            "SCHEMA" => Some(Self::Schema(scope?, fields.version?)),
            "CONFIG" => Some(Self::Config(scope)),
            "MODE" => Some(Self::Mode(scope)),
            "DELETE_SUBJECT" => Some(Self::DeleteSubject(scope?)),
            "CLEAR_SUBJECT" => Some(Self::ClearSubject(scope)),
            _ => None,
        }
    }

    /// Compaction compares bytes, so the order of the fields matters.
    pub fn encode(&self) -> Vec<u8> {
        let (kind, subject) = match self {
            Self::Schema(subject, version) => {
                let subject = json!(subject);
                return format!(
                    r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#
                )
                .into();
            }
            Self::Config(scope) => ("CONFIG", json!(scope)),
            Self::Mode(scope) => ("MODE", json!(scope)),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", json!(subject)),
            Self::ClearSubject(scope) => ("CLEAR_SUBJECT", json!(scope)),
            Self::DeletedId(id) => ("NOOP", json!(format!("{DELETED_ID}{id}"))),
            Self::Noop => ("NOOP", Value::Null),
        };
        format!(r#"{{"keytype":"{kind}","subject":{subject},"magic":0}}"#).into()
    }

    pub fn with(&self, value: impl Into<Value>) -> Record {
        Record {
            key: self.encode(),
            value: Some(value.into().to_string().into()),
        }
    }
}
