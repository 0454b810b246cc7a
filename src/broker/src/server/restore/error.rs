//! The reasons for which a restore stops.

use std::path::PathBuf;

use strandline_log::LogDirError;
use strandline_quorum::QuorumError;
use strandline_tiering::marker::MarkerError;
use strandline_tiering::store::StoreError;
use thiserror::Error;

use crate::remote::salvage::{SalvageError, UnusableObject};

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RestoreError {
    #[error(
        "a restore needs remote.log.storage.system.enable=true and strandline.remote.store.url; --override gives them to a controller"
    )]
    NoStore,
    #[error(
        "process.roles: run the restore on one controller; all other nodes start with empty directories"
    )]
    NotController,
    #[error(
        "a replication factor of {replication_factor} is not possible with {brokers} brokers (--replication-factor, --brokers)"
    )]
    ReplicationFactor {
        replication_factor: u16,
        brokers: u16,
    },
    #[error("{} exists, and a restore needs empty directories. Start the node if it is restored already; otherwise move its directories aside", .0.display())]
    NotEmpty(PathBuf),
    #[error(
        "strandline.remote.store.url: {place} has no segment to restore; check the bucket and the prefix"
    )]
    NoSegments { place: String },
    #[error("no segment can be restored: {count} objects are unusable, such as {}: {}", first.object, first.reason)]
    OnlyUnusable { count: usize, first: UnusableObject },
    #[error("nothing was changed, because:\n  - {}\n--force restores in spite of this", .0.join("\n  - "))]
    Objections(Vec<String>),
    #[error(
        "another restore of this prefix, on node {node_id}, began at the same time or later. If it has stopped too, run one of them again with --force"
    )]
    Rival { node_id: i32 },
    #[error(
        "the interrupted restore cannot resume: the stores, their owner or strandline.cluster.id have changed. Empty this node's directories to begin anew"
    )]
    CannotResume,
    #[error("the prefix has used up all leader epochs")]
    NoLeaderEpochs,
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("strandline.remote.store.url: {0}")]
    Marker(#[from] MarkerError),
    #[error(transparent)]
    LogDir(#[from] LogDirError),
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}
