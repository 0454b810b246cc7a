//! The operations of the web console (`docs/CONSOLE.md`), as methods of [`UserClient`].
//!
//! Records, settings and offsets are reached only through Kafka requests in the user's name, so the
//! `api` layer applies ACLs, quotas and the audit log. An operation without a Kafka API calls
//! [`UserClient::require`] first. HTTP and authentication are in `admin/http/console`.

mod balancing;
mod client;
mod cluster;
mod denials;
mod error;
mod groups;
mod links;
mod offsets;
mod page;
mod produce;
mod registry;
mod savings;
mod search;
mod security;
mod settings;
mod storage;
mod topics;
mod traffic;
mod warnings;

pub(crate) use client::UserClient;
pub(crate) use error::ConsoleError;
pub(crate) use registry::{RegistrySettings, SchemaCache, value_decoders};
#[doc(hidden)]
pub use savings::is_worth_advice;

/// The parameters of an operation that has none.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParameters {}

/// The JSON of a response has its type in `web/types.d.ts`.
type Reply = Result<serde_json::Value, ConsoleError>;
