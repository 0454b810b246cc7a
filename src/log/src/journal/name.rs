//! The name of a segment in the journal, by which a copy of the log directory finds the segment: its files have other
//! inodes.
//!
//! A name is the bytes of an entry for the file with inode 0, which no file has. Integers are big endian: inode u64
//! and creation time u64 of the segment, the same of the directory's `.lock`, base offset i64, then UTF-8: the topic id,
//! `/`, and the name of the partition's directory.

use std::path::Path;
use std::sync::atomic::Ordering;

use strandline_types::Offset;

use crate::durability::FileId;
use crate::partition_directory::PARTITION_METADATA;
use crate::segment::Segment;

/// Entries of this file hold names.
pub(super) const NAMES_FILE: FileId = FileId {
    inode: 0,
    created_ns: 0,
};
/// An entry with a name is no longer than this: a directory's name has at most 255 bytes.
pub(super) const NAME_ENTRY_BYTES: u64 = 384;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentName {
    pub file: FileId,
    /// The lock file of the log directory in which the journal was written.
    pub lock: FileId,
    pub base_offset: Offset,
    /// See [`partition_name`].
    pub partition: String,
}

impl SegmentName {
    /// `None` where the segment's directory names no topic, or may belong to another partition by now.
    pub fn of(segment: &Segment, lock: FileId) -> Option<Self> {
        if segment.partition_name.get().is_none() {
            let read = partition_name(segment.directory())?;
            segment.partition_name.get_or_init(|| read.into());
        }
        let partition = segment.partition_name.get()?.to_string();
        (!segment.leaves_its_name.load(Ordering::Acquire)).then(|| Self {
            file: segment.file_id(),
            lock,
            base_offset: segment.base_offset,
            partition,
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for id in [self.file, self.lock] {
            bytes.extend(id.inode.to_be_bytes());
            bytes.extend(id.created_ns.to_be_bytes());
        }
        bytes.extend(self.base_offset.to_be_bytes());
        bytes.extend(self.partition.as_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (file, rest) = decode_id(bytes)?;
        let (lock, rest) = decode_id(rest)?;
        let (base_offset, partition) = rest.split_first_chunk()?;
        Some(Self {
            file,
            lock,
            base_offset: Offset::from_be_bytes(*base_offset),
            partition: String::from_utf8(partition.to_vec()).ok()?,
        })
    }
}

pub(super) fn decode_id(bytes: &[u8]) -> Option<(FileId, &[u8])> {
    let (inode, rest) = bytes.split_first_chunk()?;
    let (created_ns, rest) = rest.split_first_chunk()?;
    let id = FileId {
        inode: u64::from_be_bytes(*inode),
        created_ns: u64::from_be_bytes(*created_ns),
    };
    Some((id, rest))
}

/// `<topic id>/<topic>-<partition>`: a topic that is created again under its name gets no ranges of its predecessor.
pub(super) fn partition_name(directory: &Path) -> Option<String> {
    let metadata = std::fs::read_to_string(directory.join(PARTITION_METADATA)).ok()?;
    let mut lines = metadata.lines();
    let topic_id = lines.find_map(|line| line.strip_prefix("topic_id:"))?;
    let name = directory.file_name()?.to_str()?;
    Some(format!("{}/{name}", topic_id.trim()))
}
