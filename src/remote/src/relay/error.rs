//! The reasons why a relay object does not reach a follower.

use std::sync::Arc;
use std::time::Duration;

use strandline_replica::peer::PeerError;
use strandline_tiering::store::describe;
use thiserror::Error;
use tokio::task::JoinError;

/// The leader's side. One failed PUT is the error of every follower.
#[derive(Clone, Debug, Error)]
pub(super) enum DeliveryError {
    #[error("{}", describe(.0))]
    Put(Arc<object_store::Error>),
    #[error("the store has not taken the object within strandline.relay.timeout.ms")]
    PutTimedOut,
    #[error(
        "no response in the {} ms of strandline.relay.timeout.ms that were left after the PUT",
        .0.as_millis()
    )]
    FollowerTimedOut(Duration),
    #[error(transparent)]
    Follower(Arc<PeerError>),
}

/// The follower's side.
#[derive(Debug, Error)]
#[doc(hidden)]
pub enum ReadSectionError {
    #[error("the follower has no tiered storage")]
    NoTieredStorage,
    #[error("the follower lacks the relay's store")]
    UnknownStore,
    #[error("{}", describe(.0))]
    Get(#[from] object_store::Error),
    #[error("the object is corrupt")]
    Corrupt,
    #[error(transparent)]
    Task(#[from] JoinError),
}
