//! Finds the segments of a journal in a copy of its log directory, where no file has the identity that the journal knows.
//!
//! A segment with a name in the journal is found by that name. Ranges without a name cannot be assigned: two partitions
//! may end at the same offset and position. Such a copy opens only if its segments lack none of these ranges.
//! Partition directories that were restored into the original log directory are found by name too.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use strandline_wire::batch::BatchHeader;

use super::contents::{Contents, Range};
use super::name::partition_name;
use super::segment_file::{SegmentFile, current_bytes, header_at, read_up_to};
use crate::durability::FileId;
use crate::log_dir::{LOCK, META_PROPERTIES};
use crate::partition_directory::PARTITION_METADATA;

/// Whether the journal was written for other files than those in `directory`.
fn is_copy(directory: &Path, journal: &Contents, files: &[SegmentFile]) -> bool {
    let id = |name| Some(FileId::of(&fs::metadata(directory.join(name)).ok()?));
    if let Some(name) = journal.names.values().next() {
        return id(LOCK) != Some(name.lock);
    }
    // The original has a file that is as old as a segment of the journal: `meta.properties` at least.
    let newest_ns = journal.ranges.keys().map(|id| id.created_ns).max();
    let first_files = [LOCK, META_PROPERTIES].into_iter().filter_map(id);
    let mut here = files.iter().map(|file| file.id).chain(first_files);
    here.all(|id| id.created_ns == 0 || Some(id.created_ns) > newest_ns)
}

/// Whether the partition directory of `file` was created after the segment `original`, which it therefore never held.
fn is_restored(file: &SegmentFile, original: FileId) -> bool {
    let metadata = fs::metadata(file.path.with_file_name(PARTITION_METADATA));
    metadata.is_ok_and(|metadata| FileId::of(&metadata).created_ns > original.created_ns)
}

/// The copied segments in `directory` that get ranges, each with its ranges. Ranges of segments that were deleted are left out.
///
/// # Errors
/// A segment may lack ranges that have no name.
pub(super) fn find_segments<'a>(
    directory: &Path,
    journal: &'a Contents,
    files: &'a [SegmentFile],
) -> io::Result<Vec<(&'a SegmentFile, &'a [Range])>> {
    let here: HashSet<_> = files.iter().map(|file| file.id).collect();
    let mut elsewhere: Vec<_> = journal
        .ranges
        .iter()
        .filter(|(id, _)| !here.contains(id))
        .collect();
    if elsewhere.is_empty() {
        return Ok(Vec::new());
    }
    let is_copy = is_copy(directory, journal, files);
    let mut partitions = HashMap::new();
    let mut by_name = HashMap::new();
    for file in files.iter().filter(|f| !journal.names.contains_key(&f.id)) {
        let Some(directory) = file.path.parent() else {
            continue;
        };
        let partition = partitions.entry(directory);
        if let Some(partition) = partition.or_insert_with(|| partition_name(directory)) {
            by_name.insert((partition.clone(), file.base_offset), file);
        }
    }
    // Of two files that had the same name, the later one decides.
    elsewhere.sort_unstable_by_key(|(id, _)| std::cmp::Reverse(id.created_ns));
    let (mut found, mut unnamed) = (Vec::new(), Vec::new());
    for (id, ranges) in elsewhere {
        let Some(name) = journal.names.get(id) else {
            unnamed.push(ranges.as_slice());
            continue;
        };
        if let Some(file) = by_name.remove(&(name.partition.clone(), name.base_offset))
            && (is_copy || is_restored(file, *id))
            && continues(journal, file, ranges)?
        {
            found.push((file, ranges.as_slice()));
        }
    }
    if is_copy {
        check_unnamed(journal, files, &unnamed)?;
    }
    Ok(found)
}

fn check_unnamed(
    journal: &Contents,
    files: &[SegmentFile],
    unnamed: &[&[Range]],
) -> io::Result<()> {
    // Two partitions may hold the same bytes, so a file accounts for the ranges of one segment only.
    let mut free: Vec<_> = files.iter().map(Some).collect();
    let mut lacking = Vec::new();
    'segments: for ranges in unnamed {
        let Some((position, first)) = first_batch(journal, ranges)? else {
            continue;
        };
        for slot in &mut free {
            if let Some(file) = *slot
                && reaches(file, position, &first)
                && has_all(journal, file, ranges)?
            {
                *slot = None;
                continue 'segments;
            }
        }
        lacking.push(ranges);
    }
    for ranges in lacking {
        for file in free.iter().flatten() {
            if continues(journal, file, ranges)? {
                return Err(io::Error::other(format!(
                    "the directory is a copy of one that was not shut down cleanly, and {} may lack records that only the \
                     flush journal has; nothing was changed. Start and stop the broker on the original and copy again, or \
                     remove flush-journal-* to give these records up",
                    file.path.display()
                )));
            }
        }
    }
    Ok(())
}

fn first_batch(journal: &Contents, ranges: &[Range]) -> io::Result<Option<(u64, BatchHeader)>> {
    let Some(range) = ranges.first() else {
        return Ok(None);
    };
    let header = BatchHeader::decode(&journal.bytes(range)?).ok();
    Ok(header.map(|header| (range.position, header)))
}

fn reaches(file: &SegmentFile, position: u64, first: &BatchHeader) -> bool {
    position <= file.bytes && (file.base_offset..file.end_offset).contains(&first.base_offset)
}

fn has_all(journal: &Contents, file: &SegmentFile, ranges: &[Range]) -> io::Result<bool> {
    let file = File::open(&file.path)?;
    for range in ranges {
        let bytes = journal.bytes(range)?;
        if read_up_to(&file, range.position, bytes.len())? != bytes {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the batches of `file` lead up to the first range, and no other batch is in its place. All bytes in front of
/// the first range were flushed in the segment itself.
fn continues(journal: &Contents, segment: &SegmentFile, ranges: &[Range]) -> io::Result<bool> {
    let (Some(range), Some((start, first))) = (ranges.first(), first_batch(journal, ranges)?)
    else {
        return Ok(false);
    };
    if !reaches(segment, start, &first) {
        return Ok(false);
    }
    let file = File::open(&segment.path)?;
    let mut position = 0;
    while position < start {
        match header_at(&file, position)? {
            Some(header) if header.end_offset() <= first.base_offset => {
                position = position.saturating_add(header.size() as u64);
            }
            _ => return Ok(false),
        }
    }
    let bytes = journal.bytes(range)?;
    Ok(position == start && current_bytes(&file, start, &bytes, segment.end_offset)? > 0)
}
