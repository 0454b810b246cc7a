//! Protobuf messages in their canonical JSON, but with the schema's field names, with default values,
//! and with 64-bit integers as numbers.

mod descriptors;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor, SerializeOptions};
use serde::{Serialize, Serializer};

use crate::output::{Output, too_deep};
use crate::{DecodeError, Frame, MAX_DEPTH};

/// The fields and elements of one record. The library takes up to 400 bytes of memory for each.
const MAX_VALUES: usize = 1 << 17;

const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .skip_default_fields(false)
    .stringify_64_bit_integers(false);

pub(crate) struct ProtobufSchema(FileDescriptor);

impl ProtobufSchema {
    pub fn parse(text: &str, references: &[(String, String)]) -> Result<Self, DecodeError> {
        descriptors::link(text, references).map(Self)
    }

    /// Returns the omission, if the record has fields that its schema lacks.
    pub fn decode(
        &self,
        frame: &Frame<'_>,
        output: &mut Output,
    ) -> Result<Option<String>, DecodeError> {
        let mut payload = frame.payload;
        let descriptor = match frame.header_rest {
            Some(mut indexes) => self.message(&mut indexes)?,
            None => self.message(&mut payload)?,
        };
        let mut count = FieldCount::default();
        count.add(&descriptor, payload, 0)?;
        let message = DynamicMessage::decode(descriptor, payload).map_err(DecodeError::new)?;
        output.value(&Json(message)).map_err(DecodeError::new)?;
        let omission = || format!("the schema lacks {} of the record's fields", count.unknown);
        Ok((count.unknown > 0).then(omission))
    }

    /// Reads the path to a message of the file: a count and indexes, or 0 for the first message.
    fn message(&self, bytes: &mut &[u8]) -> Result<MessageDescriptor, DecodeError> {
        let unknown = || DecodeError::new("its message index is not in the schema");
        let mut next = || {
            let zigzag = decode_varint(bytes).ok().filter(|zigzag| zigzag & 1 == 0);
            zigzag
                .map(|zigzag| (zigzag >> 1) as usize)
                .ok_or_else(unknown)
        };
        let count = next()?;
        let first = if count == 0 { 0 } else { next()? };
        let mut message = self.0.messages().nth(first).ok_or_else(unknown)?;
        for _ in 1..count {
            let nested = message.child_messages().nth(next()?);
            message = nested.ok_or_else(unknown)?;
        }
        Ok(message)
    }
}

struct Json(DynamicMessage);

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.serialize_with_options(to, &OPTIONS)
    }
}

/// A walk over the wire format, before the library allocates anything.
#[derive(Default)]
struct FieldCount {
    /// An upper bound.
    values: usize,
    unknown: usize,
}

impl FieldCount {
    fn add(
        &mut self,
        message: &MessageDescriptor,
        mut bytes: &[u8],
        depth: usize,
    ) -> Result<(), DecodeError> {
        if depth >= MAX_DEPTH {
            return Err(too_deep());
        }
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes).map_err(DecodeError::new)?;
            let start = bytes;
            skip_field(wire_type, number, &mut bytes, DecodeContext::default())
                .map_err(DecodeError::new)?;
            let mut content = start.get(..start.len() - bytes.len()).unwrap_or_default();
            let kind = message.get_field(number).map(|field| field.kind());
            self.unknown += usize::from(kind.is_none());
            self.values += 1;
            match (wire_type, kind) {
                (WireType::LengthDelimited, Some(Kind::Message(inner))) => {
                    decode_varint(&mut content).map_err(DecodeError::new)?;
                    self.add(&inner, content, depth + 1)?;
                }
                (WireType::LengthDelimited, None | Some(Kind::String | Kind::Bytes))
                    if message.full_name() != "google.protobuf.Any" => {}
                // Packed numbers, a group or the payload of an `Any`: each byte may be a value.
                (WireType::LengthDelimited | WireType::StartGroup, _) => {
                    self.values += content.len();
                }
                _ => {}
            }
            if self.values > MAX_VALUES {
                return Err(DecodeError::new(format!(
                    "it has more than {MAX_VALUES} fields and elements"
                )));
            }
        }
        Ok(())
    }
}
