//! Reads a journal: the ranges of each file that no cut has withdrawn, and the names of the files.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::frame::{self, Change, Entry, FRAME_HEADER_BYTES, Turn};
use super::name::{NAMES_FILE, SegmentName};
use super::{MOST_BYTES, NAMES};
use crate::durability::FileId;

/// A range of a segment, and where the journal has its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub position: u64,
    length: u64,
    /// Index of the journal's file.
    journal: usize,
    at: u64,
}

impl Range {
    pub fn end(&self) -> u64 {
        self.position.saturating_add(self.length)
    }
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The journal's files with their names, the older one first.
    files: Vec<(&'static str, File)>,
    /// In the order in which they were written.
    pub ranges: HashMap<FileId, Vec<Range>>,
    pub names: HashMap<FileId, SegmentName>,
}

impl Contents {
    /// `None` where the directory has no journal.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        let mut found = Vec::new();
        for name in NAMES {
            let file = match File::open(directory.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            let (turn, entries) = read_frames(&file)?;
            found.push((turn, entries, name, file));
        }
        found.sort_by_key(|(turn, ..)| turn.generation);
        let Some(needed_from) = found.iter().map(|(turn, ..)| turn.needed_from).max() else {
            return Ok(None);
        };
        let mut contents = Self::default();
        for (journal, (turn, entries, name, file)) in found.into_iter().enumerate() {
            contents.files.push((name, file));
            // A file that is not needed any more may be overwritten in part, and lack the cuts of its ranges.
            if turn.generation >= needed_from {
                for (start, entry) in entries {
                    contents.note(start, entry, journal)?;
                }
            }
        }
        contents.ranges.retain(|_, ranges| !ranges.is_empty());
        Ok(Some(contents))
    }

    /// The names of the journal's files, the older one first.
    pub fn file_names(&self) -> impl Iterator<Item = &'static str> {
        self.files.iter().map(|(name, _)| *name)
    }

    pub fn bytes(&self, range: &Range) -> io::Result<Vec<u8>> {
        let (_, file) = self
            .files
            .get(range.journal)
            .ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; range.length.min(MOST_BYTES) as usize];
        file.read_exact_at(&mut bytes, range.at)?;
        Ok(bytes)
    }

    fn note(&mut self, start: u64, entry: Entry, journal: usize) -> io::Result<()> {
        let Change::Appended { length, at } = entry.change else {
            let ranges = self.ranges.entry(entry.file).or_default();
            ranges.retain(|range| range.position < entry.position);
            for range in ranges {
                range.length = range.length.min(entry.position - range.position);
            }
            return Ok(());
        };
        let range = Range {
            position: entry.position,
            length: u64::from(length),
            journal,
            at: start.saturating_add(at),
        };
        if entry.file != NAMES_FILE {
            self.ranges.entry(entry.file).or_default().push(range);
        } else if let Some(name) = SegmentName::decode(&self.bytes(&range)?) {
            self.names.insert(name.file, name);
        }
        Ok(())
    }
}

/// The last turn that a file tells of, and its entries with the position of their frame's entries.
fn read_frames(journal: &File) -> io::Result<(Turn, Vec<(u64, Entry)>)> {
    let end = journal.metadata()?.len();
    let (mut position, mut last, mut all) = (0u64, None::<Turn>, Vec::new());
    let mut entries = Vec::new();
    loop {
        let mut header = [0; FRAME_HEADER_BYTES];
        let start = position.saturating_add(FRAME_HEADER_BYTES as u64);
        if start > end {
            break;
        }
        journal.read_exact_at(&mut header, position)?;
        let Some((of, length)) = frame::read_header(&header) else {
            break;
        };
        let next = start.saturating_add(length);
        if next > end || last.is_some_and(|last| last.generation != of.generation) {
            break;
        }
        entries.resize(length as usize, 0);
        journal.read_exact_at(&mut entries, start)?;
        let Some(found) = frame::read_entries(&header, &entries) else {
            break;
        };
        last = Some(of);
        all.extend(found.into_iter().map(|entry| (start, entry)));
        position = next;
    }
    Ok((last.unwrap_or_default(), all))
}
