//! A file in a log directory that holds segments on their way to the bucket.
//!
//! One task serves the partitions of all directories, so its file I/O runs on a blocking thread, and
//! the task stops waiting when the directory hangs.
//!
//! The kernel's writeback and the journal's `syncfs` write a file's dirty pages in one burst, and a
//! producer's flush waits behind it. So a large file is flushed in steps, and gives its space back in steps.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use strandline_log::freeing::free_scratch;
use strandline_replica::partition::PartitionManager;
use strandline_types::sync::Mutex;
use tokio::runtime::Handle;

/// A caller that waits for file I/O looks at the state of the directory this often.
const HANG_POLL: Duration = Duration::from_millis(100);
const FLUSH_STEP_BYTES: u64 = 1 << 20;

/// The paths of all [`OpenFile`]s. A call that returns after a hang must not meet the next file of
/// the same name.
static OPEN_PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Each use has as many files at a time as it has names.
#[derive(Clone, Copy, Debug)]
pub enum ScratchUse {
    Scrub,
    Compaction,
    Merge,
    MergeInputs,
    #[doc(hidden)]
    Conversion,
}

impl ScratchUse {
    pub(crate) fn file_names(self) -> &'static [&'static str] {
        match self {
            Self::Scrub => &[".scrub-segment"],
            Self::Compaction => &[".compacted-segment"],
            Self::Merge => &[".merged-segment"],
            Self::MergeInputs => &[".merge-inputs"],
            Self::Conversion => &[
                ".converted-segment-1",
                ".converted-segment-2",
                ".converted-segment-3",
                ".converted-segment-4",
            ],
        }
    }

    /// Removes the files that a crash has left.
    pub fn clean_up(self, partitions: &PartitionManager) {
        for directory in &partitions.log_dirs.dirs {
            for name in self.file_names() {
                // As a rule there is none.
                let _ = std::fs::remove_file(directory.path.join(name));
            }
        }
    }
}

/// Removes the file when the last call on it has returned.
struct OpenFile {
    path: PathBuf,
    file: File,
    unflushed_bytes: AtomicU64,
}

impl OpenFile {
    fn create(directory: &Path, purpose: ScratchUse) -> io::Result<Self> {
        let mut paths = purpose.file_names().iter().map(|name| directory.join(name));
        let Some(path) = paths.find(|path| OPEN_PATHS.lock().insert(path.clone())) else {
            let reason = format!("a scratch file in {} is still in use", directory.display());
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, reason));
        };
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        match options.open(&path) {
            Ok(file) => Ok(Self {
                path,
                file,
                unflushed_bytes: AtomicU64::default(),
            }),
            Err(error) => {
                OPEN_PATHS.lock().remove(&path);
                Err(error)
            }
        }
    }

    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let written = (&self.file).write(bytes)?;
        self.flush_step(written)?;
        Ok(written)
    }

    fn flush_step(&self, written: usize) -> io::Result<()> {
        let written = written as u64;
        let before = self.unflushed_bytes.fetch_add(written, Ordering::Relaxed);
        if before + written >= FLUSH_STEP_BYTES {
            self.unflushed_bytes.store(0, Ordering::Relaxed);
            self.file.sync_data()?;
        }
        Ok(())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        // The next use replaces a file that stays.
        let _ = std::fs::remove_file(&self.path);
        OPEN_PATHS.lock().remove(&self.path);
        if let Ok(file) = self.file.try_clone() {
            free_scratch(file);
        }
    }
}

/// The log directory of a scratch file.
struct Directory {
    partitions: Arc<PartitionManager>,
    index: usize,
    threads: Handle,
}

impl Directory {
    fn is_hung(&self) -> bool {
        self.partitions.log_dirs.is_hung(self.index)
    }

    /// Blocks until `work` returns or the directory hangs. `work` runs in either case.
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = sync_channel(1);
        self.threads
            .spawn_blocking(move || drop(sender.send(work())));
        while !self.is_hung() {
            match result.recv_timeout(HANG_POLL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(io::Error::other("the broker stops"));
                }
            }
        }
        Err(hang_error())
    }
}

fn hang_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        "the log directory of the scratch file hangs",
    )
}

/// The file is removed when the value is dropped.
pub struct Scratch {
    pub path: PathBuf,
    /// `None` only during the drop.
    open: Option<Arc<OpenFile>>,
    directory: Directory,
}

impl Scratch {
    /// Takes the directory with the most free space that accepts a file and does not hang.
    pub fn create(partitions: &Arc<PartitionManager>, purpose: ScratchUse) -> io::Result<Self> {
        let mut directories: Vec<_> = partitions.log_dirs.dirs.iter().enumerate().collect();
        directories.retain(|(index, _)| !partitions.log_dirs.is_hung(*index));
        directories.sort_by_cached_key(|(_, directory)| Reverse(directory.space.available_bytes()));
        let mut last_error = hang_error();
        for (index, dir) in directories {
            let directory = Directory {
                partitions: partitions.clone(),
                index,
                threads: Handle::current(),
            };
            let path = dir.path.clone();
            match directory.run(move || OpenFile::create(&path, purpose)) {
                Ok(open) => {
                    return Ok(Self {
                        path: open.path.clone(),
                        open: Some(Arc::new(open)),
                        directory,
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    pub(crate) fn log_dir(&self) -> usize {
        self.directory.index
    }

    /// Runs file I/O. Blocks until the I/O returns or the directory hangs.
    pub(crate) fn with_file<T: Send + 'static>(
        &self,
        work: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.with_open(move |open| work(&open.file))
    }

    fn with_open<T: Send + 'static>(
        &self,
        work: impl FnOnce(&OpenFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let open = self.open.clone().filter(|_| !self.directory.is_hung());
        let open = open.ok_or_else(hang_error)?;
        self.directory.run(move || work(&open))
    }

    /// Writes into space that is reserved already. Blocks as [`Self::with_file`] does.
    pub(crate) fn write_at(&self, bytes: Bytes, position: u64) -> io::Result<()> {
        self.with_open(move |open| {
            open.file.write_all_at(&bytes, position)?;
            open.flush_step(bytes.len())
        })
    }

    /// Writes into space that is reserved already.
    pub(crate) fn reserved_writer(&self) -> ReservedWriter<'_> {
        ReservedWriter(self)
    }

    /// Fails instead of using the directory's reserve.
    pub fn reserve(&self, bytes: u64) -> io::Result<()> {
        let directory = self.directory.partitions.log_dirs.dirs.get(self.log_dir());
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
        self.reserved_writer().write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let open = self.open.take();
        // On a hung disk, the file is removed when the disk returns.
        let _ = self.directory.run(move || {
            drop(open);
            Ok(())
        });
    }
}

pub(crate) struct ReservedWriter<'a>(&'a Scratch);

impl Write for ReservedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let step = bytes.chunks(FLUSH_STEP_BYTES as usize).next();
        let bytes = step.unwrap_or_default().to_vec();
        self.0.with_open(move |open| open.write(&bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for ReservedWriter<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.with_file(move |mut file| file.seek(position))
    }
}
