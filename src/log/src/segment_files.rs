//! The files of a segment while readers hold it. A file loses its name only after the segment has opened it for good, so
//! every view reads all files of its segments, and the bytes that it has seen do not change.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use crate::checkpoint::sync_directory;
use crate::error::LogError;
use crate::index_check;
use crate::segment::{EXTENSIONS, Segment, TIME_INDEX, file_name};

/// Bytes that a copy has in memory.
const COPY_BYTES: u64 = 1 << 20;

impl Segment {
    /// Keeps all files of the segment for readers that hold it, although their names are about to go. A file that is missing
    /// already is no error.
    pub(crate) fn keep_files_open(&self) -> Result<(), LogError> {
        let (offsets, times) = (&self.offset_index.0, &self.time_index.0);
        let aborts = &self.transaction_index;
        let kept = [
            self.keep_open(),
            offsets.keep_open().map_err(LogError::io(&offsets.path)),
            times.keep_open().map_err(LogError::io(&times.path)),
            aborts.keep().map_err(LogError::io(&aborts.path)),
        ];
        let mut errors = kept.into_iter().filter_map(Result::err);
        errors.find(|e| !e.is_not_found()).map_or(Ok(()), Err)
    }

    /// Fails if a file that readers need has lost its name.
    pub(crate) fn check_files(&self) -> Result<(), LogError> {
        let (offsets, times) = (&self.offset_index.0, &self.time_index.0);
        let aborts = &self.transaction_index;
        let files = [
            (&self.log_path, true),
            (&offsets.path, offsets.bytes() > 0),
            (&times.path, times.bytes() > 0),
            (&aborts.path, !aborts.is_empty()),
        ];
        for (path, _) in files.into_iter().filter(|(_, is_needed)| *is_needed) {
            fs::metadata(path).map_err(LogError::io(path))?;
        }
        self.file().map(drop).map_err(LogError::io(&self.log_path))
    }

    /// Removes the segment's files. Readers that hold the segment keep reading the unlinked files.
    pub(crate) fn remove_files(&self) -> Result<(), LogError> {
        self.remove_offset_index()?;
        self.unlink(&EXTENSIONS)
    }

    /// The first step of a removal. No crash may leave an offset index without its log: a start takes that for a lost segment.
    pub(crate) fn remove_offset_index(&self) -> Result<(), LogError> {
        self.keep_files_open()?;
        self.unlink(&["index"])
    }

    /// Writes the first `bytes` bytes of the log into a flushed temporary file, which a start removes.
    pub(crate) fn copy_front(&self, bytes: u64) -> Result<PathBuf, LogError> {
        let path = file_name(self.directory(), self.base_offset, "log.tmp");
        let copy = || {
            let mut file = File::create(&path)?;
            let mut buffer = Vec::new();
            for position in (0..bytes).step_by(COPY_BYTES as usize) {
                buffer.resize(bytes.saturating_sub(position).min(COPY_BYTES) as usize, 0);
                self.read_at(&mut buffer, position)?;
                file.write_all(&buffer)?;
            }
            file.sync_all()
        };
        if let Err(error) = copy() {
            // The disk may be full; the next start removes a file that stays.
            let _ = fs::remove_file(&path);
            return Err(LogError::io(&path)(error));
        }
        Ok(path)
    }

    /// Gives the log's name to the file at `copy`, and returns the segment of that file, with new indexes.
    pub(crate) fn replace_by(
        &self,
        copy: &Path,
        index_interval_bytes: u32,
    ) -> Result<Self, LogError> {
        let directory = self.directory();
        self.unlink(&["index", TIME_INDEX])?;
        strandline_platform::rename(copy, &self.log_path).map_err(LogError::io(&self.log_path))?;
        sync_directory(directory).map_err(LogError::io(directory))?;
        let segment = Self::open(directory, self.base_offset)?;
        // The next flush lets the flush journal forget an earlier file with the same identity.
        segment.new_in_directory.store(true, Ordering::Release);
        index_check::rebuild(&segment, index_interval_bytes)?;
        Ok(segment)
    }

    fn unlink(&self, extensions: &[&str]) -> Result<(), LogError> {
        for extension in extensions {
            let path = file_name(self.directory(), self.base_offset, extension);
            match fs::remove_file(&path) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => {
                    return Err(LogError::io(&path)(e));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
