//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::io;
use std::path::{Path, PathBuf};

use strandline_types::{TimestampMs, TopicId, TopicPartition};

use crate::LogDir;

/// Removes a file at once: a path does not tell whether a response still refers to its file.
#[deprecated(note = "the same as `std::fs::remove_file`")]
pub fn remove_gently(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)
}

impl LogDir {
    /// As [`LogDir::create_replica`], without an assignment epoch.
    pub fn create_partition(&self, tp: &TopicPartition, id: TopicId) -> io::Result<PathBuf> {
        self.create_replica(tp, id, None)
    }

    /// Removes directories that were set aside at or before `until_ms`; returns their paths.
    pub fn remove_strays(&self, until_ms: TimestampMs) -> io::Result<Vec<PathBuf>> {
        self.remove_strays_except(until_ms, |_| false)
    }
}
