//! Brings the disk in line with the page cache before a start relies on what it reads.
//!
//! After `kill -9` the cache has bytes and names that the disk lacks. After a failed flush, Linux marks the pages clean
//! and keeps them: reads return them, later flushes succeed, and the disk never gets them. A start therefore flushes
//! what is dirty, and writes again what is clean but not on the disk.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use strandline_platform::{open_direct, sync_tree};
use tracing::warn;

use crate::file_systems::file_systems;

/// Direct reads are aligned to this, in the file and in memory.
const PAGE_BYTES: u64 = 4096;
const CHUNK_BYTES: u64 = 1 << 20;

/// Flushes all that an earlier process left in the file systems of a log directory.
pub(crate) fn flush_leftovers(directory: &Path) -> io::Result<()> {
    for path in file_systems(directory)? {
        let handle = File::open(&path)?;
        past_earlier_error(&path, || sync_tree(&handle, &path))?;
    }
    Ok(())
}

/// Makes the bytes that `file` shows from `position` on durable. Compares them with a direct read, and writes only those
/// that differ: with a large `flush.messages` these may be many segments.
pub(crate) fn make_durable(file: &File, path: &Path, position: u64) -> io::Result<()> {
    past_earlier_error(path, || file.sync_data())?;
    let direct = open_direct(path);
    let (modified, mut is_written) = (file.metadata()?.modified()?, false);
    for chunk in whole_pages(file, position..u64::MAX)? {
        let cached = read(file, &chunk)?;
        if !direct
            .as_ref()
            .is_ok_and(|direct| is_on_disk(direct, chunk.start, &cached))
        {
            write_again(file, chunk.start, &cached)?;
            is_written = true;
        }
    }
    if is_written {
        // Retention reads this time. Only the file's owner may set it, and a later one loses nothing.
        let _ = file.set_modified(modified);
        file.sync_data()?;
    }
    Ok(())
}

/// Marks the pages with these bytes of `file` as dirty, so that the next flush writes them. Returns where the last
/// of these pages ends.
pub(crate) fn redirty(file: &File, bytes: Range<u64>) -> io::Result<u64> {
    let mut end = bytes.start;
    for chunk in whole_pages(file, bytes)? {
        write_again(file, chunk.start, &read(file, &chunk)?)?;
        end = chunk.end;
    }
    Ok(end)
}

/// Drops the clean pages of `file`.
pub(crate) fn evict(file: &File) -> io::Result<()> {
    strandline_platform::evict(file, 0, None)
}

/// The whole pages that hold `bytes`, as far as the file goes, in chunks.
fn whole_pages(file: &File, bytes: Range<u64>) -> io::Result<impl Iterator<Item = Range<u64>>> {
    let end = bytes.end.checked_next_multiple_of(PAGE_BYTES);
    let end = end.unwrap_or(u64::MAX).min(file.metadata()?.len());
    let starts = (bytes.start & !(PAGE_BYTES - 1)..end).step_by(CHUNK_BYTES as usize);
    Ok(starts.map(move |start| start..end.min(start.saturating_add(CHUNK_BYTES))))
}

fn read(file: &File, chunk: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; chunk.end.saturating_sub(chunk.start) as usize];
    file.read_exact_at(&mut bytes, chunk.start)?;
    Ok(bytes)
}

/// A block that could not be written may also be unreadable; an error counts as a difference.
fn is_on_disk(direct: &File, position: u64, cached: &[u8]) -> bool {
    let page = PAGE_BYTES as usize;
    let length = (cached.len() as u64).next_multiple_of(PAGE_BYTES) as usize;
    let mut buffer = vec![0_u8; length.saturating_add(page)];
    let start = buffer.as_ptr().align_offset(page);
    let Some(aligned) = buffer.get_mut(start..start.saturating_add(length)) else {
        return false;
    };
    let read = direct.read_at(aligned, position);
    read.is_ok_and(|read| read >= cached.len()) && aligned.starts_with(cached)
}

fn write_again(file: &File, position: u64, bytes: &[u8]) -> io::Result<()> {
    // New pages make the file system look their blocks up again: those of a failed write may still count as unwritten.
    let length = NonZeroU64::new((bytes.len() as u64).next_multiple_of(PAGE_BYTES));
    strandline_platform::evict(file, position, length)?;
    file.write_all_at(bytes, position)
}

/// The first flush of a new process also reports a write-back error that no earlier process has collected. Only an
/// error of the second flush describes the disk as it is now.
fn past_earlier_error(path: &Path, flush: impl Fn() -> io::Result<()>) -> io::Result<()> {
    flush().or_else(|error| {
        warn!(path = %path.display(), %error, "a write before this start did not reach the disk");
        flush()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writing_again_changes_neither_bytes_nor_length() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let bytes: Vec<_> = (0..2 * CHUNK_BYTES + 5000)
            .map(|at| (at % 251) as u8)
            .collect();
        std::fs::write(&path, &bytes).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let length = bytes.len() as u64;
        for position in [0, 1, PAGE_BYTES, CHUNK_BYTES + 7, length, length + 9000] {
            redirty(&file, position..position + CHUNK_BYTES + 1).unwrap();
            make_durable(&file, &path, position).unwrap();
            assert!(std::fs::read(&path).unwrap() == bytes, "{position}");
        }
        assert!(is_on_disk(&file, 0, &bytes[..5000]));
        assert!(!is_on_disk(&file, PAGE_BYTES, &bytes[..5000]));
    }
}
