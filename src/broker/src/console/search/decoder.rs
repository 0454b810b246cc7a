//! Chooses the decoder of each key and value of one search. Blocks, because it may ask the registry.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Deserialize;
use strandline_decode::{Dates, DecodeError, Decoded, Frame, Schema, SchemaId, internal, scalar};
use strandline_types::is_internal_topic;
use strandline_wire::batch::RecordView;

use crate::console::registry::{MAX_CACHED_BYTES, Schemas, URL, weight};

/// Binary records without a schema can look like any number of ids. The limit holds for each [`Lookups`].
const MAX_FAILED_LOOKUPS: usize = 100;
/// Without a registry, a larger id is taken for chance.
const MAX_LIKELY_ID: i32 = 1 << 24;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Format {
    #[default]
    Auto,
    /// Text or hex.
    Raw,
    Integer,
    Float,
    Uuid,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Formats {
    key: Format,
    value: Format,
    pub dates: Dates,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Part {
    Key,
    Value,
}

impl Part {
    pub fn of<'a>(self, record: &RecordView<'a>) -> Option<&'a [u8]> {
        match self {
            Self::Key => record.key,
            Self::Value => record.value,
        }
    }
}

/// A part, and whether its bytes could be an integer or a UUID too.
type Lookups = (Part, bool);

/// `None` leaves the bytes as they are.
pub(super) type Decoding = Option<Result<Decoded, DecodeError>>;

#[derive(Default)]
pub(super) struct Decoder {
    internal_topic: Option<Arc<str>>,
    formats: Formats,
    topic: Arc<str>,
    registry: Option<Schemas>,
    schemas: HashMap<(Part, SchemaId), Arc<Schema>>,
    schema_bytes: usize,
    failures: HashMap<(Part, SchemaId), DecodeError>,
    failed_lookups: HashMap<Lookups, usize>,
    was_unavailable: bool,
}

impl Decoder {
    pub fn new(topic: &Arc<str>, formats: Formats, registry: Option<Schemas>) -> Self {
        Self {
            internal_topic: is_internal_topic(topic).then(|| topic.clone()),
            formats,
            topic: topic.clone(),
            registry,
            ..Self::default()
        }
    }

    pub fn decode(&mut self, record: &RecordView<'_>, part: Part) -> Decoding {
        self.decode_with(record, part, self.formats.dates)
    }

    pub fn decode_with(&mut self, record: &RecordView<'_>, part: Part, dates: Dates) -> Decoding {
        let bytes = part.of(record)?;
        let (format, id_header): (_, &[u8]) = match part {
            Part::Key => (self.formats.key, b"__key_schema_id"),
            Part::Value => (self.formats.value, b"__value_schema_id"),
        };
        match (format, &self.internal_topic) {
            (Format::Raw, _) => None,
            (Format::Integer, _) => Some(scalar::integer(bytes)),
            (Format::Float, _) => Some(scalar::float(bytes)),
            (Format::Uuid, _) => Some(scalar::uuid(bytes)),
            (Format::Auto, Some(topic)) => {
                let both = internal::decode(topic, &record.to_record());
                let chosen =
                    both.map(|(key, value)| if part == Part::Key { Some(key) } else { value });
                chosen.transpose()
            }
            (Format::Auto, None) => {
                let header = record
                    .headers()
                    .filter(|(name, _)| *name == id_header)
                    .last();
                let guess = scalar::guess(bytes).filter(|_| header.is_none());
                match Frame::of(bytes, header.and_then(|(_, value)| value)) {
                    Some(frame) if self.registry.is_some() => {
                        let decoded = self.decode_frame(&frame, (part, guess.is_some()), dates);
                        let guess = guess.filter(|_| !self.was_unavailable);
                        Some(decoded.or_else(|error| guess.ok_or(error)))
                    }
                    frame => guess
                        .map(Ok)
                        .or_else(|| without_registry(frame?.id).map(Err)),
                }
            }
        }
    }

    fn decode_frame(
        &mut self,
        frame: &Frame<'_>,
        lookups: Lookups,
        dates: Dates,
    ) -> Result<Decoded, DecodeError> {
        let schema = self.schema(frame.id, lookups)?;
        schema.decode_with(frame, dates).map_err(|error| {
            DecodeError::new(format!(
                "not readable as {} with schema {}: {error}",
                schema.format(),
                frame.id
            ))
        })
    }

    fn schema(&mut self, id: SchemaId, lookups: Lookups) -> Result<Arc<Schema>, DecodeError> {
        let key = (lookups.0, id);
        if let Some(schema) = self.schemas.get(&key) {
            return Ok(schema.clone());
        } else if let Some(failure) = self.failures.get(&key) {
            return Err(failure.clone());
        }
        let unasked = || {
            DecodeError::new(format!(
                "schema {id} was not looked up, because {MAX_FAILED_LOOKUPS} other lookups have failed"
            ))
        };
        let cache = self.registry.as_ref().ok_or_else(unasked)?;
        let subject = match lookups.0 {
            Part::Key => format!("{}-key", self.topic),
            Part::Value => format!("{}-value", self.topic),
        };
        let failed = self.failed_lookups.entry(lookups).or_default();
        let schema = match cache.cached(id, &subject) {
            Some(schema) => schema,
            None if *failed >= MAX_FAILED_LOOKUPS => return Err(unasked()),
            None => cache.look_up(id, &subject).inspect_err(|failure| {
                *failed += 1;
                self.was_unavailable |= cache.is_registry_unavailable();
                self.failures.insert(key, failure.clone());
            })?,
        };
        self.schema_bytes += weight(&schema);
        if self.schema_bytes > MAX_CACHED_BYTES {
            self.schemas.clear();
            self.schema_bytes = weight(&schema);
        }
        self.schemas.insert(key, schema.clone());
        Ok(schema)
    }
}

fn without_registry(id: SchemaId) -> Option<DecodeError> {
    let is_chance = matches!(id, SchemaId::Number(id) if id > MAX_LIKELY_ID);
    (!is_chance).then(|| {
        DecodeError::new(format!(
            "the record seems to have schema {id}, but {URL} is not set"
        ))
    })
}
