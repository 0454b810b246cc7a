//! How much of a segment's file is durable, as its flusher knows it.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::UNIX_EPOCH;

use strandline_types::sync::Mutex;

use crate::error::same;
use crate::journal::Journal;

/// The identity of a file, whatever its name. Inode numbers are used again, so the time of the file's creation belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FileId {
    pub inode: u64,
    /// Nanoseconds since 1970; 0 where the file system has no such time.
    pub created_ns: u64,
}

impl FileId {
    pub fn of(metadata: &std::fs::Metadata) -> Self {
        let created = metadata.created().ok();
        let since = created.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        Self {
            inode: metadata.ino(),
            created_ns: since.map_or(0, |since| since.as_nanos() as u64),
        }
    }
}

/// The durable part of one segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Durable {
    /// Every byte below is in the file on disk, or in the flush journal. Not known before the first flush of the file, and
    /// after a truncation.
    pub end: Option<u64>,
    /// The flush journal may have ranges of this file.
    pub is_journaled: bool,
    /// The file was truncated here, and the journal does not know it.
    pub cut: Option<u64>,
    pub truncations: u64,
}

/// Written by the flusher, but for truncations, which the log's owner notes.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    state: Mutex<Durable>,
    /// The error of a flush that has failed. Locked during a flush.
    failure: Mutex<Option<io::Error>>,
    journal: OnceLock<Weak<Mutex<Journal>>>,
}

impl Durability {
    /// Runs a flush of the file, unless one has failed. The kernel reports a write-back error to one caller only, and
    /// several threads flush a segment.
    pub fn flush_with(&self, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut failure = self.failure.lock();
        if let Some(error) = &*failure {
            return Err(same(error));
        }
        flush().inspect_err(|error| *failure = Some(same(error)))
    }

    /// The journal that may have ranges of the file.
    pub fn journal(&self) -> Option<Arc<Mutex<Journal>>> {
        self.journal.get()?.upgrade()
    }

    pub fn set_journal(&self, journal: &Weak<Mutex<Journal>>) {
        self.journal.get_or_init(|| journal.clone());
    }

    pub fn now(&self) -> Durable {
        *self.state.lock()
    }

    pub fn truncated(&self, to: u64) {
        let mut state = self.state.lock();
        state.end = None;
        state.cut = Some(state.cut.map_or(to, |cut| cut.min(to)));
        state.truncations += 1;
    }

    /// A flush has ended that began in the state `began` and made all bytes below `end` durable. If the file was truncated
    /// meanwhile, the flush says nothing about the bytes that are there now.
    pub fn flushed(&self, began: &Durable, end: u64, into_journal: bool) {
        let mut state = self.state.lock();
        state.is_journaled |= into_journal;
        if state.truncations == began.truncations {
            state.end = state.end.max(Some(end));
            state.cut = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flush_of_a_segment_succeeds_after_one_has_failed() {
        let durability = Durability::default();
        durability.flush_with(|| Ok(())).unwrap();
        let failed = || Err(io::Error::from_raw_os_error(5));
        durability.flush_with(failed).unwrap_err();
        let again = durability.flush_with(|| Ok(())).unwrap_err();
        assert_eq!(again.raw_os_error(), Some(5));
    }
}
