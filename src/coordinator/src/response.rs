//! The responses to members of groups of every type.

use strandline_wire::ErrorCode;

use crate::consumer::{HeartbeatError, HeartbeatResponse};
use crate::outcome::refused;
use crate::reply::Reply;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    Classic(Reply),
    ConsumerHeartbeat(Result<HeartbeatResponse, HeartbeatError>),
}

impl Response {
    /// The response to the same request if its records are not written.
    pub(crate) fn failed(self, error: ErrorCode) -> Self {
        match self {
            Self::Classic(reply) => Self::Classic(refused(reply, error)),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.into())),
        }
    }
}
