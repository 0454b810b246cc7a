//! Finds a partition that an operator has moved to another log directory, away from its journal.
//!
//! A replay would drop the partition's ranges, and remove the journal. The ranges are not written into
//! the other directory, because its own journal knows nothing of them.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use super::contents::Contents;
use super::name::partition_name;
use super::{LEVEL_5_NAMES, NAMES};
use crate::checkpoint::read_offset_checkpoint;
use crate::durability::FileId;
use crate::log_dir::{LogDirError, RECOVERY_POINTS};
use crate::partition_directory::PARTITION_METADATA;
use crate::recycling::segment_file_bytes;
use crate::segment::file_name;

/// Fails if a segment in one of a broker's `log_dirs` lacks records that the journal of another one has.
/// Changes nothing. A directory that cannot be read passes, and fails when it is opened.
pub fn check_moved_partitions(log_dirs: &[PathBuf]) -> Result<(), LogDirError> {
    if log_dirs.len() < 2 {
        return Ok(());
    }
    for directory in log_dirs {
        // If the disk hangs, this is the last line of the log.
        tracing::info!(directory = %directory.display(), "reading the flush journal of the log directory");
        let read = |names| Contents::read_named(directory, names).ok()?;
        let mut journals = [NAMES, LEVEL_5_NAMES].into_iter().filter_map(read);
        if let Some(moved) = journals.find_map(|journal| moved_from(directory, &journal, log_dirs))
        {
            let source = io::Error::other(format!(
                "its flush journal has the newest records of {}; nothing was changed. Move that \
                 directory back, and start and stop the broker before you move it again",
                moved.display()
            ));
            let path = directory.clone();
            return Err(LogDirError::Io { path, source });
        }
    }
    Ok(())
}

fn moved_from(directory: &Path, journal: &Contents, log_dirs: &[PathBuf]) -> Option<PathBuf> {
    // The checkpoint forgets a partition that the broker itself removes or moves, and may not know a new one yet.
    let points = read_offset_checkpoint(&directory.join(RECOVERY_POINTS)).unwrap_or_default();
    let expected: HashSet<_> = points.keys().map(ToString::to_string).collect();
    journal.names.values().find_map(|name| {
        let (_, partition) = name.partition.split_once('/')?;
        let end = journal.ranges.get(&name.file)?.last()?.end();
        if directory.join(partition).exists() {
            return None;
        }
        let lacks_ranges = |path: &PathBuf| {
            let segment = segment_file_bytes(&file_name(path, name.base_offset, "log"));
            segment.is_ok_and(|bytes| bytes < end)
                && partition_name(path).as_ref() == Some(&name.partition)
                && (expected.contains(partition) || is_older(path, name.file))
        };
        let mut places = log_dirs.iter().map(|log_dir| log_dir.join(partition));
        places.find(lacks_ranges)
    })
}

/// Whether a partition directory was written before `segment` was created. `mv` keeps the times of
/// files, but a directory that the broker has moved or created again is younger.
fn is_older(partition: &Path, segment: FileId) -> bool {
    let written = fs::metadata(partition.join(PARTITION_METADATA)).and_then(|m| m.modified());
    written.is_ok_and(|written| written <= UNIX_EPOCH + Duration::from_nanos(segment.created_ns))
}
