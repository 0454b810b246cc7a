//! A schema from a registry, ready to decode payloads.

use serde::de::IgnoredAny;

use crate::avro::AvroSchema;
use crate::output::Output;
use crate::protobuf::ProtobufSchema;
use crate::{Dates, DecodeError, Decoded, Frame, SchemaId};

/// The libraries recurse along chains of named types, so the size of a schema bounds their depth.
/// Only the pages that they touch take memory.
const PARSER_STACK_BYTES: usize = 256 << 20;
/// A parsed schema takes about this many bytes for each byte of its text.
const MEMORY_PER_TEXT_BYTE: usize = 20;
/// Each pool of descriptors has its own copy of the well-known types.
const DESCRIPTOR_POOL_BYTES: usize = 512 << 10;
const MAX_NAME_BYTES: usize = 512;
const MAX_BYTES_OF_NAMES: usize = 8 << 20;
const COPIES_OF_A_NAME: usize = 3;

/// Runs `work` on a thread whose stack suffices for any schema. Blocks.
#[doc(hidden)]
pub fn on_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, DecodeError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(PARSER_STACK_BYTES);
        let working = thread.spawn_scoped(scope, work).map_err(DecodeError::new)?;
        working
            .join()
            .map_err(|_| DecodeError::new("the parser failed"))
    })
}

pub struct Schema {
    kind: Kind,
    parsed_bytes: usize,
}

/// The libraries copy a package or a namespace into each name within it.
#[derive(Default)]
pub(crate) struct FullNames {
    count: usize,
    longest: usize,
}

impl FullNames {
    pub fn add(&mut self, length: usize) -> Result<(), DecodeError> {
        self.count += 1;
        self.longest = self.longest.max(length);
        if length > MAX_NAME_BYTES || self.bytes() > MAX_BYTES_OF_NAMES {
            return Err(DecodeError::new(format!(
                "a name is longer than {MAX_NAME_BYTES} bytes, or all names together are too long"
            )));
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.count * self.longest
    }
}

enum Kind {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    /// The payload is JSON, and is not validated against its schema.
    Json,
}

impl Schema {
    /// Of a schema together with its references.
    pub const MAX_TEXT_BYTES: usize = 1 << 20;

    /// `schema_type` is the registry's. Each reference is a name and a text, and follows its own
    /// references. Blocks.
    pub fn parse(
        schema_type: &str,
        text: &str,
        references: &[(String, String)],
    ) -> Result<Self, DecodeError> {
        let text_bytes = text.len() + references.iter().map(|(_, r)| r.len()).sum::<usize>();
        if text_bytes > Self::MAX_TEXT_BYTES {
            return Err(DecodeError::new(format!(
                "the schema and its references are larger than {} MiB",
                Self::MAX_TEXT_BYTES >> 20
            )));
        }
        let names = &mut FullNames::default();
        let parse = || match schema_type {
            "AVRO" => AvroSchema::parse(text, references, names).map(Kind::Avro),
            "PROTOBUF" => ProtobufSchema::parse(text, references, names).map(Kind::Protobuf),
            "JSON" => Ok(Kind::Json),
            other => Err(DecodeError::new(format!(
                "the schema type {other} is unknown"
            ))),
        };
        let kind = on_large_stack(parse)??;
        let parsed_bytes = text_bytes * MEMORY_PER_TEXT_BYTE + names.bytes() * COPIES_OF_A_NAME;
        Ok(Self { kind, parsed_bytes })
    }

    /// An estimate.
    pub fn memory_bytes(&self) -> usize {
        match self.kind {
            Kind::Avro(_) => self.parsed_bytes,
            Kind::Protobuf(_) => self.parsed_bytes + DESCRIPTOR_POOL_BYTES,
            Kind::Json => 0,
        }
    }

    pub fn format(&self) -> &'static str {
        match self.kind {
            Kind::Avro(_) => "Avro",
            Kind::Protobuf(_) => "Protobuf",
            Kind::Json => "JSON Schema",
        }
    }

    pub fn decode(&self, frame: &Frame<'_>) -> Result<Decoded, DecodeError> {
        self.decode_with(frame, Dates::Numbers)
    }

    #[doc(hidden)]
    pub fn decode_with(&self, frame: &Frame<'_>, dates: Dates) -> Result<Decoded, DecodeError> {
        let mut output = Output::default();
        let mut omission = None;
        match &self.kind {
            Kind::Avro(schema) => schema.decode(frame.payload, dates, &mut output)?,
            Kind::Protobuf(schema) => omission = schema.decode(frame, &mut output)?,
            Kind::Json => {
                serde_json::from_slice::<IgnoredAny>(frame.payload).map_err(DecodeError::new)?;
                std::io::Write::write_all(&mut output, frame.payload).map_err(DecodeError::new)?;
            }
        }
        Ok(Decoded {
            format: self.format(),
            text: output.into_text()?,
            omission,
            schema: Some(frame.id),
        })
    }

    /// The bytes of a key or a value for the JSON that [`Self::decode_with`] returns. `message` names a
    /// Protobuf message other than the first. JSON is not validated against a JSON Schema.
    #[doc(hidden)]
    pub fn encode(
        &self,
        id: SchemaId,
        message: Option<&str>,
        json: &[u8],
    ) -> Result<Vec<u8>, DecodeError> {
        let json: &serde_json::value::RawValue = serde_json::from_slice(json)
            .map_err(|error| DecodeError::new(format!("the text is not JSON: {error}")))?;
        let payload = match (&self.kind, message) {
            (Kind::Protobuf(schema), _) => schema.encode(message, json.get())?,
            (_, Some(_)) => return Err(DecodeError::new("only a Protobuf schema has messages")),
            (Kind::Avro(schema), None) => schema.encode(json.get())?,
            (Kind::Json, None) => json.get().into(),
        };
        let SchemaId::Number(id) = id else {
            return Err(DecodeError::new("the schema has no numeric id"));
        };
        Ok([&[0][..], &id.to_be_bytes(), &payload].concat())
    }
}
