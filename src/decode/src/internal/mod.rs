//! The records of the coordinators' topics. A record that Kafka's formatters print has their fields.

mod kafka_json;

use serde::Serialize;
use serde_json::{Value, json};
use strandline_coordinator::LogRecord;
use strandline_coordinator::share::ShareKey;
use strandline_types::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};
use strandline_wire::batch::Record;

pub use self::kafka_json::{InternalRecord, RecordKind};
use crate::{DecodeError, Decoded};

const FORMAT: &str = "internal";

/// The key and the value. A tombstone has no value.
pub fn decode(topic: &str, record: &Record) -> Result<(Decoded, Option<Decoded>), DecodeError> {
    let key = record
        .key
        .as_ref()
        .ok_or_else(|| DecodeError::new("the record has no key"))?;
    let value = record.value.as_ref();
    let (key, value) = match topic {
        OFFSETS_TOPIC => match InternalRecord::of_groups(record).map_err(DecodeError::new)? {
            Some(known) => (known.key, known.value),
            None => match LogRecord::decode(key, value).map_err(DecodeError::new)? {
                LogRecord::Consumer { group, record } => {
                    split("ConsumerGroup", json!({"group": group}), &record)?
                }
                LogRecord::Share { group, record } => {
                    split("ShareGroup", json!({"group": group}), &record)?
                }
                LogRecord::Streams { group, record } => {
                    split("StreamsGroup", json!({"group": group}), &record)?
                }
                _ => return Err(DecodeError::new("the record's type is unknown")),
            },
        },
        TRANSACTIONS_TOPIC => {
            let known = InternalRecord::of_transactions(record).map_err(DecodeError::new)?;
            (known.key, known.value)
        }
        SHARE_GROUPS_TOPIC => {
            let (ShareKey { group, partition }, state) =
                ShareKey::decode(key, value).map_err(DecodeError::new)?;
            let key = json!({"group": group, "topic_id": partition.topic_id.0, "partition": partition.partition});
            split("Share", key, &state)?
        }
        _ => return Err(DecodeError::new(format!("{topic} is no internal topic"))),
    };
    let decoded = |text| Decoded::new(FORMAT, text);
    Ok((decoded(key), value.map(decoded)))
}

/// A variant of `record` has a value, or an id and a value. Its name and the id join the key.
fn split(
    family: &str,
    key: Value,
    record: &impl Serialize,
) -> Result<(String, Option<String>), DecodeError> {
    let record = serde_json::to_value(record).map_err(DecodeError::new)?;
    let variant = record
        .as_object()
        .and_then(|variants| variants.iter().next());
    let (Some((name, content)), Value::Object(mut key)) = (variant, key) else {
        return Err(DecodeError::new("the record's type is unknown"));
    };
    key.insert("type".into(), format!("{family}{name}").into());
    let value = match content.as_array().map(Vec::as_slice) {
        Some([id, value]) => {
            key.insert("id".into(), id.clone());
            value
        }
        _ => content,
    };
    Ok((
        Value::Object(key).to_string(),
        (!value.is_null()).then(|| value.to_string()),
    ))
}
