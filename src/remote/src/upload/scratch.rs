//! A file in a log directory that holds segments on their way to the bucket.

use std::cmp::Reverse;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use strandline_replica::partition::PartitionManager;

/// Each use has one file at a time.
#[derive(Clone, Copy, Debug)]
pub enum ScratchUse {
    Scrub,
    Compaction,
    Merge,
    MergeInputs,
}

impl ScratchUse {
    fn file_name(self) -> &'static str {
        match self {
            Self::Scrub => ".scrub-segment",
            Self::Compaction => ".compacted-segment",
            Self::Merge => ".merged-segment",
            Self::MergeInputs => ".merge-inputs",
        }
    }

    /// Removes the file that a crash has left.
    pub fn clean_up(self, partitions: &PartitionManager) {
        for directory in &partitions.log_dirs.dirs {
            // As a rule there is none.
            let _ = std::fs::remove_file(directory.path.join(self.file_name()));
        }
    }
}

/// The file is removed when the value is dropped.
pub struct Scratch {
    pub path: PathBuf,
    pub file: File,
    partitions: Arc<PartitionManager>,
    directory: usize,
}

impl Scratch {
    /// Takes the directory with the most free space that accepts a file.
    pub fn create(partitions: &Arc<PartitionManager>, purpose: ScratchUse) -> io::Result<Self> {
        let mut directories: Vec<_> = partitions.log_dirs.dirs.iter().enumerate().collect();
        directories.sort_by_cached_key(|(_, directory)| Reverse(directory.space.available_bytes()));
        let mut last_error = io::ErrorKind::NotFound.into();
        for (directory, dir) in directories {
            let path = dir.path.join(purpose.file_name());
            match File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(true)
                .open(&path)
            {
                Ok(file) => {
                    return Ok(Self {
                        path,
                        file,
                        partitions: partitions.clone(),
                        directory,
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Fails instead of using the directory's reserve.
    pub fn reserve(&self, bytes: u64) -> io::Result<()> {
        let directory = self.partitions.log_dirs.dirs.get(self.directory);
        if directory.is_some_and(|directory| directory.space.take(bytes)) {
            return Ok(());
        }
        let reason = format!(
            "no space for {}; free some, or lower strandline.log.dir.reserved.bytes",
            self.path.display()
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, reason))
    }
}

impl Write for Scratch {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reserve(bytes.len() as u64)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next use replaces a file that stays.
        let _ = std::fs::remove_file(&self.path);
    }
}
