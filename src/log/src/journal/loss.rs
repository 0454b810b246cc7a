//! Finds the partitions whose records a corrupt journal may have held.
//!
//! A corrupt frame whose entries are still well-formed names its partitions. Any other corruption may
//! hide an append to any partition of the log directory.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use strandline_types::TopicPartition;
use strandline_wire::batch::split_batches;

use super::contents::Contents;
use super::frame::{self, Change, FRAME_HEADER_BYTES};
use super::name::{NAMES_FILE, SegmentName};
use super::segment_file::SegmentFile;
use crate::durability::FileId;
use crate::partition_directory::parse_name;

pub(super) fn affected_partitions(
    journal: &Contents,
    files: &[SegmentFile],
) -> BTreeSet<TopicPartition> {
    let here = files.iter().filter_map(|f| Some((f.id, f.path.parent()?)));
    let names = journal.names.values();
    let named = names.map(|name| (name.file, Path::new(&name.partition)));
    let partitions: HashMap<_, _> = named.chain(here.clone()).collect();
    let in_frames = journal.corrupt_bytes().map(|bytes| files_in(&bytes?));
    let in_frames = in_frames.collect::<Option<Vec<_>>>().map(|f| f.concat());
    let partition_of = |(_, directory): (FileId, &Path)| {
        let (partition, _) = parse_name(directory.file_name()?.to_str()?)?;
        Some(partition)
    };
    let Some(lost) = in_frames.filter(|lost| lost.iter().all(|f| partitions.contains_key(f)))
    else {
        return here.filter_map(partition_of).collect();
    };
    // Files of one clock tick may differ in one bit of their inodes, so the time alone decides.
    let times: BTreeSet<_> = lost.iter().map(|file| file.created_ns).collect();
    let affected = partitions.into_iter();
    let affected = affected.filter(|(file, _)| times.contains(&file.created_ns));
    affected.filter_map(partition_of).collect()
}

/// The files that a corrupt frame has changed. `None` unless `bytes` are one well-formed frame.
fn files_in(bytes: &[u8]) -> Option<Vec<FileId>> {
    let entries = bytes.get(FRAME_HEADER_BYTES..)?;
    let files = frame::split_entries(entries)?.into_iter().map(|entry| {
        let Change::Appended { length, at } = entry.change else {
            return Some(entry.file);
        };
        let bytes = entries.get(at as usize..)?.get(..length as usize)?;
        if entry.file == NAMES_FILE {
            return SegmentName::decode(bytes).map(|name| name.file);
        }
        // A wrong length could hide the next entry.
        let batches = split_batches(bytes).map_while(Result::ok);
        let whole: usize = batches.map(|(_, header)| header.size()).sum();
        (whole == bytes.len()).then_some(entry.file)
    });
    files.collect()
}
