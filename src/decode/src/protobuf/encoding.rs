//! Encodes the JSON that `writer` writes, behind the indexes of its message.

use prost::Message;
use prost::encoding::encode_varint;
use prost_reflect::{
    Cardinality, DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value,
};

use super::writer::MAX_DECLARED_FIELDS;
use crate::DecodeError;

/// For each key of the JSON, the library clears every variant of the key's `oneof`.
const MAX_CLEARED_VARIANTS: usize = 1 << 26;

/// Without a name, the file's first message is meant.
pub(super) fn encode(
    file: &FileDescriptor,
    name: Option<&str>,
    json: &str,
) -> Result<Vec<u8>, DecodeError> {
    let mut indexes = Vec::new();
    let descriptor = find(file.messages().collect(), name, &mut indexes);
    let descriptor = descriptor.ok_or_else(|| {
        DecodeError::new(format!(
            "the schema has no message {}",
            name.unwrap_or_default()
        ))
    })?;
    let largest_oneof =
        |message: MessageDescriptor| message.oneofs().map(|oneof| oneof.fields().len()).max();
    let variants = file
        .parent_pool()
        .all_messages()
        .filter_map(largest_oneof)
        .max();
    let keys = json.bytes().filter(|byte| *byte == b':').count();
    if keys.saturating_mul(variants.unwrap_or(0)) > MAX_CLEARED_VARIANTS {
        return Err(DecodeError::new(
            "the JSON has too many fields for a schema with such a large oneof",
        ));
    }
    let message = DynamicMessage::deserialize(
        descriptor.clone(),
        &mut serde_json::Deserializer::from_str(json),
    );
    let message = message.map_err(|error| {
        DecodeError::new(format!("the JSON is no {}: {error}", descriptor.name()))
    })?;
    check_required(&message, &mut 0)?;
    let mut bytes = Vec::new();
    if indexes == [0] {
        bytes.push(0);
    } else {
        for number in [indexes.len()].into_iter().chain(indexes) {
            encode_varint((number as u64) << 1, &mut bytes);
        }
    }
    bytes.extend(message.encode_to_vec());
    Ok(bytes)
}

/// A name is full, or lacks the package.
fn find(
    messages: Vec<MessageDescriptor>,
    name: Option<&str>,
    indexes: &mut Vec<usize>,
) -> Option<MessageDescriptor> {
    messages
        .into_iter()
        .enumerate()
        .find_map(|(index, message)| {
            indexes.push(index);
            let full = message.full_name();
            let local = full
                .strip_prefix(message.package_name())
                .unwrap_or(full)
                .trim_start_matches('.');
            if name.is_none_or(|name| name == full || name == local) {
                return Some(message);
            }
            find(message.child_messages().collect(), name, indexes)
                .or_else(|| indexes.pop().and(None))
        })
}

/// Consumers of `proto2` reject a message without a required field.
fn check_required(message: &DynamicMessage, declared: &mut usize) -> Result<(), DecodeError> {
    let descriptor = message.descriptor();
    *declared += descriptor.fields().len();
    if *declared > MAX_DECLARED_FIELDS {
        return Err(DecodeError::new(format!(
            "the message has more than {MAX_DECLARED_FIELDS} fields, with the unset ones"
        )));
    }
    let mut required = descriptor
        .fields()
        .filter(|field| field.cardinality() == Cardinality::Required);
    if let Some(field) = required.find(|field| !message.has_field(field)) {
        return Err(DecodeError::new(format!(
            "the required field {} is missing",
            field.name()
        )));
    }
    message
        .fields()
        .try_for_each(|(_, value)| check_value(value, declared))
}

fn check_value(value: &Value, declared: &mut usize) -> Result<(), DecodeError> {
    match value {
        Value::Message(inner) => check_required(inner, declared),
        Value::List(values) => values
            .iter()
            .try_for_each(|value| check_value(value, declared)),
        Value::Map(values) => values
            .values()
            .try_for_each(|value| check_value(value, declared)),
        _ => Ok(()),
    }
}
