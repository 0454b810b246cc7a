//! A schema registry with Confluent's REST API, as pure functions (ADR 91).
//!
//! The state is a replay of the topic `_schemas`. A request is decided against a snapshot of that
//! state. A change then becomes records, if the snapshot's relevant part is still current. Nothing
//! here reads a file or sends a request, whatever a schema names.
//!
//! | module | job |
//! |---|---|
//! | `api` | routes, ACLs, responses, and the records of each change |
//! | `schema` | parses and compares Avro, Protobuf and JSON Schema |
//! | `state`, `record` | the subjects, ids and settings, and their records |
//! | `definition`, `settings` | the values that requests and records share |
//! | `json_text` | the size, white space and numbers of JSON that is not parsed yet |
//!
//! This crate is internal to the server.

#![doc(hidden)]

mod api;
mod definition;
mod error;
mod json_text;
mod record;
mod schema;
mod settings;
mod state;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use api::{Access, Change, Context, Decision, Finished, Request, Response, topic_of};
pub use error::RegistryError;
pub use record::Record;
#[doc(hidden)]
pub use state::Registry;
