//! The reasons for which a replica cannot follow its leader in one round.

use strandline_client::ClientError;
use strandline_log::LogError;
use strandline_types::{LeaderEpoch, Offset};
use thiserror::Error;

use crate::RemoteStateError;
use crate::partition::PartitionError;

/// The fetcher tries the partition again after each of these.
#[derive(Debug, Error)]
pub(super) enum FollowError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("local log start offset: error {0}")]
    LocalStart(i16),
    #[error("end of epoch {epoch} at the leader: error {code}, offset {end_offset}")]
    EpochEnd {
        epoch: LeaderEpoch,
        code: i16,
        end_offset: Offset,
    },
    #[error("the leader's response does not name the partition")]
    NoPartition,
    #[error(
        "the batch at offset {offset} has epoch {epoch}, which does not continue the log in epoch {leader_epoch}"
    )]
    EpochOrder {
        offset: Offset,
        epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
    },
    #[error("the start of the log is not decided yet")]
    StartUndecided,
    #[error(transparent)]
    RemoteState(#[from] RemoteStateError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Log(#[from] LogError),
}
