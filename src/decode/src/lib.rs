//! Turns the keys and values of records into JSON text, for people, and such JSON into payloads.
//!
//! Records and schemas come from outside, so every decoder has limits of depth and size, which also
//! bound its time. A record beyond a limit is an error. Nothing here reaches a registry.
//!
//! | module | job |
//! |---|---|
//! | `frame` | the schema id that a serializer puts before a payload, or into a header |
//! | `schema`, `avro`, `protobuf` | payloads with a schema |
//! | `lookup` | the requests for a schema and its references, which the caller sends |
//! | `proto_source` | the text of `.proto` files, which the registry parses too |
//! | [`scalar`] | integers, floats and UUIDs |
//! | [`internal`] | the coordinators' topics |
//! | [`json`], `field_path` | JSON as the console shows it, and the values of a field |

mod avro;
mod field_path;
mod frame;
pub mod internal;
pub mod json;
#[doc(hidden)]
pub mod lookup;
mod output;
#[doc(hidden)]
pub mod proto_source;
mod protobuf;
pub mod scalar;
mod schema;
#[cfg(test)]
mod tests;

use std::fmt;

pub use field_path::FieldPath;
pub use frame::{Frame, SchemaId};
pub use schema::Schema;
#[doc(hidden)]
pub use schema::on_large_stack;

/// Of nested records, messages, arrays, maps and unions.
const MAX_DEPTH: usize = 64;
/// A library's error may quote its input.
const MAX_REASON_CHARACTERS: usize = 300;

/// The form of Avro's dates and times.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dates {
    #[default]
    Numbers,
    Text,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded {
    /// `Avro`, `int64` and the like.
    pub format: &'static str,
    /// One JSON value.
    pub text: String,
    /// Names a part of the bytes that `text` lacks.
    pub omission: Option<String>,
    #[doc(hidden)]
    pub schema: Option<SchemaId>,
}

impl Decoded {
    fn new(format: &'static str, text: String) -> Self {
        Self {
            format,
            text,
            omission: None,
            schema: None,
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
