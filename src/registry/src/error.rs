//! The errors of the REST API, with Confluent's codes.

use std::fmt;

/// A message may quote its request.
const MAX_MESSAGE_CHARACTERS: usize = 4000;

#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct RegistryError {
    /// An HTTP status, which two further digits may follow.
    pub code: u32,
    pub message: String,
}

impl RegistryError {
    /// The reason of an error after which the same request continues its work.
    pub const STILL_PARSING: &str = "the versions of the subject are still being parsed";

    pub fn new(code: u32, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self {
            code,
            message: message.chars().take(MAX_MESSAGE_CHARACTERS).collect(),
        }
    }

    pub fn status(&self) -> u16 {
        let status = if self.code > 999 {
            self.code / 100
        } else {
            self.code
        };
        status as u16
    }

    /// Clients retry.
    pub fn unavailable(reason: impl fmt::Display) -> Self {
        Self::new(50301, format!("The registry is unavailable: {reason}"))
    }

    pub fn forbidden(reason: impl fmt::Display) -> Self {
        Self::new(40301, reason)
    }

    pub fn not_permitted(reason: impl fmt::Display) -> Self {
        Self::new(42205, reason)
    }

    pub(crate) fn no_route() -> Self {
        Self::new(404, "HTTP 404 Not Found")
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::new(40401, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: impl fmt::Display) -> Self {
        Self::new(40402, format!("Version {version} not found."))
    }

    pub(crate) fn no_schema() -> Self {
        Self::new(40403, "Schema not found")
    }

    pub(crate) fn invalid_request(reason: impl fmt::Display) -> Self {
        Self::new(422, reason)
    }

    pub(crate) fn invalid_schema(reason: impl fmt::Display) -> Self {
        Self::new(42201, reason)
    }
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for RegistryError {}

/// Why a schema, or a field of a request or a record, cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Invalid(String);

impl From<String> for Invalid {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

impl From<&str> for Invalid {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
