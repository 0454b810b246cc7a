//! Whether a start may found a metadata quorum. Directories that name a cluster belong to one that has its metadata somewhere;
//! where the metadata directory is new, `log.dirs` or `metadata.log.dir` was changed, or a disk was replaced. A cluster that
//! is founded then would set every partition aside and give out offset 0 again. Directories that `kafka-storage format` has
//! prepared name a cluster too, and have a file that says so.

use std::io;
use std::path::{Path, PathBuf};

use strandline_log::LogDir;
use strandline_metadata::{FIRST_START, FirstStart, METADATA_TOPIC, MetadataRecord};
use strandline_node::config::Settings;
use strandline_quorum::{QuorumError, is_new};
use thiserror::Error;

/// The start is refused: nothing can be founded, and there is nobody to ask.
#[derive(Debug, Error)]
#[error(
    "metadata.log.dir: {} holds no metadata, but {} belongs to cluster {cluster_id}{}",
    metadata_dir.display(),
    log_dir.display(),
    advice(elsewhere.as_deref())
)]
pub struct FoundingError {
    metadata_dir: PathBuf,
    log_dir: PathBuf,
    cluster_id: String,
    /// Where metadata was found.
    elsewhere: Option<PathBuf>,
}

fn advice(elsewhere: Option<&Path>) -> String {
    match elsewhere {
        Some(path) => format!(
            "; its metadata is in {}: log.dirs must name the directory of the metadata first, or metadata.log.dir name it",
            path.display()
        ),
        None => {
            "; bring the directory of its metadata back, or set metadata.log.dir to it. If the cluster has other controllers, name \
             them in controller.quorum.bootstrap.servers"
                .to_owned()
        }
    }
}

/// The part of a start in a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Founding {
    /// There is metadata here, or nothing tells of a cluster.
    Free,
    /// This node was a member of a cluster and has lost its metadata: it asks the others, and founds nothing.
    OnlyJoin,
    /// The directories were formatted for this start.
    Formatted(FirstStart),
}

impl Founding {
    /// Whether this process founds the quorum if it finds none.
    pub fn founds(&self, settings: &Settings) -> bool {
        match self {
            Self::Free => settings.founds_quorum,
            Self::OnlyJoin => false,
            Self::Formatted(first) => first.founds.unwrap_or(settings.founds_quorum),
        }
    }
}

/// The records that `kafka-storage format` has left. They count until a first broker has
/// registered, which may be several starts later.
pub fn first_records(settings: &Settings) -> Vec<MetadataRecord> {
    let parent = settings
        .metadata_dir
        .parent()
        .filter(|_| settings.roles.controller);
    // `founding` reports a file that cannot be read.
    let first = parent.and_then(|parent| first_start(parent).ok()?);
    first.map_or_default(|first| first.records)
}

/// Looks at the directories before anything is written to them.
pub fn founding(settings: &Settings) -> Result<Result<Founding, FoundingError>, QuorumError> {
    if !settings.roles.controller || !is_new(&settings.metadata_dir)? {
        return Ok(Ok(Founding::Free));
    }
    let parent = settings.metadata_dir.parent();
    if let Some(first) = parent.map(first_start).transpose()?.flatten() {
        // A lost metadata disk was formatted for a founder again, beside the disks that survived.
        let mut others = settings
            .log_dirs
            .iter()
            .filter(|dir| Some(dir.as_path()) != parent);
        if first.founds != Some(true) || !others.any(|dir| holds_replicas(dir)) {
            return Ok(Ok(Founding::Formatted(first)));
        }
    } else if !settings.founds_quorum {
        return Ok(Ok(Founding::Free));
    }
    let directories = settings.log_dirs.iter().map(PathBuf::as_path).chain(parent);
    let named = directories
        .clone()
        .find_map(|dir| Some((dir, LogDir::stored_cluster_id(dir)?)));
    let Some((log_dir, cluster_id)) = named else {
        return Ok(Ok(Founding::Free));
    };
    if settings.voters.len() > 1 || !settings.founds_quorum {
        tracing::warn!(
            metadata_dir = %settings.metadata_dir.display(),
            log_dir = %log_dir.display(),
            %cluster_id,
            "the metadata directory is new and the log directory belongs to a cluster: this node joins the quorum of the others and founds none"
        );
        return Ok(Ok(Founding::OnlyJoin));
    }
    let mut elsewhere = None;
    for dir in directories {
        if !is_new(&dir.join(METADATA_TOPIC))? {
            elsewhere = Some(dir.to_path_buf());
        }
    }
    Ok(Err(FoundingError {
        metadata_dir: settings.metadata_dir.clone(),
        log_dir: log_dir.to_path_buf(),
        cluster_id,
        elsewhere,
    }))
}

/// Whether a log directory has a subdirectory named `<topic>-<partition>`.
fn holds_replicas(log_dir: &Path) -> bool {
    let mut entries = std::fs::read_dir(log_dir).into_iter().flatten().flatten();
    entries.any(|entry| {
        let name = entry.file_name();
        let parts = name.to_str().and_then(|name| name.rsplit_once('-'));
        parts.is_some_and(|(_, index)| index.parse::<u32>().is_ok()) && entry.path().is_dir()
    })
}

/// The file that `kafka-storage format` has left in the log directory of the metadata.
fn first_start(directory: &Path) -> Result<Option<FirstStart>, QuorumError> {
    let path = directory.join(FIRST_START);
    let read = match std::fs::read(&path) {
        Ok(bytes) => FirstStart::decode(&bytes).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    };
    read.map_err(|source| QuorumError::Io { path, source })
}

/// Removes what was left for the first start, once the cluster is there: among it are credentials.
pub fn forget_first_start(directory: &Path) {
    let path = directory.join(FIRST_START);
    let removed = match first_start(directory) {
        Ok(Some(_)) => std::fs::remove_file(&path),
        // Nothing is there, or a file of Kafka's.
        Ok(None) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    };
    if let Err(error) = removed {
        tracing::error!(%error, path = %path.display(), "the bootstrap files of the first start could not be removed");
    }
}
