//! The newest entries of an index, in memory.
//!
//! An append then needs no system call for its index entries, and no open index file. A read at the
//! end of the log needs none either. A crash loses the entries that were not written, and recovery
//! rebuilds the indexes of the active segment in any case.

/// Unwritten bytes that cause a write.
const WRITE_BYTES: usize = 384;
/// Written bytes that stay in memory: whole entries of either index.
const KEPT_BYTES: usize = 24;

/// The end of an index.
#[derive(Debug)]
pub(crate) struct IndexTail {
    /// The position in the file of the first of `entries`.
    start: u64,
    entries: Vec<u8>,
    /// The file has so many of `entries`.
    written_bytes: usize,
}

impl IndexTail {
    /// The tail of a file that has all its `length` bytes.
    pub fn behind(length: u64) -> Self {
        Self {
            start: length,
            entries: Vec::new(),
            written_bytes: 0,
        }
    }

    /// Appends entries. Returns whether a write is due.
    pub fn push(&mut self, entries: &[u8]) -> bool {
        self.entries.extend_from_slice(entries);
        self.entries.len().saturating_sub(self.written_bytes) >= WRITE_BYTES
    }

    /// Whether so many more bytes make no write due, and the last entry can be found without a read.
    pub fn has_space_for(&self, bytes: usize) -> bool {
        let unwritten = self.entries.len().saturating_sub(self.written_bytes);
        unwritten.saturating_add(bytes) < WRITE_BYTES
            && (self.start == 0 || !self.entries.is_empty())
    }

    /// The entries that the file lacks, and their position.
    pub fn unwritten(&self) -> (Vec<u8>, u64) {
        let entries = self.entries.get(self.written_bytes..).unwrap_or_default();
        let position = self.start.saturating_add(self.written_bytes as u64);
        (entries.to_vec(), position)
    }

    /// The file has all entries.
    pub fn mark_written(&mut self) {
        let dropped = self.entries.len().saturating_sub(KEPT_BYTES);
        self.entries = self.entries.split_off(dropped);
        self.start = self.start.saturating_add(dropped as u64);
        self.written_bytes = self.entries.len();
    }

    /// The entries in memory.
    pub fn entries<const N: usize>(&self) -> &[[u8; N]] {
        self.entries.as_chunks().0
    }

    /// The bytes that only the file has.
    pub fn start(&self) -> u64 {
        self.start
    }
}
