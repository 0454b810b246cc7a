//! The keys and values of the console tools that have a schema in a registry. Both directions use the
//! JSON that the web console shows.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_client::Consumed;
use strandline_decode::lookup::Lookup;
use strandline_decode::{Dates, Frame, Schema, SchemaId};

use crate::properties::Properties;
use crate::registry::RegistryFailure::{Settings, Unusable};
use crate::registry::{RegistryClient, RegistryFailure};

const MAX_CACHED_BYTES: usize = 256 << 20;
const ENTRY_BYTES: usize = 1 << 10;
/// A mirror's record may arrive before its schema.
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

pub(crate) const READER_PROPERTIES: [&str; 8] = [
    "key.schema.subject",
    "key.schema.version",
    "key.schema.id",
    "key.schema.message",
    "value.schema.subject",
    "value.schema.version",
    "value.schema.id",
    "value.schema.message",
];

#[derive(Clone, Copy)]
pub(crate) enum Part {
    Key,
    Value,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    fn frame(self, consumed: &Consumed) -> Option<Frame<'_>> {
        let record = &consumed.record;
        let (bytes, name): (_, &[u8]) = match self {
            Self::Key => (&record.key, b"__key_schema_id"),
            Self::Value => (&record.value, b"__value_schema_id"),
        };
        let header = record.headers.iter().rfind(|header| header.key == name);
        Frame::of(
            bytes.as_deref()?,
            header.and_then(|header| header.value.as_deref()),
        )
    }
}

/// By subject and id, because each context has its own ids. A failure has its time.
type Schemas = HashMap<(String, SchemaId), Result<Schema, (RegistryFailure, Instant)>>;

pub(crate) struct SchemaDecoder {
    client: RegistryClient,
    schemas: RefCell<Schemas>,
    bytes: Cell<usize>,
}

impl SchemaDecoder {
    pub fn new(properties: &Properties) -> Result<Self, RegistryFailure> {
        Ok(Self {
            client: RegistryClient::of(properties)?,
            schemas: RefCell::new(HashMap::new()),
            bytes: Cell::new(0),
        })
    }

    /// Precedes the lookups of a record, whose key and value may need two schemas.
    pub fn trim(&self) {
        if self.bytes.get() > MAX_CACHED_BYTES {
            self.schemas.borrow_mut().clear();
            self.bytes.set(0);
        }
    }

    /// Fails only for a reason that is no fault of the record.
    pub async fn look_up(&self, consumed: &Consumed, part: Part) -> Result<(), RegistryFailure> {
        let Some(frame) = part.frame(consumed) else {
            return Ok(());
        };
        let key = (part.subject(&consumed.topic), frame.id);
        let is_known = self
            .schemas
            .borrow()
            .get(&key)
            .is_some_and(|known| match known {
                Ok(_) => true,
                Err((_, failed_at)) => failed_at.elapsed() < FAILURE_LIFETIME,
            });
        if !is_known {
            let loaded = match self.client.load(Lookup::by_id(frame.id, &key.0)).await {
                Err(failure) if !failure.concerns_one_schema() => return Err(failure),
                loaded => loaded,
            };
            let bytes = loaded
                .as_ref()
                .map_or(0, |(_, schema)| schema.memory_bytes());
            self.bytes.set(self.bytes.get() + ENTRY_BYTES + bytes);
            let entry = loaded.map(|(_, schema)| schema);
            let entry = entry.map_err(|failure| (failure, Instant::now()));
            self.schemas.borrow_mut().insert(key, entry);
        }
        Ok(())
    }

    pub fn show(&self, consumed: &Consumed, part: Part) -> Result<Vec<u8>, RegistryFailure> {
        let frame = part
            .frame(consumed)
            .ok_or_else(|| Unusable(format!("the {} has no schema id", part.name())))?;
        let schemas = self.schemas.borrow();
        let schema = schemas
            .get(&(part.subject(&consumed.topic), frame.id))
            .ok_or_else(|| Unusable("the schema was not looked up".into()))?;
        let failed = |reason: &dyn std::fmt::Display| {
            Unusable(format!(
                "the {}, with schema {}: {reason}",
                part.name(),
                frame.id
            ))
        };
        let decoded = schema
            .as_ref()
            .map_err(|(reason, _)| failed(reason))?
            .decode_with(&frame, Dates::Text);
        let decoded = decoded.map_err(|error| failed(&error))?;
        if decoded.omission.is_some() {
            crate::command::warn(&format!(
                "some {}s of {} have fields that their schema lacks; these fields are not printed",
                part.name(),
                consumed.topic
            ));
        }
        Ok(decoded.text.into_bytes())
    }
}

pub(crate) struct SchemaEncoder {
    part: Part,
    id: SchemaId,
    schema: Schema,
    message: Option<String>,
}

impl SchemaEncoder {
    /// `None` if no property names a schema for this part.
    pub async fn of(
        properties: &Properties,
        topic: &str,
        part: Part,
    ) -> Result<Option<Self>, RegistryFailure> {
        let name = part.name();
        let [subject, version, id, message] = ["subject", "version", "id", "message"].map(|key| {
            properties
                .get(&format!("{name}.schema.{key}"))
                .map(str::trim)
        });
        // Confluent's producers register this text. Here the record would be stored without a schema.
        if let Some(key) = [format!("{name}.schema"), format!("{name}.schema.file")]
            .into_iter()
            .find(|key| properties.get(key).is_some())
        {
            return Err(Settings(format!(
                "{key} is not supported: register the schema, and set {name}.schema.subject or {name}.schema.id"
            )));
        } else if subject.or(version).or(id).or(message).is_none() {
            return Ok(None);
        }
        let subject = subject.map_or_else(|| part.subject(topic), str::to_owned);
        let (lookup, label) = match (id, version) {
            (Some(_), Some(_)) => {
                return Err(Settings(format!(
                    "set either {name}.schema.id or {name}.schema.version"
                )));
            }
            (Some(id), None) => {
                let id = id
                    .parse()
                    .map_err(|_| Settings(format!("{name}.schema.id is no number")))?;
                (
                    Lookup::by_id(SchemaId::Number(id), &subject),
                    format!("schema {id}"),
                )
            }
            (None, version) => {
                let version = version.unwrap_or("latest");
                (
                    Lookup::by_version(&subject, version),
                    format!("version {version} of the subject {subject}"),
                )
            }
        };
        let loaded = RegistryClient::of(properties)?.load(lookup).await;
        let (id, schema) = loaded.map_err(|failure| Unusable(format!("{label}: {failure}")))?;
        Ok(Some(Self {
            part,
            id,
            schema,
            message: message.map(str::to_owned),
        }))
    }

    /// Null stays null.
    pub fn encode(&self, json: &mut Option<Bytes>) -> Result<(), RegistryFailure> {
        if let Some(bytes) = json {
            let encoded = self.schema.encode(self.id, self.message.as_deref(), bytes);
            *bytes = encoded
                .map_err(|error| {
                    Unusable(format!(
                        "the {} does not fit schema {}: {error}",
                        self.part.name(),
                        self.id
                    ))
                })?
                .into();
        }
        Ok(())
    }
}
