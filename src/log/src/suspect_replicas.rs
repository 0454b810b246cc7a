//! The traces of a corrupt flush journal in its log directory: the checkpoint of the replicas that may
//! lack acknowledged records, and the journal's files, which stay until an operator removes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use strandline_types::TopicPartition;
use uuid::Uuid;

use crate::checkpoint::{
    OffsetCheckpoint, read_offset_checkpoint, sync_directory, write_offset_checkpoint,
};
use crate::log_dir::LogDir;

pub(crate) const SUSPECT_REPLICAS: &str = "suspect-replica-checkpoint";
const JOURNAL_PREFIX: &str = "corrupt-";

/// Adds `partitions` to the checkpoint, durably.
pub(crate) fn add_suspects(
    directory: &Path,
    partitions: &BTreeSet<TopicPartition>,
) -> io::Result<()> {
    let path = directory.join(SUSPECT_REPLICAS);
    let mut suspects = read_offset_checkpoint(&path)?;
    suspects.extend(partitions.iter().map(|partition| (partition.clone(), 0)));
    write_offset_checkpoint(&path, &suspects)
}

/// Gives the files of a journal names under which no start replays them, in the order of `names`.
pub(crate) fn keep_journal(
    directory: &Path,
    names: impl IntoIterator<Item = &'static str>,
) -> io::Result<()> {
    let id = Uuid::new_v4().simple();
    for name in names {
        let kept = directory.join(format!("{JOURNAL_PREFIX}{name}.{id}"));
        strandline_platform::rename(&directory.join(name), &kept)?;
        sync_directory(directory)?;
    }
    Ok(())
}

/// The files that [`keep_journal`] has left in `directory`.
pub(crate) fn kept_journals(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut kept = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let has_prefix = entry
            .file_name()
            .to_string_lossy()
            .starts_with(JOURNAL_PREFIX);
        if has_prefix && entry.file_type()?.is_file() {
            kept.push(entry.path());
        }
    }
    kept.sort();
    Ok(kept)
}

impl LogDir {
    /// The replicas that may lack acknowledged records. The offsets have no meaning.
    #[doc(hidden)]
    pub fn read_suspect_replicas(&self) -> io::Result<OffsetCheckpoint> {
        read_offset_checkpoint(&self.path.join(SUSPECT_REPLICAS))
    }

    /// Removes the checkpoint if it would be empty. A crash may undo that, which loses nothing.
    #[doc(hidden)]
    pub fn write_suspect_replicas(&self, suspects: &OffsetCheckpoint) -> io::Result<()> {
        let path = self.path.join(SUSPECT_REPLICAS);
        if !suspects.is_empty() {
            return write_offset_checkpoint(&path, suspects);
        }
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}
