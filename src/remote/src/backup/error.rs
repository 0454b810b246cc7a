//! The failures of restore points, clones and scrubs.

use strandline_log::{LogError, ReadError};
use strandline_metadata::RecordBatchError;
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::recovery::POINT_INTERVAL;
use strandline_node::config::SettingsError;
use strandline_quorum::SubmitError;
use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::RebuildError;
use strandline_tiering::marker::MarkerError;
use strandline_tiering::restore_point::ObjectError;
use strandline_tiering::upload::UploadError;
use strandline_types::BrokerId;
use thiserror::Error;
use tokio::task::JoinError;

use crate::OwnershipError;

#[derive(Debug, Error)]
pub enum RecoveryError {
    #[error("restore points are disabled; set {POINT_INTERVAL}")]
    Disabled,
    #[error("restore points need {STRANDLINE_VERSION} {LEVEL_3}; see `strandline upgrade status`")]
    LevelTooLow,
    #[error("the cluster was restored with --read-only, and never writes to the bucket")]
    ReadOnly,
    /// The request cannot succeed as it is.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    #[error("timed out waiting for {0}")]
    TimedOut(&'static str),
    #[error("the restore point is not in progress any more")]
    Abandoned,
    #[error("broker {0}: {1}")]
    Broker(BrokerId, String),
    #[error(transparent)]
    Tails(std::sync::Arc<Self>),
    #[error(transparent)]
    Commit(#[from] SubmitError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error(transparent)]
    Listing(#[from] MarkerError),
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error(transparent)]
    Rewrite(#[from] crate::RemoteLogError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    #[error(transparent)]
    Image(#[from] RecordBatchError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
}

impl RecoveryError {
    pub(crate) fn no_topic(name: &str) -> Self {
        Self::NotFound(format!("topic {name} does not exist"))
    }
}
