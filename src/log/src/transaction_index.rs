//! The aborted transactions of a segment, in Kafka's `.txnindex` format: entries in the order of their markers, in the
//! segment that holds the marker. A segment without aborted transactions has no file.
//!
//! | bytes | field, big endian |
//! |---|---|
//! | 2 | version, i16: 0 |
//! | 8 | producer id, i64 |
//! | 8 | first offset of the transaction, i64 |
//! | 8 | last offset, i64: the marker's |
//! | 8 | last stable offset when the marker was appended, i64 |
//!
//! Crash consistency: entries are flushed when their segment is sealed. Recovery walks the segments that were not, and makes
//! their files again from the markers; `transaction_repair.rs` verifies the others.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BufMut};
use strandline_types::Offset;

use crate::checkpoint::write_atomically;

pub const TRANSACTION_ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;
/// Readers take this many entries at a time, 34 kB.
const BLOCK_ENTRIES: u64 = 1000;

type Entry = [u8; TRANSACTION_ENTRY_BYTES];

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: Offset,
    /// The marker's offset.
    pub last_offset: Offset,
    /// The last stable offset when the marker was appended: no transaction below it has a marker behind this one.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    pub fn overlaps(&self, from: Offset, until: Offset) -> bool {
        self.last_offset >= from && self.first_offset < until
    }
}

/// The bytes of an index.
pub fn encode_transaction_index(entries: &[AbortedTransaction]) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.len() * TRANSACTION_ENTRY_BYTES);
    for entry in entries {
        out.put_i16(VERSION);
        out.put_i64(entry.producer_id);
        out.put_i64(entry.first_offset);
        out.put_i64(entry.last_offset);
        out.put_i64(entry.last_stable_offset);
    }
    out
}

/// The entries of an index; `None` where the bytes are no such index.
pub fn decode_transaction_index(bytes: &[u8]) -> Option<Vec<AbortedTransaction>> {
    let (entries, rest) = bytes.as_chunks();
    let entries: Option<_> = entries.iter().map(decode_entry).collect();
    entries.filter(|_| rest.is_empty())
}

fn decode_entry(bytes: &Entry) -> Option<AbortedTransaction> {
    let mut bytes = bytes.as_slice();
    (bytes.get_i16() == VERSION).then(|| AbortedTransaction {
        producer_id: bytes.get_i64(),
        first_offset: bytes.get_i64(),
        last_offset: bytes.get_i64(),
        last_stable_offset: bytes.get_i64(),
    })
}

/// The index file of one segment. The owner of the log writes; any thread may read.
#[derive(Debug)]
pub(crate) struct TransactionIndex {
    pub path: PathBuf,
    /// Bytes of whole entries.
    bytes: AtomicU64,
    /// The file, once its name is about to belong to another one.
    kept: OnceLock<File>,
}

impl TransactionIndex {
    pub fn open(path: &Path) -> io::Result<Self> {
        let bytes = match fs::metadata(path) {
            Ok(metadata) => metadata.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        Ok(Self {
            path: path.to_path_buf(),
            bytes: AtomicU64::new(bytes),
            kept: OnceLock::new(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.load(Ordering::Acquire) == 0
    }

    /// All entries, in the order of their markers.
    ///
    /// # Errors
    /// The file has gone with its segment, or is damaged: which transactions were aborted is not known.
    pub fn read(&self) -> io::Result<Vec<AbortedTransaction>> {
        let mut all = Vec::new();
        self.read_from(0, &mut |entry| {
            all.push(entry);
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }

    /// Shows entries in the order of their markers, from the first marker at or behind `offset` on, until `see` breaks.
    /// However long the index is, a block of it is in memory.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn read_from(
        &self,
        offset: Offset,
        see: &mut dyn FnMut(AbortedTransaction) -> ControlFlow<()>,
    ) -> io::Result<()> {
        // Entries that are being written now belong to markers that no reader of this moment sees.
        let bytes = self.bytes.load(Ordering::Acquire);
        if !bytes.is_multiple_of(TRANSACTION_ENTRY_BYTES as u64) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let count = bytes / TRANSACTION_ENTRY_BYTES as u64;
        if count == 0 {
            return Ok(());
        }
        let opened = File::open(&self.path);
        // Looked at behind the opening, which may have met the file of another segment.
        let own;
        let file = if let Some(kept) = self.kept.get() {
            kept
        } else {
            own = opened?;
            &own
        };
        let (mut low, mut high) = (0, count);
        while low < high && offset > 0 {
            let middle = low.midpoint(high);
            let mut entry: Entry = [0; TRANSACTION_ENTRY_BYTES];
            file.read_exact_at(&mut entry, middle * TRANSACTION_ENTRY_BYTES as u64)?;
            let entry = decode_entry(&entry).ok_or(io::ErrorKind::InvalidData)?;
            if entry.last_offset < offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let mut block = Vec::new();
        while low < count {
            let taken = (count - low).min(BLOCK_ENTRIES);
            block.resize(taken as usize * TRANSACTION_ENTRY_BYTES, 0);
            file.read_exact_at(&mut block, low * TRANSACTION_ENTRY_BYTES as u64)?;
            for entry in decode_transaction_index(&block).ok_or(io::ErrorKind::InvalidData)? {
                if see(entry).is_break() {
                    return Ok(());
                }
            }
            low += taken;
        }
        Ok(())
    }

    /// Keeps the file open for readers of this segment: that of a compacted one is about to take the name.
    pub fn keep(&self) -> io::Result<()> {
        if !self.is_empty() && self.kept.get().is_none() {
            let file = File::open(&self.path)?;
            self.kept.get_or_init(|| file);
        }
        Ok(())
    }

    pub fn push(&self, entry: &AbortedTransaction) -> io::Result<()> {
        let known = self.bytes.load(Ordering::Acquire);
        let file = OpenOptions::new()
            .create(true)
            .write(true)
            .truncate(false)
            .open(&self.path)?;
        // An entry that was written in part before is overwritten.
        file.set_len(known)?;
        let mut file = io::BufWriter::new(file);
        io::Seek::seek(&mut file, io::SeekFrom::Start(known))?;
        file.write_all(&encode_transaction_index(&[*entry]))?;
        file.flush()?;
        self.bytes
            .store(known + TRANSACTION_ENTRY_BYTES as u64, Ordering::Release);
        Ok(())
    }

    /// Makes the file hold these entries and no others.
    pub fn replace(&self, entries: &[AbortedTransaction]) -> io::Result<()> {
        if entries.is_empty() {
            if !self.is_empty() {
                fs::remove_file(&self.path)?;
            }
        } else {
            write_atomically(&self.path, &encode_transaction_index(entries))?;
        }
        let bytes = entries.len() * TRANSACTION_ENTRY_BYTES;
        self.bytes.store(bytes as u64, Ordering::Release);
        Ok(())
    }

    /// Drops transactions whose markers lie at or behind `end_offset`, because the log ends there.
    pub fn truncate(&self, end_offset: Offset) -> io::Result<()> {
        let entries = self.read()?;
        let kept: Vec<_> = entries
            .iter()
            .copied()
            .filter(|entry| entry.last_offset < end_offset)
            .collect();
        if kept.len() < entries.len() {
            self.replace(&kept)?;
        }
        Ok(())
    }

    /// Makes the entries durable.
    pub fn sync(&self) -> io::Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        File::open(&self.path)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: number,
            first_offset: number * 10,
            last_offset: number * 10 + 5,
            last_stable_offset: number * 10 + 6,
        }
    }

    #[test]
    fn entries_come_back_and_go_with_their_markers() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.txnindex");
        let index = TransactionIndex::open(&path).unwrap();
        assert_eq!(index.read().unwrap(), []);
        assert!(!path.exists(), "a segment without aborts has no file");
        for number in 1..=3 {
            index.push(&entry(number)).unwrap();
        }
        let again = TransactionIndex::open(&path).unwrap();
        assert_eq!(again.read().unwrap(), [entry(1), entry(2), entry(3)]);
        // One reader wants what is behind an offset, and only until it has seen enough.
        let mut seen = Vec::new();
        let read = again.read_from(16, &mut |entry| {
            seen.push(entry);
            ControlFlow::Break(())
        });
        read.unwrap();
        assert_eq!(seen, [entry(2)]);
        again.truncate(35).unwrap();
        assert_eq!(again.read().unwrap(), [entry(1), entry(2)]);
        again.replace(&[]).unwrap();
        assert!(!path.exists() && again.is_empty());
    }

    /// The search and the blocks agree with a look at every entry.
    #[test]
    fn readers_find_what_a_scan_finds() {
        let directory = tempfile::tempdir().unwrap();
        let index = TransactionIndex::open(&directory.path().join("0.txnindex")).unwrap();
        let all: Vec<_> = (0..2 * BLOCK_ENTRIES as i64 + 3).map(entry).collect();
        index.replace(&all).unwrap();
        for offset in [0, 5, 6, 9_995, 9_996, 10_015, 20_024, 20_025, 20_026] {
            let mut found = Vec::new();
            let read = index.read_from(offset, &mut |entry| {
                found.push(entry);
                ControlFlow::Continue(())
            });
            read.unwrap();
            let scanned = all.iter().filter(|entry| entry.last_offset >= offset);
            assert!(found.iter().eq(scanned), "from offset {offset}");
        }
    }

    #[test]
    fn damaged_bytes_are_no_index() {
        let good = encode_transaction_index(&[entry(1)]);
        assert_eq!(good.len(), TRANSACTION_ENTRY_BYTES);
        assert!(decode_transaction_index(&good[..33]).is_none());
        assert!(decode_transaction_index(&[&[1], &good[1..]].concat()).is_none());
    }
}
