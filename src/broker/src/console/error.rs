//! The failures of console operations.

use strandline_wire::ErrorCode;
use thiserror::Error;

use strandline_cluster::balancing::BalancingError;
use strandline_remote::RecoveryError;

#[derive(Debug, Error)]
pub(crate) enum ConsoleError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    NotFound(String),
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(transparent)]
    Balancing(#[from] BalancingError),
}

impl ConsoleError {
    /// Kafka's authorization errors do not name the missing ACL.
    pub(super) fn naming_acl(self, acl: &str) -> Self {
        match self {
            Self::Denied(reason) => Self::Denied(format!("This needs the ACL {acl}: {reason}")),
            error => error,
        }
    }
}

/// Turns the error code of a Kafka response into a result.
pub(super) fn check(code: i16, message: Option<&str>) -> Result<(), ConsoleError> {
    let code = match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => return Ok(()),
        code => code.unwrap_or(ErrorCode::UnknownServerError),
    };
    let message = message.filter(|message| !message.is_empty());
    let reason = match message.unwrap_or(code.message()) {
        message if message == code.name() => message.to_owned(),
        message => format!("{message} ({})", code.name()),
    };
    Err(match code {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => ConsoleError::Denied(reason),
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::GroupIdNotFound => ConsoleError::NotFound(reason),
        _ if code.is_retriable() => ConsoleError::Unavailable(reason),
        _ => ConsoleError::Invalid(reason),
    })
}

/// The entry of a response to a request with one entry.
pub(super) fn only<T>(entries: Vec<T>) -> Result<T, ConsoleError> {
    let first = entries.into_iter().next();
    first.ok_or_else(|| ConsoleError::Unavailable("the broker's response is empty".into()))
}
