//! One file of the flush journal. A frame is durable when [`JournalFile::append`] returns.
//!
//! Writes bypass the page cache where the file system allows that, so they cover whole blocks: the
//! last block is written again with the next frame, and zeros follow the last frame. The file grows
//! ahead of its frames, because the flush of a file that has grown also commits the file system.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::file_systems::FileSystem;
use crate::write_buffer::before_flush;

/// The alignment of positions, lengths and memory that direct I/O accepts on common disks.
const BLOCK_BYTES: usize = 4096;
/// The file doubles, but grows by no more than this at a time: a producer waits for the zeros.
const GROWTH_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub(super) struct JournalFile {
    buffered: File,
    /// `None` where the file system has no direct I/O.
    direct: Option<File>,
    length: u64,
    /// Zeros do not extend the file beyond this length.
    limit: u64,
    /// The bytes of the last block that belong to frames.
    last_block: Vec<u8>,
    buffer: Vec<u8>,
}

impl JournalFile {
    /// Creates an empty file. The caller makes its name durable.
    pub fn create(path: &Path, limit: u64) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let buffered = options.write(true).create(true).truncate(true);
        let buffered = buffered.open(path).map_err(before_flush)?;
        Ok(Self {
            buffered,
            direct: strandline_platform::open_direct_for_writes(path).ok(),
            length: 0,
            limit,
            last_block: Vec::new(),
            buffer: Vec::new(),
        })
    }

    /// Writes and flushes `frame` at `position`, which is 0 or the end of the frame before.
    pub fn append(&mut self, frame: &[u8], position: u64) -> io::Result<()> {
        if position == 0 {
            self.last_block.clear();
        }
        let start = position.saturating_sub(self.last_block.len() as u64);
        let used = self.last_block.len().saturating_add(frame.len());
        let end = self.padded_end(start.saturating_add(used as u64));
        let blocks = aligned(&mut self.buffer, end.saturating_sub(start) as usize);
        let (frames, zeros) = blocks.split_at_mut(used);
        let (earlier, new) = frames.split_at_mut(self.last_block.len());
        earlier.copy_from_slice(&self.last_block);
        new.copy_from_slice(frame);
        zeros.fill(0);
        match self.direct.as_ref().map(|f| f.write_all_at(blocks, start)) {
            // The disk has larger blocks.
            Some(Err(error)) if error.kind() == ErrorKind::InvalidInput => self.direct = None,
            Some(written) => written?,
            None => {}
        }
        if self.direct.is_none() {
            self.buffered.write_all_at(blocks, start)?;
        }
        self.buffered.sync_data()?;
        self.length = self.length.max(end);
        let last_block = blocks.get(used - used % BLOCK_BYTES..used);
        self.last_block.clear();
        self.last_block.extend(last_block.unwrap_or_default());
        Ok(())
    }

    /// The end of a write whose frame ends at `end`.
    fn padded_end(&self, end: u64) -> u64 {
        let grown = if end > self.length {
            let doubled = self.length.saturating_add(self.length.min(GROWTH_BYTES));
            end.max(doubled.min(self.limit))
        } else {
            end
        };
        grown.next_multiple_of(BLOCK_BYTES as u64)
    }
}

/// `length` bytes of `buffer` that begin at a multiple of [`BLOCK_BYTES`] in memory.
fn aligned(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    let needed = length.saturating_add(BLOCK_BYTES);
    if buffer.len() < needed {
        buffer.resize(needed, 0);
    }
    let skipped = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    let blocks = buffer.get_mut(skipped..skipped.saturating_add(length));
    blocks.unwrap_or_default()
}

/// Removes the files of a journal whose ranges are in their segments. The older file comes first in `names`: without
/// the newer one, which has their cuts, its ranges would overwrite later records.
pub(super) fn remove(
    directory: &Path,
    file_system: &FileSystem,
    names: impl IntoIterator<Item = &'static str>,
) -> io::Result<()> {
    for name in names {
        match std::fs::remove_file(directory.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => file_system.sync_names()?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_follow_each_other_and_zeros_follow_the_last_one() {
        const LIMIT: u64 = 1 << 20;
        for is_direct in [true, false] {
            let directory = tempfile::tempdir().unwrap();
            let mut file = JournalFile::create(&directory.path().join("j"), LIMIT).unwrap();
            file.direct.take_if(|_| !is_direct);
            // The second turn writes over the first.
            for (turn, lengths) in [&[1, 4095, 4096, 33, 70_000, 700_000, 9][..], &[5000, 7]]
                .into_iter()
                .enumerate()
            {
                let mut written = Vec::new();
                for (number, length) in lengths.iter().enumerate() {
                    let frame = vec![(1 + 10 * turn + number) as u8; *length];
                    file.append(&frame, written.len() as u64).unwrap();
                    written.extend(frame);
                    let found = std::fs::read(directory.path().join("j")).unwrap();
                    let mut padded = written.clone();
                    padded.resize(written.len().next_multiple_of(BLOCK_BYTES), 0);
                    assert!(found.starts_with(&padded), "{is_direct} {turn} {number}");
                    assert!(found.len() as u64 <= LIMIT);
                }
            }
        }
    }

    #[test]
    fn few_appends_change_the_length_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = JournalFile::create(&directory.path().join("j"), u64::MAX).unwrap();
        let mut lengths = std::collections::HashSet::new();
        for number in 0..200 {
            file.append(&[1; 5000], number * 5000).unwrap();
            lengths.insert(file.buffered.metadata().unwrap().len());
        }
        assert!(lengths.len() <= 10, "{lengths:?}");
    }
}
