//! The empty file that declares a segment's file as recycled, and the trim of such files at a start.
//!
//! The last page of an ordinary segment has records, which a client chooses. So a mark counts only
//! with the random salt in the marker's name.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use strandline_types::Offset;
use uuid::Uuid;

use super::end_mark::find_tail;
use super::spares::SPARE;
use crate::error::LogError;
use crate::page_cache::redirty;
use crate::partition_directory::is_own;
use crate::segment::file_name;

const EXTENSION: &str = "recycled";

#[derive(Debug)]
pub(super) struct Marker {
    pub path: PathBuf,
    pub salt: Uuid,
    log_path: PathBuf,
}

impl Marker {
    pub fn new(directory: &Path, base_offset: Offset, salt: Uuid) -> Self {
        let extension = format!("{}.{EXTENSION}", salt.simple());
        Self {
            path: file_name(directory, base_offset, &extension),
            salt,
            log_path: file_name(directory, base_offset, "log"),
        }
    }

    fn parse(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?.strip_suffix(EXTENSION)?;
        let (base_offset, salt) = name.strip_suffix('.')?.split_once('.')?;
        let marker = Self::new(
            path.parent()?,
            base_offset.parse().ok()?,
            salt.parse().ok()?,
        );
        (marker.path == path).then_some(marker)
    }

    fn all_in(directory: &Path) -> io::Result<Vec<Self>> {
        let mut markers = Vec::new();
        for entry in fs::read_dir(directory)? {
            markers.extend(Self::parse(&entry?.path()));
        }
        Ok(markers)
    }

    /// A marker that stays does no harm, because no file has its salt any more.
    pub fn remove(&self) {
        let _ = fs::remove_file(&self.path);
    }

    fn trim(&self) -> io::Result<()> {
        let file = match File::options().read(true).write(true).open(&self.log_path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let Some(tail) = find_tail(&file, self.salt)? else {
            return Ok(());
        };
        let modified = file.metadata()?.modified()?;
        // After a failed flush, the page cache may show new bytes where the disk has old ones.
        redirty(&file, tail.clone())?;
        file.sync_data()?;
        file.set_len(tail.end)?;
        // Retention reads this time. Only the file's owner may set it, and a later one loses nothing.
        let _ = file.set_modified(modified);
        file.sync_data()
    }
}

pub(crate) fn is_recycling_marker(path: &Path) -> bool {
    Marker::parse(path).is_some()
}

/// Trims the recycled files in a partition's directory, and removes its spares. The caller has the
/// lock of the log directory, and the partition's log is not open.
pub(crate) fn remove_old_bytes(directory: &Path) -> Result<(), LogError> {
    for entry in fs::read_dir(directory).map_err(LogError::io(directory))? {
        let entry = entry.map_err(LogError::io(directory))?;
        let path = entry.path();
        if let Some(marker) = Marker::parse(&path) {
            marker.trim().map_err(LogError::io(&marker.log_path))?;
            marker.remove();
        } else if path.to_string_lossy().ends_with(SPARE) && is_own(&entry) {
            fs::remove_file(&path).map_err(LogError::io(&path))?;
        }
    }
    Ok(())
}

/// The length of a segment's file, without the old bytes of a recycled one. Changes nothing.
#[doc(hidden)]
pub fn segment_file_bytes(path: &Path) -> io::Result<u64> {
    let path = fs::canonicalize(path)?;
    // A file may be readable in a directory that cannot be listed.
    let markers = path.parent().and_then(|parent| Marker::all_in(parent).ok());
    for marker in markers.into_iter().flatten() {
        if marker.log_path == path
            && let Some(tail) = find_tail(&File::open(&path)?, marker.salt)?
        {
            return Ok(tail.end);
        }
    }
    Ok(fs::metadata(path)?.len())
}
