//! The reasons for which a restore stops.

use std::path::PathBuf;

use strandline_log::LogDirError;
use strandline_metadata::RecordBatchError;
use strandline_metadata::recovery::POINT_KEY;
use strandline_node::config::SettingsError;
use strandline_quorum::QuorumError;
use strandline_tiering::marker::MarkerError;
use strandline_tiering::restore::UndoError;
use strandline_tiering::restore_point::ObjectError;
use strandline_tiering::store::{StoreError, store_setting};
use thiserror::Error;

use crate::backup::restore::salvage::{SalvageError, UnusableObject};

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
        "strandline.remote.store.url: {place} has no restore point and no segment to restore; check the bucket and the prefix"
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
        "the interrupted restore cannot resume: it was undone, or the stores, their owner or strandline.cluster.id have changed. Empty this node's directories to begin anew"
    )]
    CannotResume,
    #[error(
        "{key}: must be set, because the restore point has that store, and no broker starts without it. An empty bucket can replace a store without segments, such as the relay's",
        key = store_setting(Some(.0), "url")
    )]
    MissingStore(String),
    #[error("the prefix has used up all leader epochs")]
    NoLeaderEpochs,
    #[error(
        "{place} has no such restore point{reasons}. `strandline tier restore-points` lists them, and --salvage restores the remote segments alone"
    )]
    NoPoint { place: String, reasons: String },
    #[error(
        "{0}. Choose another restore point with --point, or pass --allow-partial to end each partition before its lost records"
    )]
    LostBundle(ObjectError),
    #[error("nothing was changed, because {reason}. Choose one:\n  {}", choices.join("\n  "))]
    #[non_exhaustive]
    Choices {
        reason: String,
        choices: Vec<String>,
    },
    #[error(
        "the old cluster changed its restore points while this restore took the prefix. Run the command again, or give the prefix back with --undo"
    )]
    ChangedMeanwhile,
    #[error(
        "the restore was undone while it ran. Run --undo again if --undo --dry-run names this restore, and empty this node's directories"
    )]
    UndoneMeanwhile,
    #[error(transparent)]
    Undo(#[from] UndoError),
    #[error("--name: a restore point has the names of its topics; only --salvage needs them")]
    NamesWithPoint,
    #[error(
        "{POINT_KEY} is not set, and the restore point has encrypted secrets. --without-secrets restores everything else"
    )]
    NoKey,
    #[error(
        "{POINT_KEY} is not the key of this restore point, or the restore point was changed. --without-secrets restores everything else"
    )]
    WrongKey,
    #[error("the restore point is of a newer release: {0}")]
    Unsupported(String),
    #[error("{0}. Make the object readable, and run the command again")]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Image(#[from] RecordBatchError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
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
