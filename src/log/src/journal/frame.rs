//! The format of the flush journal: frames, one for each flush. Integers are big endian.
//!
//! A frame is `STRJRNL1`, generation u64, the lowest generation that is still needed u64, length of the entries u32, CRC-32C
//! u32 of these 28 bytes and the CRC-32C of the entries; then the entries. An entry is inode u64, creation time in ns u64,
//! position u64, length u32, and as many bytes of the file, which lie at that position.
//! The length 0xffffffff has no bytes behind it: the file was truncated at the position. Entries for inode 0 hold names
//! (`name.rs`). `scan.rs` decides where the frames of a file end.

use std::io;

use strandline_wire::batch::crc32c;

use super::MOST_BYTES;
use super::name::{NAMES_FILE, SegmentName, decode_id};
use crate::durability::FileId;
use crate::segment::Segment;

const MAGIC: [u8; 8] = *b"STRJRNL1";
pub(super) const FRAME_HEADER_BYTES: usize = 32;
const ENTRY_HEADER_BYTES: usize = 28;
const FILE_ID_BYTES: usize = 16;
/// The bytes of a frame that [`first_files`] reads.
pub(super) const FRONT_BYTES: usize = FRAME_HEADER_BYTES + ENTRY_HEADER_BYTES + 2 * FILE_ID_BYTES;
const CUT: u32 = u32::MAX;

/// The change of a file that an entry records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Bytes were appended; they stand in the journal `at` bytes behind the start of the frame's entries.
    Appended {
        length: u32,
        at: u64,
    },
    Truncated,
}

/// An entry of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub file: FileId,
    pub position: u64,
    pub change: Change,
}

/// Bytes of a frame, at most, that has so many bytes of so many segments.
pub(super) fn bytes_with_headers(bytes: u64, segments: u64) -> u64 {
    // Each may have been truncated, too.
    let headers = segments.saturating_mul(2 * ENTRY_HEADER_BYTES as u64);
    bytes
        .saturating_add(headers)
        .saturating_add(FRAME_HEADER_BYTES as u64)
}

/// The turn of a frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Turn {
    pub generation: u64,
    /// The ranges of all earlier generations are in their segments.
    pub needed_from: u64,
}

impl Turn {
    /// Whether this is the last frame of its turn, behind which the other file is written over.
    pub fn has_ended(self) -> bool {
        self.needed_from == self.generation
    }
}

/// Builds one frame after the other in the same buffer.
#[derive(Debug, Default)]
pub(super) struct FrameWriter {
    turn: Turn,
    /// The header, which is filled in at the end, and the entries.
    buffer: Vec<u8>,
}

impl FrameWriter {
    pub fn begin(&mut self, turn: Turn) {
        self.turn = turn;
        self.buffer.clear();
        self.buffer.resize(FRAME_HEADER_BYTES, 0);
    }

    fn entry(&mut self, file: FileId, position: u64, length: u32) {
        self.buffer.extend(file.inode.to_be_bytes());
        self.buffer.extend(file.created_ns.to_be_bytes());
        self.buffer.extend(position.to_be_bytes());
        self.buffer.extend(length.to_be_bytes());
    }

    /// The bytes `from..end` of a segment, at most [`MOST_BYTES`].
    pub fn append(&mut self, segment: &Segment, from: u64, end: u64) -> io::Result<()> {
        let before = self.buffer.len();
        let length = end.saturating_sub(from).min(MOST_BYTES);
        self.entry(segment.file_id(), from, length as u32);
        let at = self.buffer.len();
        self.buffer.resize(at.saturating_add(length as usize), 0);
        let read = segment.read_at(self.buffer.get_mut(at..).unwrap_or_default(), from);
        if read.is_err() {
            self.buffer.truncate(before);
        }
        read
    }

    pub fn name(&mut self, name: &SegmentName) {
        let bytes = name.encode();
        self.entry(NAMES_FILE, 0, bytes.len() as u32);
        self.buffer.extend(bytes);
    }

    pub fn cut(&mut self, file: FileId, position: u64) {
        self.entry(file, position, CUT);
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.len() <= FRAME_HEADER_BYTES
    }

    /// The whole frame.
    pub fn bytes(&mut self) -> &[u8] {
        let entries = self.buffer.get(FRAME_HEADER_BYTES..).unwrap_or_default();
        let header = header(self.turn, entries);
        if let Some(front) = self.buffer.first_chunk_mut() {
            *front = header;
        }
        &self.buffer
    }
}

fn header(turn: Turn, entries: &[u8]) -> [u8; FRAME_HEADER_BYTES] {
    let length = entries.len() as u32;
    let (generation, needed_from) = (
        turn.generation.to_be_bytes(),
        turn.needed_from.to_be_bytes(),
    );
    let fields = [&MAGIC[..], &generation, &needed_from, &length.to_be_bytes()];
    let mut front = fields.concat();
    let sum = crc32c(&[&front[..], &crc32c(entries).to_be_bytes()].concat());
    front.extend(sum.to_be_bytes());
    let mut header = [0; FRAME_HEADER_BYTES];
    for (to, from) in header.iter_mut().zip(front) {
        *to = from;
    }
    header
}

/// The turn of a frame and the length of its entries, by its header.
pub(super) fn read_header(header: &[u8; FRAME_HEADER_BYTES]) -> Option<(Turn, u64)> {
    let rest = header.strip_prefix(&MAGIC)?;
    let (generation, rest) = rest.split_first_chunk()?;
    let (needed_from, rest) = rest.split_first_chunk()?;
    let (length, _) = rest.split_first_chunk()?;
    let turn = Turn {
        generation: u64::from_be_bytes(*generation),
        needed_from: u64::from_be_bytes(*needed_from),
    };
    Some((turn, u64::from(u32::from_be_bytes(*length))))
}

/// The entries of a frame, if its checksum is right.
pub(super) fn read_entries(found: &[u8; FRAME_HEADER_BYTES], entries: &[u8]) -> Option<Vec<Entry>> {
    let (turn, _) = read_header(found)?;
    if header(turn, entries) != *found {
        return None;
    }
    split_entries(entries)
}

/// The files that the first entry of a frame names: its own, or the segment and the lock file of a
/// name. Verifies nothing.
pub(super) fn first_files(front: &[u8]) -> Vec<FileId> {
    let id_at = |at: usize| Some(decode_id(front.get(at..)?)?.0);
    let name = FRAME_HEADER_BYTES + ENTRY_HEADER_BYTES;
    let files = match id_at(FRAME_HEADER_BYTES) {
        Some(NAMES_FILE) => [id_at(name), id_at(name + FILE_ID_BYTES)],
        own => [own, None],
    };
    files.into_iter().flatten().collect()
}

/// The entries of a frame, if their lengths add up.
pub(super) fn split_entries(entries: &[u8]) -> Option<Vec<Entry>> {
    let mut all = Vec::new();
    let mut rest = entries;
    while !rest.is_empty() {
        let (inode, behind) = rest.split_first_chunk()?;
        let (created, behind) = behind.split_first_chunk()?;
        let (position, behind) = behind.split_first_chunk()?;
        let (length, behind) = behind.split_first_chunk()?;
        let length = u32::from_be_bytes(*length);
        let at = (entries.len() - behind.len()) as u64;
        let (change, behind) = if length == CUT {
            (Change::Truncated, behind)
        } else {
            let behind = behind.get(length as usize..)?;
            (Change::Appended { length, at }, behind)
        };
        all.push(Entry {
            file: FileId {
                inode: u64::from_be_bytes(*inode),
                created_ns: u64::from_be_bytes(*created),
            },
            position: u64::from_be_bytes(*position),
            change,
        });
        rest = behind;
    }
    Some(all)
}
