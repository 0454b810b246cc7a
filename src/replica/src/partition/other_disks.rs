//! Partitions of a log directory that are linked or mounted from another disk, while that disk is
//! full.
//!
//! The log directory's free space says nothing about such a disk, and the disk has no reserve. A
//! failed write stops the appends of its own partition, until a check finds free space there.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use strandline_log::DiskSpace;
use strandline_types::TopicPartition;
use strandline_types::sync::Mutex;

#[derive(Debug, Default)]
pub(super) struct OtherDisks {
    /// By the name of the partition's directory: the directory, or its linked file, whose disk is
    /// full.
    full: Mutex<BTreeMap<String, PathBuf>>,
    /// Spares appends the lock.
    is_any_full: AtomicBool,
}

impl OtherDisks {
    pub fn is_full(&self, partition: &TopicPartition) -> bool {
        self.is_any_full.load(Ordering::Acquire)
            && self.full.lock().contains_key(&partition.to_string())
    }

    /// Notes that a write to `path` has found no space. Returns `false` if `path` is on the disk of
    /// `log_dir`.
    pub fn note_full(&self, log_dir: &Path, path: &Path) -> bool {
        let Some((name, place)) = place_on_other_disk(log_dir, path) else {
            return false;
        };
        let directory = log_dir.join(&name);
        let mut full = self.full.lock();
        let is_new = full.insert(name, place.clone()).is_none();
        self.is_any_full.store(true, Ordering::Release);
        drop(full);
        if is_new {
            let available = DiskSpace::of(&place).map(|space| space.available_bytes());
            tracing::error!(directory = %directory.display(), file = %path.display(), available = available.ok(), "a write found no space on the disk of a linked or mounted partition; only this replica stops until that disk has free space");
        }
        true
    }

    /// Measures the full disks again. Returns whether a partition may append again. Blocks.
    pub fn check(&self) -> bool {
        let mut free = self.full.lock().clone();
        free.retain(|name, place| match DiskSpace::of(place) {
            Ok(space) if !space.has_room_again() => false,
            Ok(space) => {
                tracing::info!(partition = name, path = %place.display(), available = space.available_bytes(), "the disk of a linked or mounted partition has free space");
                true
            }
            // The replica is gone, or its next write reports the fault.
            Err(_) => true,
        });
        let mut full = self.full.lock();
        full.retain(|name, _| !free.contains_key(name));
        self.is_any_full.store(!full.is_empty(), Ordering::Release);
        !free.is_empty()
    }
}

/// The name of the partition directory of `path`, and the directory or linked file that leads to
/// another file system.
fn place_on_other_disk(log_dir: &Path, path: &Path) -> Option<(String, PathBuf)> {
    let name = path.strip_prefix(log_dir).ok()?.iter().next()?.to_str()?;
    let directory = log_dir.join(name);
    if !directory.is_dir() {
        return None;
    }
    // On overlayfs, files and directories have different device numbers, so like is compared with
    // like.
    let device = |path: &Path| Some(fs::metadata(path).ok()?.dev());
    let (place, home) = if path != directory && path.is_symlink() {
        let files = fs::read_dir(log_dir).ok()?.flatten();
        let mut files = files.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        (path.to_path_buf(), files.next()?.path())
    } else {
        (directory, log_dir.to_path_buf())
    };
    (device(&place)? != device(&home)?).then(|| (name.to_owned(), place))
}
