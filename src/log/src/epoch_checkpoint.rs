//! The file `leader-epoch-checkpoint` of a partition's directory, and the rule for when it must be written.
//!
//! Crash consistency: recovery reads the epochs of batches above the recovery point from the batches, so an election does
//! not wait for this file. The file is written before anything makes those batches insufficient:
//!
//! | step | written by |
//! |---|---|
//! | the recovery point advances | the caller that writes the recovery point |
//! | segments are removed or compacted | the log's owner |
//! | batches are appended behind a gap in which an epoch began | the log's owner |

use std::path::{Path, PathBuf};
use std::sync::Arc;

use strandline_types::sync::Mutex;

use crate::checkpoint::{FileContents, read_epochs, write_epochs};
use crate::epochs::LeaderEpochs;
use crate::error::LogError;

pub(crate) const EPOCH_FILE: &str = "leader-epoch-checkpoint";

/// Writes the lineage of a partition's directory that no open log uses.
pub fn write_leader_epochs(directory: &Path, epochs: &LeaderEpochs) -> std::io::Result<()> {
    write_epochs(&directory.join(EPOCH_FILE), epochs.entries())
}

/// The lineage in a partition's directory; `None` where the file is missing or corrupt.
pub(crate) fn read_leader_epochs(directory: &Path) -> Result<Option<LeaderEpochs>, LogError> {
    let path = directory.join(EPOCH_FILE);
    Ok(match read_epochs(&path).map_err(LogError::io(&path))? {
        FileContents::Whole(entries) => Some(LeaderEpochs::from_entries(entries)),
        FileContents::Missing | FileContents::Damaged => None,
    })
}

/// Keeps the lineage of an open log on disk. Any thread may write; each write takes the owner's newest lineage, so an older
/// one never replaces a newer one.
#[derive(Debug)]
pub struct EpochCheckpoint {
    /// Has a lock of its own: an election does not wait for a flush.
    current: Mutex<Arc<LeaderEpochs>>,
    stored: Mutex<Stored>,
}

#[derive(Debug)]
struct Stored {
    /// `None` once the log is closed.
    directory: Option<PathBuf>,
    epochs: Option<LeaderEpochs>,
}

impl EpochCheckpoint {
    pub(crate) fn new(
        directory: &Path,
        stored: Option<LeaderEpochs>,
        current: Arc<LeaderEpochs>,
    ) -> Self {
        Self {
            current: Mutex::new(current),
            stored: Mutex::new(Stored {
                directory: Some(directory.to_path_buf()),
                epochs: stored,
            }),
        }
    }

    /// Writes the log's lineage, unless the file has it. Blocks.
    pub fn store(&self) -> Result<(), LogError> {
        self.store_unless(|stored, current| stored == current)
    }

    /// Whether [`Self::store`] would write the file. Waits for a write that is in flight.
    #[doc(hidden)]
    pub fn is_outdated(&self) -> bool {
        let stored = self.stored.lock();
        stored.directory.is_some() && stored.epochs.as_ref() != Some(&**self.current.lock())
    }

    /// Stops all writes: the directory's name may soon belong to another topic.
    pub fn close(&self) {
        self.stored.lock().directory = None;
    }

    /// Like [`Self::store`], but saves the flush where only the log start has moved.
    pub(crate) fn store_new_epochs(&self) -> Result<(), LogError> {
        self.store_unless(|stored, current| {
            let mut stored = stored.clone();
            if let Some(first) = current.entries().first() {
                stored.truncate_from_start(first.start_offset);
            }
            stored == *current
        })
    }

    pub(crate) fn set(&self, epochs: Arc<LeaderEpochs>) {
        *self.current.lock() = epochs;
    }

    /// The log continues in another directory.
    pub(crate) fn move_to(&self, directory: &Path) {
        let mut stored = self.stored.lock();
        stored.directory = Some(directory.to_path_buf());
        stored.epochs = None;
    }

    fn store_unless(
        &self,
        is_enough: impl FnOnce(&LeaderEpochs, &LeaderEpochs) -> bool,
    ) -> Result<(), LogError> {
        let mut stored = self.stored.lock();
        let current = self.current.lock().clone();
        let is_stored = stored.epochs.as_ref();
        if is_stored.is_some_and(|epochs| is_enough(epochs, &current)) {
            return Ok(());
        }
        // After a failed write, the file has either lineage.
        stored.epochs = None;
        if let Some(directory) = &stored.directory {
            write_leader_epochs(directory, &current).map_err(LogError::io(directory))?;
            stored.epochs = Some(LeaderEpochs::clone(&current));
        }
        Ok(())
    }
}
