//! A schema from a registry, ready to decode payloads.

use serde::de::IgnoredAny;

use crate::avro::AvroSchema;
use crate::output::Output;
use crate::protobuf::ProtobufSchema;
use crate::{DecodeError, Decoded, Frame};

/// The libraries recurse along chains of named types, so the size of a schema bounds their depth.
/// Only the pages that they touch take memory.
const PARSER_STACK_BYTES: usize = 256 << 20;
/// A parsed schema takes about this many bytes for each byte of its text.
const MEMORY_PER_TEXT_BYTE: usize = 20;
/// Each pool of descriptors has its own copy of the well-known types.
const DESCRIPTOR_POOL_BYTES: usize = 512 << 10;

pub struct Schema {
    kind: Kind,
    text_bytes: usize,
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
        let parse = || match schema_type {
            "AVRO" => AvroSchema::parse(text, references).map(Kind::Avro),
            "PROTOBUF" => ProtobufSchema::parse(text, references).map(Kind::Protobuf),
            "JSON" => Ok(Kind::Json),
            other => Err(DecodeError::new(format!(
                "the schema type {other} is unknown"
            ))),
        };
        let kind = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(PARSER_STACK_BYTES);
            let parsing = thread
                .spawn_scoped(scope, parse)
                .map_err(DecodeError::new)?;
            parsing
                .join()
                .map_err(|_| DecodeError::new("the parser failed"))?
        })?;
        Ok(Self { kind, text_bytes })
    }

    /// An estimate.
    pub fn memory_bytes(&self) -> usize {
        let parsed = self.text_bytes.saturating_mul(MEMORY_PER_TEXT_BYTE);
        match self.kind {
            Kind::Avro(_) => parsed,
            Kind::Protobuf(_) => parsed + DESCRIPTOR_POOL_BYTES,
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
        let mut output = Output::default();
        let mut omission = None;
        match &self.kind {
            Kind::Avro(schema) => schema.decode(frame.payload, &mut output)?,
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
        })
    }
}
