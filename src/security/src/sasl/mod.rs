//! SASL (RFC 4422): the server's side of each mechanism, and the client's. Messages in, messages out; the sockets are others'.
//!
//! A client learns of a failure no more than that it failed: a user who does not exist looks like a password that is wrong.

mod bearer;
pub mod client;
mod password;
mod plain;
pub mod scram;

use std::time::Duration;

use strandline_types::Secret;
use strandline_types::scram::{ScramCredential, ScramMechanism};
use thiserror::Error;

use crate::principal::Principal;
use crate::token::{Bearer, TokenError};
use bearer::BearerServer;
pub use password::check_password;
use scram::ScramServer;

/// A mechanism that this release has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    /// OAUTHBEARER
    Bearer,
}

impl Mechanism {
    pub const ALL: [Self; 4] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::Bearer,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::Bearer => "OAUTHBEARER",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }
}

/// The users that a server knows.
pub trait Credentials {
    /// The password of a user of PLAIN.
    fn password(&self, user: &str) -> Option<Secret>;

    fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential>;

    /// A delegation token (KIP-48), which logs in by SCRAM with its id and its HMAC.
    fn delegation_token(&self, id: &str, mechanism: ScramMechanism) -> Option<DelegatedLogin>;

    /// The bearer of a token of OAUTHBEARER.
    fn bearer(&self, token: &str) -> Result<Bearer, TokenError>;

    /// Bytes that no client knows. Salts for users who do not exist are made from them.
    fn pepper(&self) -> &[u8];
}

/// The rights that a delegation token carries.
#[derive(Clone, Debug)]
pub struct DelegatedLogin {
    pub owner: Principal,
    pub credential: ScramCredential,
    /// How long the token counts.
    pub lifetime: Duration,
}

/// Why an exchange ends without a principal. For the log: the client learns only that it has failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SaslError {
    #[error("the message is not one of the mechanism: {0}")]
    Malformed(&'static str),
    #[error("user {0:?} does not exist, or the password is wrong")]
    Credentials(String),
    #[error("user {user:?} requests the authorization id {authorization_id:?}")]
    AuthorizationId {
        user: String,
        authorization_id: String,
    },
    #[error("the nonce is not the one of this exchange (SCRAM needs librdkafka 2.6.1 or later)")]
    Nonce,
    #[error(transparent)]
    Token(TokenError),
}

/// The server's answer to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The client has to go on.
    Challenge(Vec<u8>),
    Authenticated(Authenticated),
}

/// The end of an exchange that went well.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    pub principal: Principal,
    /// The last message for the client.
    pub last: Vec<u8>,
    /// How long the credential counts, if it ends.
    pub lifetime: Option<Duration>,
    /// The id of the delegation token that the client has logged in with.
    pub delegation_token: Option<String>,
}

/// One exchange with a client, as the server sees it.
#[derive(Debug)]
pub enum Exchange {
    Plain,
    Scram(Box<ScramServer>),
    Bearer(BearerServer),
}

impl Exchange {
    /// Begins an exchange; `nonce` is visible ASCII without a comma, and never used again.
    pub fn new(mechanism: Mechanism, nonce: String) -> Self {
        match mechanism {
            Mechanism::Plain => Self::Plain,
            Mechanism::Scram(mechanism) => {
                Self::Scram(Box::new(ScramServer::new(mechanism, nonce)))
            }
            Mechanism::Bearer => Self::Bearer(BearerServer::default()),
        }
    }

    pub fn answer(
        &mut self,
        message: &[u8],
        credentials: &impl Credentials,
    ) -> Result<Reply, SaslError> {
        match self {
            Self::Plain => plain::answer(message, credentials),
            Self::Scram(server) => server.answer(message, credentials),
            Self::Bearer(server) => server.answer(message, credentials),
        }
    }
}

#[cfg(test)]
mod tests;
