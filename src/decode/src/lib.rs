//! Turns the keys and values of records into JSON text, for people.
//!
//! Records and schemas come from outside, so every decoder has limits of depth and size, which also
//! bound its time. A record beyond a limit is an error. Nothing here reaches a registry.
//!
//! | module | job |
//! |---|---|
//! | `frame` | the schema id that a serializer puts before a payload, or into a header |
//! | `schema`, `avro`, `protobuf` | payloads with a schema |
//! | [`scalar`] | integers, floats and UUIDs |
//! | [`internal`] | the coordinators' topics |
//! | [`json`], `field_path` | JSON as the console shows it, and the values of a field |

mod avro;
mod field_path;
mod frame;
pub mod internal;
pub mod json;
mod output;
mod protobuf;
pub mod scalar;
mod schema;
#[cfg(test)]
mod tests;

use std::fmt;

pub use field_path::FieldPath;
pub use frame::{Frame, SchemaId};
pub use schema::Schema;

/// Of nested records, messages, arrays, maps and unions.
const MAX_DEPTH: usize = 64;
/// A library's error may quote its input.
const MAX_REASON_CHARACTERS: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded {
    /// `Avro`, `int64` and the like.
    pub format: &'static str,
    /// One JSON value.
    pub text: String,
    /// Names a part of the bytes that `text` lacks.
    pub omission: Option<String>,
}

impl Decoded {
    fn new(format: &'static str, text: String) -> Self {
        Self {
            format,
            text,
            omission: None,
        }
    }
}

/// The reason why a record or a schema cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError(String);

impl DecodeError {
    pub fn new(reason: impl fmt::Display) -> Self {
        let reason = reason.to_string();
        Self(reason.chars().take(MAX_REASON_CHARACTERS).collect())
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for DecodeError {}
