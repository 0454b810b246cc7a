//! The responses to members of groups of every type.

use strandline_wire::ErrorCode;

use crate::consumer::{HeartbeatResponse, Partitions};
use crate::group_error::GroupError;
use crate::outcome::refused;
use crate::reply::Reply;
use crate::share::ShareHeartbeatResponse;
use crate::streams::StreamsHeartbeat;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    Classic(Reply),
    ConsumerHeartbeat(Result<HeartbeatResponse, GroupError>),
    ShareHeartbeat(Result<ShareHeartbeatResponse, GroupError>),
    /// The partitions whose state the caller must now change at their share coordinators.
    SharePartitions(Result<Partitions, GroupError>),
    StreamsHeartbeat(Result<Box<StreamsHeartbeat>, GroupError>),
}

impl Response {
    /// The response to the same request if its records are not written.
    pub(crate) fn failed(self, error: ErrorCode) -> Self {
        match self {
            Self::Classic(reply) => Self::Classic(refused(reply, error)),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.into())),
            Self::ShareHeartbeat(_) => Self::ShareHeartbeat(Err(error.into())),
            Self::SharePartitions(_) => Self::SharePartitions(Err(error.into())),
            Self::StreamsHeartbeat(_) => Self::StreamsHeartbeat(Err(error.into())),
        }
    }
}
