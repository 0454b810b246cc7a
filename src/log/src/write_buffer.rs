//! The end of an active segment in memory. The flush journal makes small appends durable, so their
//! segment can be written later, with one system call for many batches (ADR 46).
//!
//! A segment is its file up to the buffer, and then the buffer. Readers see no difference.
//! [`WriteBuffers`] holds each segment that has unwritten bytes, so closing a log drops none of them.
//!
//! | a crash | leaves | the next start |
//! |---|---|---|
//! | before the journal has the bytes | a shorter log; nothing was acknowledged | opens it |
//! | before the segment is flushed | the bytes in the journal | replays them |
//!
//! A write that lacks space or a file descriptor keeps its bytes, and the journal keeps their ranges.

use std::collections::HashMap;
use std::io::{self, ErrorKind, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, ThreadId};

use rustix::io::Errno;
use strandline_types::sync::Mutex;

use crate::error::{LogError, is_full};
use crate::segment::Segment;

/// Copying a larger append costs more than its system call and the change of threads for it.
const LARGEST_APPEND_BYTES: usize = 32 << 10;
/// The largest buffer of one segment.
const SEGMENT_BYTES: usize = 128 << 10;
/// All buffers of a directory have at most this, and at most a share of a cgroup's memory limit.
const DIRECTORY_BYTES: u64 = 32 << 20;
const SHARE_OF_MEMORY: u64 = 64;
/// The kernel's limit for one vectored write.
const MAX_PIECES: usize = 1024;

/// The sum of [`Reserved::bytes`] over all directories of the process.
static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory of all write buffers of the process.
#[doc(hidden)]
pub fn write_buffer_bytes() -> usize {
    ALL_BYTES.load(Ordering::Relaxed)
}

/// The write buffers of one log directory.
#[derive(Debug)]
pub(crate) struct WriteBuffers {
    limit_bytes: usize,
    reserved: Mutex<Reserved>,
}

#[derive(Debug, Default)]
struct Reserved {
    bytes: usize,
    /// Each segment with the capacity of its buffer, by the segment's address.
    segments: HashMap<usize, (Arc<Segment>, usize)>,
}

impl Reserved {
    fn set_bytes(&mut self, bytes: usize) {
        // The difference wraps if it is negative, and so does the sum.
        ALL_BYTES.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

impl WriteBuffers {
    pub fn new(most_bytes: u64) -> Arc<Self> {
        let memory = strandline_platform::memory_limit().unwrap_or(u64::MAX);
        let share = DIRECTORY_BYTES.min(memory / SHARE_OF_MEMORY);
        Arc::new(Self {
            limit_bytes: most_bytes.min(share) as usize,
            reserved: Mutex::default(),
        })
    }

    /// Writes every buffer into its file. An error does not keep the others from being written.
    pub fn write_all(&self) -> Result<(), LogError> {
        let reserved = self.reserved.lock();
        let segments: Vec<_> = reserved.segments.values().map(|s| s.0.clone()).collect();
        drop(reserved);
        let mut result = Ok(());
        for segment in segments {
            match segment.write_buffer_for_flush() {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                written => result = result.and(written.map_err(LogError::io(&segment.log_path))),
            }
        }
        result
    }

    /// Whether the buffer of `segment` may have `capacity` bytes.
    fn reserve(&self, segment: &Arc<Segment>, capacity: usize, is_promised: bool) -> bool {
        let key = Arc::as_ptr(segment).addr();
        let mut reserved = self.reserved.lock();
        let before = reserved.segments.get(&key).map_or(0, |s| s.1);
        let bytes = reserved.bytes - before + capacity;
        if bytes > self.limit_bytes && !is_promised {
            return false;
        }
        reserved.set_bytes(bytes);
        reserved.segments.insert(key, (segment.clone(), capacity));
        true
    }

    fn has_space_for(&self, bytes: usize) -> bool {
        self.reserved.lock().bytes.saturating_add(bytes) <= self.limit_bytes
    }

    fn release(&self, segment: &Segment) {
        let key = std::ptr::from_ref(segment).addr();
        let mut reserved = self.reserved.lock();
        let released = reserved.segments.remove(&key).map_or(0, |s| s.1);
        let bytes = reserved.bytes - released;
        reserved.set_bytes(bytes);
    }
}

/// The write buffer of one segment.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    directory: OnceLock<Weak<WriteBuffers>>,
    /// Never locked during I/O, because network threads read it.
    unwritten: Mutex<Unwritten>,
    /// Locked during a write.
    writing: Mutex<()>,
}

#[derive(Clone, Debug, Default)]
struct Unwritten {
    /// The position in the file of the first of `bytes`.
    start: u64,
    bytes: Vec<u8>,
    /// The thread whose next append [`Segment::promise_buffer`] has accepted.
    promised_to: Option<ThreadId>,
}

impl WriteBuffer {
    /// Lets the segment buffer its appends from now on.
    pub fn enable(&self, directory: &Arc<WriteBuffers>) {
        self.directory.get_or_init(|| Arc::downgrade(directory));
    }

    pub fn is_enabled(&self) -> bool {
        self.directory.get().is_some()
    }

    /// Whether the file has all bytes of the segment below `end`.
    pub fn is_written(&self, end: u64) -> bool {
        let unwritten = self.unwritten.lock();
        unwritten.bytes.is_empty() || end <= unwritten.start
    }

    /// Fills the part of a read at `position` that is in memory. Returns the part that the file has.
    pub fn read<'a>(&self, to: &'a mut [u8], position: u64) -> io::Result<&'a mut [u8]> {
        let unwritten = self.unwritten.lock();
        let in_file = unwritten.start.saturating_sub(position);
        if unwritten.bytes.is_empty() || in_file >= to.len() as u64 {
            return Ok(to);
        }
        let (front, back) = to.split_at_mut(in_file as usize);
        let from = position.saturating_sub(unwritten.start) as usize;
        let bytes = unwritten.bytes.get(from..from.saturating_add(back.len()));
        back.copy_from_slice(bytes.ok_or(ErrorKind::UnexpectedEof)?);
        Ok(front)
    }

    fn directory(&self) -> Option<Arc<WriteBuffers>> {
        self.directory.get()?.upgrade()
    }
}

fn fits(buffered: usize, length: usize) -> bool {
    length <= LARGEST_APPEND_BYTES && buffered + length <= SEGMENT_BYTES
}

impl Segment {
    /// Whether [`Segment::buffer_append`] will take so many bytes next. The promise holds even if
    /// other segments have reached the directory's limit meanwhile, because this thread must not write.
    pub(crate) fn promise_buffer(&self, length: usize) -> bool {
        // The margin is for the other segments that reserve memory before this one does.
        let has_space = |directory: Arc<WriteBuffers>| directory.has_space_for(2 * SEGMENT_BYTES);
        let mut unwritten = self.buffer.unwritten.lock();
        let (buffered, capacity) = (unwritten.bytes.len(), unwritten.bytes.capacity());
        let has_room = fits(buffered, length)
            && !self.leaves_its_name.load(Ordering::Acquire)
            && (buffered + length <= capacity || self.buffer.directory().is_some_and(has_space));
        unwritten.promised_to = has_room.then(|| thread::current().id());
        has_room
    }

    /// Appends `pieces` to the buffer, if they are small and there is room. `position` is the segment's end.
    pub(crate) fn buffer_append(self: &Arc<Self>, pieces: &[IoSlice<'_>], position: u64) -> bool {
        // The journal no longer names such a segment, so a copy of the directory could not replay it.
        if self.leaves_its_name.load(Ordering::Acquire) {
            return false;
        }
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        let mut unwritten = self.buffer.unwritten.lock();
        let promised_to = unwritten.promised_to.take();
        let buffered = unwritten.bytes.len();
        if !fits(buffered, length) {
            return false;
        }
        if buffered + length > unwritten.bytes.capacity() {
            let capacity = (buffered + length).next_power_of_two();
            let is_promised = promised_to == Some(thread::current().id());
            let directory = self.buffer.directory();
            if !directory.is_some_and(|directory| directory.reserve(self, capacity, is_promised)) {
                return false;
            }
            unwritten.bytes.reserve_exact(capacity - buffered);
        }
        if buffered == 0 {
            unwritten.start = position;
        }
        for piece in pieces {
            unwritten.bytes.extend_from_slice(piece);
        }
        true
    }

    /// Writes the buffer into the file. After an error, the buffer still has its bytes.
    pub(crate) fn write_buffer(&self) -> io::Result<()> {
        let _writing = self.buffer.writing.lock();
        let copy = self.buffer.unwritten.lock().clone();
        if copy.bytes.is_empty() {
            return Ok(());
        }
        let written = self.write_at(&[IoSlice::new(&copy.bytes)], copy.start);
        // On a full disk, a deleted file must be closed although its write fails.
        if written.is_err() && self.is_deleted() {
            self.release_buffer();
            return Err(ErrorKind::NotFound.into());
        }
        written?;
        let mut unwritten = self.buffer.unwritten.lock();
        unwritten.bytes.drain(..copy.bytes.len());
        unwritten.start += copy.bytes.len() as u64;
        if unwritten.bytes.is_empty() {
            unwritten.bytes = Vec::new();
            // Under the lock, so that the next append reserves again.
            self.release_buffer();
        }
        Ok(())
    }

    /// Writes `pieces` into the file, whose bytes end at `position`.
    pub(crate) fn write_at(&self, pieces: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let file = self.file()?;
        let length: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        let padding = self.recycled.padding(position + length);
        let mut padded: Vec<_> = pieces.iter().copied().chain(padding).collect();
        let mut left = padded.as_mut_slice();
        let mut at = position;
        while !left.is_empty() {
            let written = rustix::io::pwritev(&file, left.get(..MAX_PIECES).unwrap_or(left), at)?;
            if written == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
            at += written as u64;
            IoSlice::advance_slices(&mut left, written);
        }
        self.recycled.mark(&file, pieces, position)
    }

    /// As [`Segment::write_buffer`], with the errors of [`LogError::postpones_flush`].
    pub(crate) fn write_buffer_for_flush(&self) -> io::Result<()> {
        self.write_buffer().map_err(before_flush)
    }

    fn release_buffer(&self) {
        if let Some(directory) = self.buffer.directory() {
            directory.release(self);
        }
    }

    fn is_deleted(&self) -> bool {
        match self.file().and_then(|file| file.metadata()) {
            Ok(metadata) => metadata.nlink() == 0,
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NotWritten(#[source] io::Error);

/// Marks an error in front of a flush as one that [`LogError::postpones_flush`], if it may pass.
pub(crate) fn before_flush(error: io::Error) -> io::Error {
    let errno = Errno::from_io_error(&error);
    if is_full(&error) || matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) {
        io::Error::new(error.kind(), NotWritten(error))
    } else {
        error
    }
}

impl LogError {
    /// Whether a flush has not begun for lack of space, file descriptors or memory. Unlike a failed
    /// flush, it has lost nothing and may be repeated.
    pub fn postpones_flush(&self) -> bool {
        let Self::Io { source, .. } = self else {
            return false;
        };
        matches!(source.get_ref(), Some(inner) if inner.is::<NotWritten>())
    }
}
