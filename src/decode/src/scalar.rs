//! The encodings of Kafka's serializers for numbers, which are big-endian, and binary UUIDs.

use serde::Serialize;
use uuid::{Uuid, Variant};

use crate::{DecodeError, Decoded};

pub fn integer(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let format = match bytes.len() {
        1 => "int8",
        2 => "int16",
        4 => "int32",
        8 => "int64",
        _ => return Err(wrong_size("an integer has 1, 2, 4 or 8", bytes)),
    };
    let sign = -i64::from(bytes.first().is_some_and(|first| *first >= 0x80));
    let value = bytes
        .iter()
        .fold(sign, |value, byte| value << 8 | i64::from(*byte));
    Ok(Decoded::new(format, value.to_string()))
}

pub fn float(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    if let Ok(bytes) = bytes.try_into() {
        return Ok(Decoded::new(
            "float32",
            float_text(f32::from_be_bytes(bytes)),
        ));
    }
    let bytes = bytes
        .try_into()
        .map_err(|_| wrong_size("a float has 4 or 8", bytes))?;
    Ok(Decoded::new(
        "float64",
        float_text(f64::from_be_bytes(bytes)),
    ))
}

pub fn uuid(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let uuid = Uuid::from_slice(bytes).map_err(|_| wrong_size("a UUID has 16", bytes))?;
    Ok(Decoded::new("UUID", format!("\"{uuid}\"")))
}

/// Takes 4 or 8 bytes that are no text for an integer, and 16 with a valid version for a UUID.
pub fn guess(bytes: &[u8]) -> Option<Decoded> {
    let is_uuid = |uuid: Uuid| {
        uuid.get_variant() == Variant::RFC4122 && (1..=8).contains(&uuid.get_version_num())
    };
    let decode = match bytes.len() {
        4 | 8 => integer,
        16 if Uuid::from_slice(bytes).is_ok_and(is_uuid) => uuid,
        _ => return None,
    };
    (!is_text(bytes)).then(|| decode(bytes).ok())?
}

/// UTF-8 without control characters other than tabs and line ends.
pub fn is_text(bytes: &[u8]) -> bool {
    let is_shown = |c: char| !c.is_control() || matches!(c, '\t' | '\n' | '\r');
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_shown))
}

/// JSON has no number for NaN and the infinities, so they become strings.
pub(crate) fn float_text(value: impl Serialize + Into<f64> + Copy) -> String {
    match value.into() {
        wide if wide.is_finite() => serde_json::to_string(&value).unwrap_or_default(),
        f64::INFINITY => "\"Infinity\"".into(),
        f64::NEG_INFINITY => "\"-Infinity\"".into(),
        _ => "\"NaN\"".into(),
    }
}

fn wrong_size(expected: &str, bytes: &[u8]) -> DecodeError {
    DecodeError::new(format!("{expected} bytes, not {}", bytes.len()))
}
