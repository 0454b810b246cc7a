//! Brings the ranges of a journal into their segments after an unclean stop.
//!
//! Every range is written, also where the segment seems to have it: the page cache may hold bytes that the disk lacks
//! ([`crate::page_cache`]).
//!
//! A corrupt frame loses its ranges, and the later ranges of a segment that lacks them. Its partitions become suspect
//! ([`crate::suspect_replicas`]), and the journal's files are renamed instead of removed.
//!
//! | step | a crash behind it leaves | the next start |
//! |---|---|---|
//! | suspect replicas are recorded | the whole journal | records them again |
//! | ranges are written into the segments | the whole journal | writes them again |
//! | the file system is flushed | the same | the same |
//! | the older file of the journal is removed | the newer file, with all cuts of its ranges | writes these again |
//! | the newer file is removed | no journal | opens the logs |

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use strandline_types::Offset;

use super::contents::{Contents, Range};
use super::loss::affected_partitions;
use super::name::partition_name;
use super::segment_file::{
    SegmentFile, current_bytes, partition_directories, read_up_to, segment_files,
};
use super::{copied, remove};
use crate::file_systems::FileSystem;
use crate::page_cache::redirty;
use crate::recycling::remove_old_bytes;
use crate::suspect_replicas::{add_suspects, keep_journal};

/// A log line names at most so many partitions.
const LOGGED_PARTITIONS: usize = 20;

/// Writes the ranges of the journal of `directory` into their segments, and removes the journal. No log of the directory
/// may be open, and its file system was flushed. Returns the number of bytes that the segments lacked.
pub(crate) fn replay(directory: &Path) -> io::Result<u64> {
    let mut missing = 0;
    while let Some(journal) = Contents::read(directory)? {
        missing += replay_one(directory, journal)?;
    }
    Ok(missing)
}

fn replay_one(directory: &Path, journal: Contents) -> io::Result<u64> {
    // The old batches in a recycled file would look like later ones, and stop the replay.
    for partition in partition_directories(directory)? {
        remove_old_bytes(&partition).map_err(io::Error::other)?;
    }
    let files = segment_files(directory)?;
    let copies = copied::find_segments(directory, &journal, &files)?;
    if let Some((file, position)) = journal.corruption() {
        let affected = affected_partitions(&journal, &files);
        let first = affected.iter().take(LOGGED_PARTITIONS);
        let first: Vec<_> = first.map(ToString::to_string).collect();
        tracing::error!(path = %directory.join(file).display(), position, replicas = affected.len(), ?first, "the flush journal is corrupt, and replicas may have lost acknowledged records; the journal is kept as corrupt-flush-journal-*");
        add_suspects(directory, &affected)?;
    }
    // Watched before the writes, so that it reports each of their errors.
    let file_system = FileSystem::watch(directory);
    let mut missing = 0;
    for file in &files {
        if let Some(ranges) = journal.ranges.get(&file.id)
            && !is_lookalike(&journal, file, &files, &file_system)
        {
            // A release that does not know this journal may have sealed the segment since.
            let end_offset = file.next_record_offset;
            missing += restore(&journal, file, ranges, end_offset, &file_system)?;
        }
    }
    for (file, ranges) in copies {
        // Compaction may have split the segment under the same name.
        missing += restore(&journal, file, ranges, file.end_offset, &file_system)?;
    }
    file_system.sync_all()?;
    if journal.corruption().is_some() {
        keep_journal(directory, journal.file_names())?;
    } else {
        remove(directory, &file_system, journal.file_names())?;
    }
    Ok(missing)
}

/// Whether `file` has the identity of a segment on another file system, to which the ranges belong.
/// Journals of releases up to 0.1.3 have ranges of every file system.
fn is_lookalike(
    journal: &Contents,
    file: &SegmentFile,
    files: &[SegmentFile],
    file_system: &FileSystem,
) -> bool {
    let is_twin = |other: &SegmentFile| other.device != file.device && other.id == file.id;
    if !files.iter().any(is_twin) {
        return false;
    }
    let Some(name) = journal.names.get(&file.id) else {
        return !file_system.has(file.device);
    };
    let partition = file.path.parent().and_then(partition_name);
    name.base_offset != file.base_offset || partition.as_ref() != Some(&name.partition)
}

/// Writes the batches below `end_offset`. Returns the number of bytes that the segment lacked.
fn restore(
    journal: &Contents,
    segment: &SegmentFile,
    ranges: &[Range],
    end_offset: Offset,
    file_system: &FileSystem,
) -> io::Result<u64> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(&segment.path)?;
    let (mut missing, mut dirty_until) = (0, 0);
    let mut written_until = 0;
    for range in ranges {
        // A range begins where the segment was durable. The file is shorter only if it was truncated since.
        if range.position > file.metadata()?.len() {
            break;
        }
        let mut bytes = journal.bytes(range)?;
        let length = bytes.len();
        // A block whose write has failed may be unreadable until it is written.
        let found = read_up_to(&file, range.position, length).ok();
        if let Some(found) = &found {
            let may_displace = range.position != written_until && !bytes.starts_with(found);
            if may_displace
                && segment
                    .has_batch_across(&file, range.position)
                    .unwrap_or(false)
            {
                break;
            }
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
        written_until = range.end();
        if bytes.len() < length {
            break;
        }
    }
    if !file_system.has(segment.device) {
        file.sync_data()?;
    }
    Ok(missing)
}
