//! Makes appended bytes durable: a group commit over the segments of one log directory.
//!
//! Measured on ext4: for up to about ten files `fdatasync` of all at once is as fast as anything; for hundreds of small
//! appends one `syncfs` is ten times faster (it reports write-back errors since Linux 5.8).

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::checkpoint::sync_directory;
use crate::error::LogError;
use crate::segment::Segment;

const SYNC_WHOLE_FILE_SYSTEM_ABOVE: usize = 12;

/// The file system of a log directory.
#[derive(Debug)]
pub(crate) struct FileSystem {
    directory: PathBuf,
    /// `syncfs` reports the write-back errors since its descriptor was opened. Of earlier ones, it reports only those
    /// that no other process has collected.
    watching: Option<File>,
}

impl FileSystem {
    /// Flushes through this value fail for every write-back error from now on.
    pub fn watch(directory: &Path) -> Self {
        Self {
            directory: directory.to_path_buf(),
            watching: File::open(directory).ok(),
        }
    }

    /// Makes everything durable that was written to the file system.
    pub fn sync(&self) -> Result<(), LogError> {
        let sync = |handle: &File| strandline_platform::sync_tree(handle, &self.directory);
        let synced = match &self.watching {
            Some(handle) => sync(handle),
            None => File::open(&self.directory).and_then(|handle| sync(&handle)),
        };
        synced.map_err(LogError::io(&self.directory))
    }

    /// See [`flush_segments`].
    pub fn flush_segments(&self, segments: &[Arc<Segment>]) -> Result<(), LogError> {
        if segments.len() <= SYNC_WHOLE_FILE_SYSTEM_ABOVE {
            return flush_each(&self.directory, segments);
        }
        self.sync()?;
        for segment in segments {
            segment.new_in_directory.store(false, Ordering::Release);
        }
        Ok(())
    }
}

/// Flushes every segment in `segments` (all of one log directory), and the directory entries of new ones.
///
/// An error is final for the directory: after a failed flush the kernel may drop the dirty pages, so a second flush
/// that succeeds proves nothing.
pub fn flush_segments(directory: &Path, segments: &[Arc<Segment>]) -> Result<(), LogError> {
    let file_system = FileSystem {
        directory: directory.to_path_buf(),
        watching: None,
    };
    file_system.flush_segments(segments)
}

impl Segment {
    /// Flushes the segment's records.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let file = self.file()?;
        self.durability.flush_with(|| file.sync_data())
    }
}

fn flush_each(directory: &Path, segments: &[Arc<Segment>]) -> Result<(), LogError> {
    let Some((first, others)) = segments.split_first() else {
        return Ok(());
    };
    // At once: the file system commits them together, and the disk has more to do at a time.
    std::thread::scope(|scope| {
        let others: Vec<_> = others
            .iter()
            .map(|segment| scope.spawn(|| flush_one(segment)))
            .collect();
        let flushed = flush_one(first);
        others.into_iter().fold(flushed, |flushed, other| {
            let other = other
                .join()
                .unwrap_or_else(|_| Err(LogError::io(directory)(io::Error::other("panicked"))));
            flushed.and(other)
        })
    })
}

/// Flushes a segment, and its name if it is new.
fn flush_one(segment: &Segment) -> Result<(), LogError> {
    segment.sync().map_err(LogError::io(&segment.log_path))?;
    if segment.new_in_directory.swap(false, Ordering::AcqRel) {
        let parent = segment.directory();
        match sync_directory(parent) {
            // A partition that is removed or moved leaves its name, which need not be durable any more.
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && segment.leaves_its_name.load(Ordering::Acquire) => {}
            synced => synced.map_err(LogError::io(parent))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_segment_is_flushed_though_its_directory_has_lost_its_name() {
        let parent = tempfile::tempdir().unwrap();
        let (here, gone) = (parent.path().join("t-0"), parent.path().join("gone"));
        std::fs::create_dir(&here).unwrap();
        let segment = Arc::new(Segment::open(&here, 0).unwrap());
        let stays = Arc::new(Segment::open(&here, 10).unwrap());
        segment.keep_open().unwrap();
        stays.file().unwrap();
        std::fs::rename(&here, gone).unwrap();
        flush_segments(parent.path(), &[segment]).unwrap();
        // Nobody said that this one would leave.
        assert!(flush_segments(parent.path(), &[stays]).is_err());
    }
}
