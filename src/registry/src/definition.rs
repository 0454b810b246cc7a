//! Everything that an id names: a schema's type, text, references, metadata and rules.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::error::Invalid;

pub(crate) const AVRO: &str = "AVRO";
pub(crate) const JSON: &str = "JSON";
pub(crate) const PROTOBUF: &str = "PROTOBUF";

pub(crate) type Fields = Map<String, Value>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// The name by which the schema's text refers to the other schema.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// JSON that is only stored. As text with sorted keys, it takes far less memory than as a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Opaque(String);

impl Opaque {
    /// `None` for null and for an empty object.
    pub fn of(value: &Value) -> Option<Self> {
        let is_empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
        (!is_empty).then(|| Self(value.to_string()))
    }

    pub fn value(&self) -> Value {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    pub fn text(opaque: Option<&Self>) -> &str {
        opaque.map_or("", |opaque| &opaque.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    /// An adopted topic may have other types than the three that can be registered.
    pub schema_type: String,
    pub text: String,
    pub references: Vec<Reference>,
    pub metadata: Option<Opaque>,
    pub rule_set: Option<Opaque>,
}

/// Removes a field and converts it. Null counts as missing.
pub(crate) fn take<T: serde::de::DeserializeOwned>(
    fields: &mut Fields,
    name: &str,
) -> Result<Option<T>, Invalid> {
    let value = fields.remove(name).unwrap_or_default();
    serde_json::from_value(value)
        .map_err(|error| format!("the field {name} is invalid: {error}").into())
}

pub(crate) fn take_required<T: serde::de::DeserializeOwned>(
    fields: &mut Fields,
    name: &str,
) -> Result<T, Invalid> {
    take(fields, name)?.ok_or_else(|| format!("the field {name} is missing").into())
}

impl Definition {
    /// Removes its fields from a request or a record.
    pub fn take_from(fields: &mut Fields) -> Result<Self, Invalid> {
        let schema_type: Option<String> = take(fields, "schemaType")?;
        let schema_type = schema_type.filter(|name| !name.is_empty());
        Ok(Self {
            schema_type: schema_type.unwrap_or_else(|| AVRO.into()),
            text: take_required(fields, "schema")?,
            references: take(fields, "references")?.unwrap_or_default(),
            metadata: fields.remove("metadata").as_ref().and_then(Opaque::of),
            rule_set: fields.remove("ruleSet").as_ref().and_then(Opaque::of),
        })
    }

    pub fn fields(&self) -> Fields {
        let mut fields = Fields::new();
        let mut add = |name: &str, value: Option<Value>| {
            fields.extend(value.map(|value| (name.to_owned(), value)));
        };
        let has_references = !self.references.is_empty();
        add("schema", Some(json!(self.text)));
        let schema_type = (self.schema_type != AVRO).then(|| json!(self.schema_type));
        add("schemaType", schema_type);
        add("references", has_references.then(|| json!(self.references)));
        add("metadata", self.metadata.as_ref().map(Opaque::value));
        add("ruleSet", self.rule_set.as_ref().map(Opaque::value));
        fields
    }

    pub fn bytes(&self) -> usize {
        const REFERENCE_BYTES: usize = 150;
        let references = self.references.iter();
        let references = references.map(|r| REFERENCE_BYTES + r.name.len() + 2 * r.subject.len());
        self.text.len()
            + references.sum::<usize>()
            + Opaque::text(self.metadata.as_ref()).len()
            + Opaque::text(self.rule_set.as_ref()).len()
    }

    /// A hash of the definition, in which `content` stands for the text.
    pub fn hash_with(&self, content: &[u8]) -> Uuid {
        let mut references: Vec<_> = self.references.iter().collect();
        references.sort();
        let references = json!(references).to_string();
        hash(&[
            self.schema_type.as_bytes(),
            content,
            references.as_bytes(),
            Opaque::text(self.metadata.as_ref()).as_bytes(),
            Opaque::text(self.rule_set.as_ref()).as_bytes(),
        ])
    }

    /// The GUID of a schema whose record has none.
    pub fn verbatim_hash(&self) -> Uuid {
        self.hash_with(self.text.as_bytes())
    }
}

pub(crate) fn hash(parts: &[&[u8]]) -> Uuid {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let digest = hasher.finalize();
    Uuid::from_bytes(digest.first_chunk().copied().unwrap_or_default())
}
