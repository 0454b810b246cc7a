//! The file systems of a log directory: its own, and those to which symbolic links and mounts lead.
//!
//! `syncfs` flushes one file system, and an inode number identifies a file in one. So the journal takes
//! no segment on another file system, and such a segment is always flushed in its own file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::error::LogError;
use crate::log_dir::LOCK;
use crate::partition_directory::is_of_partition;
use crate::write_buffer::before_flush;

/// The file system of a log directory itself.
#[derive(Debug)]
pub(crate) struct FileSystem {
    directory: PathBuf,
    device: Option<u64>,
    /// `syncfs` reports the write-back errors since its descriptor was opened. Of earlier ones, it reports only those
    /// that no other process has collected.
    watching: Option<File>,
}

impl FileSystem {
    /// Flushes through this value fail for every write-back error from now on.
    pub fn watch(directory: &Path) -> Self {
        // On overlayfs, files and directories may have different device numbers.
        let metadata = fs::metadata(directory.join(LOCK)).or_else(|_| fs::metadata(directory));
        Self {
            directory: directory.to_path_buf(),
            device: metadata.ok().map(|metadata| metadata.dev()),
            watching: File::open(directory).ok(),
        }
    }

    /// Whether [`FileSystem::sync`] covers the files of `device`.
    pub fn has(&self, device: u64) -> bool {
        self.device == Some(device)
    }

    /// Makes everything durable that was written to the file system.
    pub fn sync(&self) -> Result<(), LogError> {
        self.sync_all().map_err(LogError::io(&self.directory))
    }

    /// As [`FileSystem::sync`], with the error of the operating system.
    pub fn sync_all(&self) -> io::Result<()> {
        let sync = |handle: &File| strandline_platform::sync_tree(handle, &self.directory);
        // The portable flush opens each file. Any other error is that of a flush.
        let classify = |error| match Errno::from_io_error(&error) {
            Some(Errno::MFILE | Errno::NFILE) => before_flush(error),
            _ => error,
        };
        self.with_handle(sync).map_err(classify)
    }

    /// Makes the names in the log directory durable.
    pub fn sync_names(&self) -> io::Result<()> {
        self.with_handle(File::sync_all)
    }

    fn with_handle(&self, flush: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        match &self.watching {
            Some(handle) => flush(handle),
            None => flush(&File::open(&self.directory).map_err(before_flush)?),
        }
    }
}

/// One path on each file system that has the log directory, a partition directory, or the target of
/// a symbolic link in one. A path that cannot be read is left out; its replica reports the error.
pub(crate) fn file_systems(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = BTreeMap::from([(fs::metadata(directory)?.dev(), directory.to_path_buf())]);
    let mut note = |path: PathBuf| {
        if let Ok(metadata) = fs::metadata(&path)
            && (metadata.is_dir() || metadata.is_file())
        {
            found.entry(metadata.dev()).or_insert(path);
        }
    };
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(is_of_partition) {
            continue;
        }
        note(entry.path());
        let files = fs::read_dir(entry.path()).into_iter().flatten().flatten();
        let links = files.filter(|file| file.file_type().is_ok_and(|kind| kind.is_symlink()));
        links.for_each(|link| note(link.path()));
    }
    Ok(found.into_values().collect())
}
