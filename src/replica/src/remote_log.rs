//! The parts of a remote log that a replica needs. The `remote` layer implements the reads.

use futures::future::BoxFuture;
use strandline_log::{LogView, ProducerState};
use strandline_metadata::RemoteLogImage;
use strandline_tiering::bootstrap::LeaderLog;
use strandline_tiering::cache::FetchError;
use strandline_tiering::lineage::{LocalLog, agreed_end_offset};
use strandline_types::{EpochStart, Offset, RemoteLogSegmentId};
use thiserror::Error;
use tokio::task::JoinError;

use crate::partition::Partition;

/// Leader epochs and producers as of an offset.
pub type RemoteState = (Vec<EpochStart>, ProducerState);

#[derive(Debug, Error)]
pub enum RemoteStateError {
    #[error("tiered storage is disabled on this broker (remote.log.storage.system.enable)")]
    Disabled,
    #[error("no remote segment holds offset {0}")]
    NoSegment(Offset),
    #[error("page {0} has no offset {1}")]
    NotInPage(RemoteLogSegmentId, Offset),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// The uploaded segments that a new replica does not copy from its leader (KIP-1023).
#[doc(hidden)]
pub enum Skipped {
    /// The store has confirmed the records below the offset, and their eviction is committed.
    To(Offset, RemoteState),
    Nothing,
    /// The metadata have changed meanwhile. The replica asks again.
    Undecided,
}

/// Reads the state with which a log begins behind its remote segments.
pub trait RemoteStates: Send + Sync {
    fn state_at<'a>(
        &'a self,
        log: &'a RemoteLogImage,
        offset: Offset,
    ) -> BoxFuture<'a, Result<RemoteState, RemoteStateError>>;

    /// Changes no log, and so is cancel safe.
    #[doc(hidden)]
    fn skip_uploaded<'a>(
        &'a self,
        _partition: &'a Partition,
        _leader: LeaderLog,
    ) -> BoxFuture<'a, Skipped> {
        Box::pin(std::future::ready(Skipped::Nothing))
    }
}

pub fn local_log(view: &LogView) -> LocalLog<'_> {
    LocalLog {
        lineage: view.epochs.entries(),
        log_start_offset: view.log_start_offset,
        local_start_offset: view.local_log_start_offset,
        end_offset: view.log_end_offset,
    }
}

/// The last offset of a log that has a remote copy, −1 where there is none: segments of another
/// history do not count.
pub fn last_copied_offset(log: &RemoteLogImage, view: &LogView) -> Offset {
    agreed_end_offset(log.readable(), &local_log(view)) - 1
}
