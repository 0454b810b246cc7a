//! The failures of the work on a partition's remote log.

use strandline_log::LogError;
use strandline_quorum::SubmitError;
use strandline_replica::RemoteStateError;
use strandline_replica::partition::PartitionError;
use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::RebuildError;
use strandline_tiering::restore_point::ObjectError;
use strandline_tiering::upload::UploadError;
use strandline_types::{Offset, RemoteLogSegmentId};
use thiserror::Error;
use tokio::task::JoinError;

/// The step is tried again after each of these.
#[derive(Debug, Error)]
pub enum RemoteLogError {
    #[error("the broker stops")]
    Stopping,
    #[error("the partition was deleted")]
    Deleted,
    #[error("the local segment at offset {0} is gone")]
    SegmentGone(Offset),
    #[error("the repaired leader epochs still differ")]
    EpochsDiffer,
    #[error("restore point {0} does not have the partition")]
    NoTail(u64),
    #[error("the restored records are not flushed yet")]
    NotFlushed,
    #[error("the leader, the settings or the owner of the prefix has changed")]
    Overtaken,
    #[error("remote segment {0} is corrupt: {1}")]
    Corrupt(RemoteLogSegmentId, String),
    #[error(
        "the partition would exceed retention.bytes by {0} bytes, and retention would delete records; raise retention.bytes"
    )]
    #[doc(hidden)]
    ExceedsRetention(u64),
    #[error("eviction needs strandline.version 4")]
    NoEviction,
    #[doc(hidden)]
    #[error("nothing is evicted, because {0}")]
    EvictionBlocked(String),
    #[error("the controller has not recorded that the earlier records are only in the bucket")]
    EvictionNotCommitted,
    #[error(
        "a segment is left as it is for at least an hour, or until the format or retention.bytes changes: {0}"
    )]
    #[doc(hidden)]
    Skipped(std::sync::Arc<Self>),
    /// The error of a bundle, for each of its partitions.
    #[error(transparent)]
    Bundle(std::sync::Arc<Self>),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error("page {0} is lost: {1}")]
    PageLost(RemoteLogSegmentId, RebuildError),
    #[error(transparent)]
    Commit(#[from] SubmitError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    State(#[from] RemoteStateError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

impl RemoteLogError {
    pub(crate) fn unknown_aborts(segment: RemoteLogSegmentId) -> Self {
        let reason = "the list of aborted transactions is unreadable";
        Self::Corrupt(segment, reason.into())
    }

    /// Whether the same rewrite would fail again, until an operator acts.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Corrupt(..) | Self::ExceedsRetention(_) => true,
            Self::Object(error) => error.is_loss(),
            Self::Fetch(error) => !matches!(error, FetchError::Store { .. }),
            _ => false,
        }
    }

    /// The segment that is at fault, if the error names it.
    pub(crate) fn segment(&self) -> Option<RemoteLogSegmentId> {
        match self {
            Self::Corrupt(id, _) => Some(*id),
            _ => None,
        }
    }
}

pub(crate) fn ensure<E>(condition: bool, error: E) -> Result<(), E> {
    if condition { Ok(()) } else { Err(error) }
}
