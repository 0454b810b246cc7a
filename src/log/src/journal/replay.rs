//! Brings the ranges of a journal into their segments after an unclean stop.
//!
//! Every range is written, also where the segment seems to have it: the page cache may hold bytes that the disk lacks
//! ([`crate::page_cache`]).
//!
//! | step | a crash behind it leaves | the next start |
//! |---|---|---|
//! | ranges are written into the segments | the whole journal | writes them again |
//! | the file system is flushed | the same | the same |
//! | the older file of the journal is removed | the newer file, with all cuts of its ranges | writes these again |
//! | the newer file is removed | no journal | opens the logs |

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use strandline_types::Offset;

use super::contents::{Contents, Range};
use super::segment_file::{SegmentFile, current_bytes, read_up_to, segment_files};
use super::{copied, remove};
use crate::page_cache::redirty;

/// Writes the ranges of the journal of `directory` into their segments, and removes the journal. No log of the directory
/// may be open, and its file system was flushed. Returns the number of bytes that the segments lacked.
pub(crate) fn replay(directory: &Path) -> io::Result<u64> {
    let Some(journal) = Contents::read(directory)? else {
        return Ok(0);
    };
    let files = segment_files(directory)?;
    let copies = copied::find_segments(directory, &journal, &files)?;
    // Opened before the writes, so that it reports each of their errors.
    let file_system = File::open(directory)?;
    let mut missing = 0;
    for file in &files {
        if let Some(ranges) = journal.ranges.get(&file.id) {
            missing += restore(&journal, file, ranges, Offset::MAX)?;
        }
    }
    for (file, ranges) in copies {
        // Compaction may have split the segment under the same name.
        missing += restore(&journal, file, ranges, file.end_offset)?;
    }
    strandline_platform::sync_tree(&file_system, directory)?;
    remove(directory, journal.file_names())?;
    Ok(missing)
}

/// Writes the batches below `end_offset`. Returns the number of bytes that the segment lacked.
fn restore(
    journal: &Contents,
    segment: &SegmentFile,
    ranges: &[Range],
    end_offset: Offset,
) -> io::Result<u64> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(&segment.path)?;
    let (mut missing, mut dirty_until) = (0, 0);
    for range in ranges {
        // A range begins where the segment was durable. The file is shorter only if it was truncated since.
        if range.position > file.metadata()?.len() {
            break;
        }
        let mut bytes = journal.bytes(range)?;
        let length = bytes.len();
        // A block whose write has failed may be unreadable until it is written.
        let found = read_up_to(&file, range.position, length).ok();
        if found.is_some() {
            bytes.truncate(current_bytes(&file, range.position, &bytes, end_offset)?);
            let end = range.position.saturating_add(bytes.len() as u64);
            if end > dirty_until {
                dirty_until = redirty(&file, range.position.max(dirty_until)..end)?;
            }
        }
        if !found.is_some_and(|found| found.starts_with(&bytes)) {
            missing += bytes.len() as u64;
        }
        file.write_all_at(&bytes, range.position)?;
        if bytes.len() < length {
            break;
        }
    }
    Ok(missing)
}
