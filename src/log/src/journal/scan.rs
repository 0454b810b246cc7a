//! Finds the valid frames in one file of the journal, also behind a corrupt one.
//!
//! A frame is written only after the one before it is durable. So a valid frame of the same turn
//! behind an invalid one proves that the invalid one is corrupt, and no torn tail.
//!
//! Remains of earlier turns follow the last frame, and their records may contain any bytes, even those
//! of a frame. A frame behind a gap therefore counts only if it begins with the identity of a known
//! file, which no client can guess.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use super::frame::{self, Entry, FRAME_HEADER_BYTES, FRONT_BYTES, Turn};
use crate::durability::FileId;

/// The search reads so many bytes at a time.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Frame {
    turn: Turn,
    /// Its place in the file, with the header.
    pub bytes: Range<u64>,
    pub entries: Vec<Entry>,
}

/// The frames of the newest turn in a file.
#[derive(Debug)]
pub(super) struct Scan {
    pub name: &'static str,
    pub file: File,
    length: u64,
    /// In the order in which they were written.
    pub frames: Vec<Frame>,
}

impl Scan {
    /// Reads the frames up to the first invalid one.
    pub fn begin(name: &'static str, file: File) -> io::Result<Self> {
        let mut scan = Self {
            name,
            length: file.metadata()?.len(),
            file,
            frames: Vec::new(),
        };
        scan.read_adjacent()?;
        Ok(scan)
    }

    /// The turn of the last frame; generation 0 without a frame.
    pub fn turn(&self) -> Turn {
        self.frames.last().map_or_default(|f| f.turn)
    }

    /// The files that the frames name. The first frame counts even if it is invalid, because no
    /// record can lie in its place.
    pub fn files(&self) -> impl Iterator<Item = FileId> {
        let mut front = [0; FRONT_BYTES];
        let read = self.file.read_exact_at(&mut front, 0);
        let first = read.map(|()| frame::first_files(&front));
        let entries = self.frames.iter().flat_map(|frame| &frame.entries);
        let files = entries.map(|entry| entry.file);
        files.chain(first.unwrap_or_default())
    }

    /// Adds the frames behind invalid ones. `known` are the files that such a frame may begin with.
    pub fn search(&mut self, known: &HashSet<FileId>) -> io::Result<()> {
        while let Some(frame) = self.next_behind_gap(known) {
            if frame.turn.generation > self.turn().generation {
                // The disk has lost the write that began the turn.
                self.frames.clear();
            }
            self.frames.push(frame);
            self.read_adjacent()?;
        }
        Ok(())
    }

    fn end(&self) -> u64 {
        self.frames.last().map_or(0, |frame| frame.bytes.end)
    }

    fn read_adjacent(&mut self) -> io::Result<()> {
        while let Some(frame) = self.frame_at(self.end())? {
            if !self.frames.is_empty() && frame.turn.generation != self.turn().generation {
                break;
            }
            self.frames.push(frame);
        }
        Ok(())
    }

    /// Skips bytes that cannot be read: a block whose write has failed may be unreadable.
    fn next_behind_gap(&self, known: &HashSet<FileId>) -> Option<Frame> {
        let generation = self.turn().generation;
        let is_candidate = |front: &[u8]| {
            let header = front.first_chunk().and_then(frame::read_header);
            header.is_some_and(|(turn, _)| turn.generation >= generation)
                && frame::first_files(front).iter().any(|f| known.contains(f))
        };
        let mut starts = (self.end()..self.length).step_by(CHUNK_BYTES);
        starts.find_map(|start| {
            let left = usize::try_from(self.length.saturating_sub(start)).unwrap_or(usize::MAX);
            // Chunks overlap, and zeros follow the last one, so that each position has a whole front.
            let mut chunk = vec![0; left.min(CHUNK_BYTES) + FRONT_BYTES - 1];
            let length = left.min(chunk.len());
            let filled = chunk.get_mut(..length)?;
            self.file.read_exact_at(filled, start).ok()?;
            let fronts = (start..).zip(chunk.windows(FRONT_BYTES));
            let mut candidates = fronts.filter(|(_, front)| is_candidate(front));
            candidates.find_map(|(position, _)| self.frame_at(position).ok()?)
        })
    }

    fn frame_at(&self, position: u64) -> io::Result<Option<Frame>> {
        let mut header = [0; FRAME_HEADER_BYTES];
        let start = position.saturating_add(FRAME_HEADER_BYTES as u64);
        if start > self.length {
            return Ok(None);
        }
        self.file.read_exact_at(&mut header, position)?;
        let Some((turn, length)) = frame::read_header(&header) else {
            return Ok(None);
        };
        let end = start.saturating_add(length);
        if end > self.length {
            return Ok(None);
        }
        let mut entries = vec![0; length as usize];
        self.file.read_exact_at(&mut entries, start)?;
        Ok(frame::read_entries(&header, &entries).map(|entries| Frame {
            turn,
            bytes: position..end,
            entries,
        }))
    }
}
