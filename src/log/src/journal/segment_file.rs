//! The segment files of a log directory as a replay sees them: before any log is opened.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use strandline_types::Offset;
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, split_batches, verify_crc};

use crate::durability::FileId;
use crate::partition_directory::is_of_partition;

#[derive(Debug)]
pub(super) struct SegmentFile {
    pub path: PathBuf,
    pub id: FileId,
    pub device: u64,
    pub bytes: u64,
    pub base_offset: Offset,
    /// Where the next segment begins; [`Offset::MAX`] for the last one.
    pub end_offset: Offset,
    /// The same without empty segments, which a failed roll may have left.
    pub next_record_offset: Offset,
}

/// The segments in all directories of partitions, also in those that were renamed. Other directories, such as
/// `lost+found`, need not be readable.
pub(super) fn segment_files(directory: &Path) -> io::Result<Vec<SegmentFile>> {
    let mut all = Vec::new();
    for path in partition_directories(directory)? {
        let with_path = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
        all.extend(segments_in(&path).map_err(with_path)?);
    }
    Ok(all)
}

pub(super) fn partition_directories(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if name.is_some_and(is_of_partition) && path.is_dir() {
            paths.push(path);
        }
    }
    Ok(paths)
}

fn segments_in(partition: &Path) -> io::Result<Vec<SegmentFile>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(partition)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(base_offset) = name.and_then(|n| n.strip_suffix(".log")?.parse().ok()) else {
            continue;
        };
        let metadata = fs::metadata(&path)?;
        segments.push(SegmentFile {
            path,
            id: FileId::of(&metadata),
            device: metadata.dev(),
            bytes: metadata.len(),
            base_offset,
            end_offset: Offset::MAX,
            next_record_offset: Offset::MAX,
        });
    }
    segments.sort_unstable_by_key(|segment| segment.base_offset);
    let mut end_offset = Offset::MAX;
    let mut next_record_offset = Offset::MAX;
    for segment in segments.iter_mut().rev() {
        segment.end_offset = std::mem::replace(&mut end_offset, segment.base_offset);
        segment.next_record_offset = next_record_offset;
        if segment.bytes > 0 {
            next_record_offset = segment.base_offset;
        }
    }
    Ok(segments)
}

/// Up to `length` bytes at `position`; fewer where the file ends.
pub(super) fn read_up_to(file: &File, position: u64, length: usize) -> io::Result<Vec<u8>> {
    let left = file.metadata()?.len().saturating_sub(position);
    let mut bytes = vec![0; left.min(length as u64) as usize];
    file.read_exact_at(&mut bytes, position)?;
    Ok(bytes)
}

/// The batch header at `position`, if the bytes there are one.
pub(super) fn header_at(file: &File, position: u64) -> io::Result<Option<BatchHeader>> {
    let bytes = read_up_to(file, position, BATCH_HEADER_BYTES)?;
    Ok(BatchHeader::decode(&bytes).ok())
}

/// How many leading bytes of `range` belong into `file` at `position`. A range ends in front of a batch at or above
/// `end_offset`, and in front of a batch in whose place the file has another whole one: the segment was truncated and
/// appended to, or compacted, after the range was written.
pub(super) fn current_bytes(
    file: &File,
    position: u64,
    range: &[u8],
    end_offset: Offset,
) -> io::Result<usize> {
    let is_there = read_up_to(file, position, range.len())? == range;
    for (at, header) in split_batches(range).map_while(Result::ok) {
        let place = position.saturating_add(at as u64);
        if header.base_offset >= end_offset || !is_there && has_another(file, place, &header)? {
            return Ok(at);
        }
    }
    Ok(range.len())
}

fn has_another(file: &File, position: u64, header: &BatchHeader) -> io::Result<bool> {
    let identity = |h: &BatchHeader| (h.crc, h.partition_leader_epoch);
    let found = header_at(file, position)?;
    let Some(found) = found.filter(|found| identity(found) != identity(header)) else {
        return Ok(false);
    };
    let batch = read_up_to(file, position, found.size())?;
    Ok(verify_crc(&found, &batch).is_ok())
}

impl SegmentFile {
    /// Whether a whole batch begins before `position` and ends behind it. A range at that place is older
    /// than a truncation that its journal does not know.
    pub fn has_batch_across(&self, file: &File, position: u64) -> io::Result<bool> {
        let mut start = self.indexed_batch_before(file, position);
        while start < position
            && let Some(header) = header_at(file, start)?
        {
            let end = start.saturating_add(header.size() as u64);
            if end > position {
                return Ok(verify_crc(&header, &read_up_to(file, start, header.size())?).is_ok());
            }
            start = end;
        }
        Ok(false)
    }

    /// After a crash the index may be missing or wrong, so an entry counts only if its batch is there.
    fn indexed_batch_before(&self, file: &File, position: u64) -> u64 {
        let index = fs::read(self.path.with_extension("index")).unwrap_or_default();
        let entries = index.as_chunks::<8>().0.iter().rev();
        let mut starts = entries.filter_map(|entry| {
            let entry = u64::from_be_bytes(*entry);
            let offset = self.base_offset.saturating_add((entry >> 32) as Offset);
            let start =
                Some(entry & u64::from(u32::MAX)).filter(|start| (1..=position).contains(start))?;
            let header = header_at(file, start).ok()??;
            (header.base_offset..header.end_offset())
                .contains(&offset)
                .then_some(start)
        });
        starts.next().unwrap_or(0)
    }
}
