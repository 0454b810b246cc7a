//! Files that are opened when they are used, because a process may have fewer descriptors than segments.
//!
//! The files that were used last stay open, up to [`limit_open_files`]. A file that is opened again is compared with the one
//! that was open before: its name may belong to another file by then.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use strandline_types::sync::Mutex;

use crate::disk_waits::allow_disk_wait;
use crate::durability::FileId;
use crate::freeing::free;

/// All open files of the process, because the limit is the process's.
static OPEN: Mutex<VecDeque<Weak<Slot>>> = Mutex::new(VecDeque::new());
static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Lets at most so many files of segments be open; those that are used at the moment come on top.
pub fn limit_open_files(most: usize) {
    LIMIT.store(most, Ordering::Release);
}

/// A file of a segment.
#[derive(Debug)]
pub(crate) struct PooledFile {
    pub path: PathBuf,
    pub id: FileId,
    pub device: u64,
    slot: Arc<Slot>,
}

#[derive(Debug)]
struct Slot {
    file: Mutex<Option<Arc<File>>>,
    /// Since it was looked at for closing.
    was_used: AtomicBool,
    stays_open: AtomicBool,
    /// No socket can refer to pages of the file, so it may be shortened once it has no name.
    is_unsent: AtomicBool,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let file = self.file.get_mut().take();
        if *self.stays_open.get_mut()
            && *self.is_unsent.get_mut()
            && let Some(file) = file.and_then(Arc::into_inner)
        {
            free(file);
        }
    }
}

impl PooledFile {
    /// Takes a file that was opened at `path` for reading and writing.
    pub fn new(path: &Path, file: File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let slot = Arc::new(Slot {
            file: Mutex::new(Some(Arc::new(file))),
            was_used: AtomicBool::new(false),
            stays_open: AtomicBool::new(false),
            is_unsent: AtomicBool::new(false),
        });
        note_open(&slot);
        Ok(Self {
            path: path.to_path_buf(),
            id: FileId::of(&metadata),
            device: metadata.dev(),
            slot,
        })
    }

    /// The open file.
    pub fn get(&self) -> io::Result<Arc<File>> {
        self.slot.was_used.store(true, Ordering::Relaxed);
        if let Some(file) = &*self.slot.file.lock() {
            return Ok(file.clone());
        }
        allow_disk_wait()?;
        // The open can hang, so the lock stays free for threads that must not wait for a disk.
        let opened = self.open();
        let mut slot = self.slot.file.lock();
        if let Some(file) = &*slot {
            return Ok(file.clone());
        }
        let file = slot.insert(Arc::new(opened?)).clone();
        drop(slot);
        note_open(&self.slot);
        Ok(file)
    }

    fn open(&self) -> io::Result<File> {
        let file = OpenOptions::new().read(true).write(true).open(&self.path)?;
        let metadata = file.metadata()?;
        if FileId::of(&metadata) != self.id || metadata.dev() != self.device {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(file)
    }

    /// This process has made the file, and has sent nothing of it. A socket may outlive its process, so a file that an earlier
    /// process has made counts as sent.
    pub fn note_unsent(&self) {
        self.slot.is_unsent.store(true, Ordering::Release);
    }

    /// The open file, for `sendfile`.
    pub fn get_to_send(&self) -> io::Result<Arc<File>> {
        self.slot.is_unsent.store(false, Ordering::Release);
        self.get()
    }

    /// Keeps the file open until this value is dropped: its name is about to go, and readers may still use it.
    pub fn keep_open(&self) -> io::Result<()> {
        self.slot.stays_open.store(true, Ordering::Release);
        self.get().map(drop)
    }
}

/// Counts an open file, and closes those that were not used for the longest time where there are too many.
fn note_open(slot: &Arc<Slot>) {
    // A close can wait for its disk, so files and slots are dropped after the lock.
    let (mut files, mut slots) = (Vec::new(), Vec::new());
    let mut open = OPEN.lock();
    push(&mut open, slot);
    let limit = LIMIT.load(Ordering::Acquire);
    // Each is looked at twice at most: the first look may find that it was used.
    for _ in 0..open.len().saturating_mul(2) {
        if open.len() <= limit {
            break;
        }
        let Some(oldest) = open.pop_front() else {
            break;
        };
        let Some(slot) = oldest.upgrade() else {
            continue;
        };
        if !slot.stays_open.load(Ordering::Acquire) {
            if slot.was_used.swap(false, Ordering::Relaxed) {
                open.push_back(oldest);
            } else {
                files.extend(slot.file.lock().take());
            }
        }
        slots.push(slot);
    }
    drop(open);
}

/// The entry of a dropped file keeps its slot allocated, and the limit may be hundreds of millions.
/// So such entries leave before the queue grows.
fn push(open: &mut VecDeque<Weak<Slot>>, slot: &Arc<Slot>) {
    if open.len() == open.capacity() {
        open.retain(|other| other.strong_count() > 0);
        let live = open.len();
        open.shrink_to(2 * live);
        open.reserve(live);
    }
    open.push_back(Arc::downgrade(slot));
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    fn create(path: &Path) -> PooledFile {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(true);
        PooledFile::new(path, file.open(path).unwrap()).unwrap()
    }

    fn close(file: &PooledFile) {
        file.slot.file.lock().take();
    }

    #[test]
    fn a_file_that_was_closed_is_opened_again_and_no_other_takes_its_place() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let file = create(&path);
        file.get().unwrap().write_all_at(b"one", 0).unwrap();
        close(&file);
        let mut read = [0; 3];
        file.get().unwrap().read_exact_at(&mut read, 0).unwrap();
        assert_eq!(&read, b"one");
        close(&file);
        std::fs::rename(&path, directory.path().join("b")).unwrap();
        let other = create(&path);
        assert_eq!(file.get().unwrap_err().kind(), io::ErrorKind::NotFound);
        other.keep_open().unwrap();
        std::fs::remove_file(&path).unwrap();
        other.get().unwrap().write_all_at(b"two", 0).unwrap();
    }

    #[test]
    fn files_that_were_dropped_take_no_memory() {
        let directory = tempfile::tempdir().unwrap();
        let mut open = VecDeque::new();
        let lasting = create(&directory.path().join("lasting"));
        push(&mut open, &lasting.slot);
        for _ in 0..1000 {
            push(&mut open, &create(&directory.path().join("passing")).slot);
        }
        assert!(open.capacity() < 100, "{}", open.capacity());
        assert!(std::ptr::eq(open[0].as_ptr(), Arc::as_ptr(&lasting.slot)));
    }

    /// The other tests of this process run meanwhile, and must not notice.
    #[test]
    fn no_more_files_are_open_than_the_limit() {
        const FILES: usize = 200;
        let directory = tempfile::tempdir().unwrap();
        limit_open_files(10);
        let files: Vec<_> = (0..FILES)
            .map(|number| create(&directory.path().join(number.to_string())))
            .collect();
        for round in 0..3u8 {
            for file in &files {
                file.get().unwrap().write_all_at(&[round], 0).unwrap();
            }
            let open = files.iter().filter(|f| f.slot.file.lock().is_some());
            assert!(open.count() <= 10);
        }
    }
}
