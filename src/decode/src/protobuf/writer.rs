//! Writes one message as JSON. The library's own writer fails the whole message for one field that has
//! no canonical form, such as an `Any` of an unknown type.

use std::collections::BTreeMap;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, SerializeOptions,
    Value,
};

use crate::output::{Output, too_deep};
use crate::scalar::float_text;
use crate::{DecodeError, MAX_DEPTH};

/// The fields and elements of one record. The library takes up to 400 bytes of memory for each.
const MAX_VALUES: usize = 1 << 17;
/// Each message costs time for every field that it declares, set or not.
pub(super) const MAX_DECLARED_FIELDS: usize = 1 << 22;
const ANY: &str = "google.protobuf.Any";
const STRUCT_FILE: &str = "google/protobuf/struct.proto";
/// The messages of these files have a JSON form of their own.
const WELL_KNOWN_FILES: [&str; 5] = [
    "google/protobuf/duration.proto",
    "google/protobuf/field_mask.proto",
    STRUCT_FILE,
    "google/protobuf/timestamp.proto",
    "google/protobuf/wrappers.proto",
];

pub(super) struct Writer<'a> {
    output: &'a mut Output,
    values: usize,
    declared_fields: usize,
    unknown_fields: usize,
}

impl<'a> Writer<'a> {
    /// Returns the number of fields that the schema lacks.
    pub fn write(
        descriptor: MessageDescriptor,
        bytes: &[u8],
        output: &'a mut Output,
    ) -> Result<usize, DecodeError> {
        let mut writer = Self {
            output,
            values: 0,
            declared_fields: 0,
            unknown_fields: 0,
        };
        let message = writer.read(descriptor, bytes, 0)?;
        writer.message(&message, 0)?;
        Ok(writer.unknown_fields)
    }

    fn read(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<DynamicMessage, DecodeError> {
        self.count(&descriptor, bytes, depth)?;
        DynamicMessage::decode(descriptor, bytes).map_err(DecodeError::new)
    }

    /// Walks over the wire format, before the library allocates anything.
    fn count(
        &mut self,
        message: &MessageDescriptor,
        mut bytes: &[u8],
        depth: usize,
    ) -> Result<(), DecodeError> {
        if depth >= MAX_DEPTH {
            return Err(too_deep());
        }
        self.declared_fields += message.fields().len();
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes).map_err(DecodeError::new)?;
            if wire_type == WireType::EndGroup {
                break;
            }
            let start = bytes;
            skip_field(wire_type, number, &mut bytes, DecodeContext::default())
                .map_err(DecodeError::new)?;
            let mut content = start.get(..start.len() - bytes.len()).unwrap_or_default();
            if wire_type == WireType::LengthDelimited {
                decode_varint(&mut content).map_err(DecodeError::new)?;
            }
            let field = message.get_field(number);
            let oneof = field.as_ref().and_then(FieldDescriptor::containing_oneof);
            self.declared_fields += oneof.map_or(0, |oneof| oneof.fields().len());
            self.unknown_fields += usize::from(field.is_none());
            self.values += 1;
            match (wire_type, field.map(|field| field.kind())) {
                (WireType::LengthDelimited | WireType::StartGroup, Some(Kind::Message(inner))) => {
                    self.count(&inner, content, depth + 1)?;
                }
                (WireType::LengthDelimited, Some(kind)) => self.values += packed(&kind, content),
                (WireType::StartGroup, _) => self.values += content.len(),
                _ => {}
            }
            if self.values > MAX_VALUES || self.declared_fields > MAX_DECLARED_FIELDS {
                return Err(DecodeError::new(format!(
                    "it has more than {MAX_VALUES} fields and elements, or more than {MAX_DECLARED_FIELDS} with the unset ones"
                )));
            }
        }
        Ok(())
    }

    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), DecodeError> {
        if let Some(json) = well_known(message)? {
            return self.raw(json);
        }
        self.raw("{")?;
        match self.unpack(message, depth)? {
            Some((url, inner)) => {
                self.raw("\"@type\":")?;
                self.scalar(&url)?;
                let descriptor = inner.descriptor();
                if descriptor.full_name() == ANY || is_well_known(&descriptor) {
                    self.raw(",\"value\":")?;
                    self.message(&inner, depth + 1)?;
                } else {
                    self.fields(&inner, ",", depth + 1)?;
                }
            }
            None => self.fields(message, "", depth)?,
        }
        self.raw("}")
    }

    /// The URL and the content of an `Any` whose type the schema has.
    fn unpack(
        &mut self,
        message: &DynamicMessage,
        depth: usize,
    ) -> Result<Option<(String, DynamicMessage)>, DecodeError> {
        let descriptor = message.descriptor();
        if descriptor.full_name() != ANY {
            return Ok(None);
        }
        let [url, bytes] = [1, 2].map(|number| message.get_field_by_number(number));
        let url = url.as_deref().and_then(Value::as_str).unwrap_or_default();
        let name = url.rsplit('/').next().unwrap_or_default();
        let inner = descriptor.parent_pool().get_message_by_name(name);
        let known = inner.zip(bytes.as_deref().and_then(Value::as_bytes));
        let read = known.map(|(inner, bytes)| self.read(inner, bytes, depth + 1));
        Ok(read.transpose()?.map(|inner| (url.to_owned(), inner)))
    }

    fn fields(
        &mut self,
        message: &DynamicMessage,
        mut separator: &str,
        depth: usize,
    ) -> Result<(), DecodeError> {
        for field in message.descriptor().fields() {
            if !field.supports_presence() || message.has_field(&field) {
                self.raw(std::mem::replace(&mut separator, ","))?;
                self.scalar(field.name())?;
                self.raw(":")?;
                self.value(&message.get_field(&field), &field.kind(), depth)?;
            }
        }
        Ok(())
    }

    fn value(&mut self, value: &Value, kind: &Kind, depth: usize) -> Result<(), DecodeError> {
        match value {
            Value::Bool(value) => self.scalar(value),
            Value::I32(value) => self.scalar(value),
            Value::I64(value) => self.scalar(value),
            Value::U32(value) => self.scalar(value),
            Value::U64(value) => self.scalar(value),
            Value::F32(value) => self.raw(float_text(*value)),
            Value::F64(value) => self.raw(float_text(*value)),
            Value::String(value) => self.scalar(value),
            Value::Bytes(value) => self.scalar(&STANDARD.encode(value)),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|e| e.get_value(*number)) {
                Some(known) => self.scalar(known.name()),
                None => self.scalar(number),
            },
            Value::Message(message) => self.message(message, depth + 1),
            Value::List(elements) => {
                self.raw("[")?;
                for (position, element) in elements.iter().enumerate() {
                    self.raw(if position == 0 { "" } else { "," })?;
                    self.value(element, kind, depth)?;
                }
                self.raw("]")
            }
            Value::Map(entries) => {
                let of_values = kind.as_message().and_then(|entry| entry.get_field(2));
                let of_values = of_values.map_or(Kind::Int32, |field| field.kind());
                self.raw("{")?;
                for (position, (key, value)) in BTreeMap::from_iter(entries).into_iter().enumerate()
                {
                    let quote = if key.as_str().is_some() { "" } else { "\"" };
                    self.raw(if position == 0 { "" } else { "," })?;
                    self.raw(quote)?;
                    self.value(&key.clone().into(), &Kind::String, depth)?;
                    self.raw(quote)?;
                    self.raw(":")?;
                    self.value(value, &of_values, depth)?;
                }
                self.raw("}")
            }
        }
    }

    fn scalar(&mut self, value: &(impl serde::Serialize + ?Sized)) -> Result<(), DecodeError> {
        self.output.value(value).map_err(DecodeError::new)
    }

    fn raw(&mut self, text: impl AsRef<[u8]>) -> Result<(), DecodeError> {
        self.output
            .write_all(text.as_ref())
            .map_err(DecodeError::new)
    }
}

/// The number of elements, if the bytes are packed numbers.
fn packed(kind: &Kind, bytes: &[u8]) -> usize {
    match kind {
        Kind::String | Kind::Bytes => 0,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => bytes.len() / 4,
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => bytes.len() / 8,
        _ => bytes.iter().filter(|byte| **byte < 0x80).count(),
    }
}

fn is_well_known(descriptor: &MessageDescriptor) -> bool {
    WELL_KNOWN_FILES.contains(&descriptor.parent_file().name())
}

/// `None` also for a value without a canonical form, such as a timestamp beyond the year 9999.
fn well_known(message: &DynamicMessage) -> Result<Option<String>, DecodeError> {
    let descriptor = message.descriptor();
    if !is_well_known(&descriptor) {
        return Ok(None);
    }
    let mut json = Output::default();
    let options = SerializeOptions::new().stringify_64_bit_integers(false);
    match message.serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options) {
        Ok(()) => json.into_text().map(Some),
        // Each level of a `Struct` would try again.
        Err(error) if descriptor.parent_file().name() == STRUCT_FILE => {
            Err(DecodeError::new(error))
        }
        Err(_) => Ok(None),
    }
}
