//! Reads a journal: the ranges of each file that no cut has withdrawn, the names of the files,
//! and the places where frames are corrupt.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::frame::{Change, Entry, FRAME_HEADER_BYTES};
use super::name::{NAMES_FILE, SegmentName};
use super::scan::Scan;
use super::segment_file::segment_files;
use super::{LEVEL_5_NAMES, MOST_BYTES, NAMES};
use crate::durability::FileId;

/// A longer gap has more than one frame.
const LONGEST_GAP_BYTES: u64 = 4 * MOST_BYTES;

/// Bytes of the journal that were valid frames when their appends were acknowledged.
#[derive(Debug)]
struct Gap {
    /// Index of the journal's file.
    journal: usize,
    position: u64,
    /// `None` where no valid frame follows in the same file.
    length: Option<u64>,
}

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
    gaps: Vec<Gap>,
}

impl Contents {
    /// `None` where the directory has no journal. Beside that of level 5, another one can only be
    /// from a later run of an earlier release. Its ranges come first, because a replay never
    /// displaces a batch.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        match Self::read_named(directory, NAMES)? {
            None => Self::read_named(directory, LEVEL_5_NAMES),
            found => Ok(found),
        }
    }

    pub fn read_named(directory: &Path, names: [&'static str; 2]) -> io::Result<Option<Self>> {
        let scans = scan_files(directory, names)?;
        let Some(newest) = scans.last().map(Scan::turn) else {
            return Ok(None);
        };
        let mut contents = Self::default();
        let is_pair = scans.len() == NAMES.len();
        for (journal, scan) in scans.into_iter().enumerate() {
            let turn = scan.turn();
            contents.files.push((scan.name, scan.file));
            let mut position = 0;
            // A file that is not needed any more may be overwritten in part, and lack the cuts of its ranges.
            let is_needed = turn.generation >= newest.needed_from;
            for frame in scan.frames.into_iter().filter(|_| is_needed) {
                if frame.bytes.start > position {
                    contents.note_gap(journal, position, Some(frame.bytes.start - position));
                }
                position = frame.bytes.end;
                let start = frame.bytes.start.saturating_add(FRAME_HEADER_BYTES as u64);
                for entry in frame.entries {
                    contents.note(start, entry, journal)?;
                }
            }
            // A turn begins only when the last frame of the turn before is durable.
            let is_whole = is_needed && turn.has_ended();
            if is_pair && journal == 0 && !newest.has_ended() && !is_whole {
                contents.note_gap(journal, position, None);
            }
        }
        contents.ranges.retain(|_, ranges| !ranges.is_empty());
        Ok(Some(contents))
    }

    /// The names of the journal's files, the older one first.
    pub fn file_names(&self) -> impl Iterator<Item = &'static str> {
        self.files.iter().map(|(name, _)| *name)
    }

    /// The file and the position of the first corrupt frame.
    pub fn corruption(&self) -> Option<(&'static str, u64)> {
        let gap = self.gaps.first()?;
        Some((self.files.get(gap.journal)?.0, gap.position))
    }

    /// The bytes of each corrupt place; `None` for one that cannot be a single frame.
    pub fn corrupt_bytes(&self) -> impl Iterator<Item = Option<Vec<u8>>> {
        self.gaps.iter().map(|gap| {
            let length = gap.length.filter(|length| *length <= LONGEST_GAP_BYTES)?;
            let mut bytes = vec![0; length as usize];
            let (_, file) = self.files.get(gap.journal)?;
            file.read_exact_at(&mut bytes, gap.position).ok()?;
            Some(bytes)
        })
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

    fn note_gap(&mut self, journal: usize, position: u64, length: Option<u64>) {
        self.gaps.push(Gap {
            journal,
            position,
            length,
        });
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
            let ranges = self.ranges.entry(entry.file).or_default();
            if !self.gaps.is_empty() && ranges.last().is_some_and(|r| r.end() > range.position) {
                // A corrupt frame had a cut. The segment was flushed then, so it needs no earlier range.
                ranges.clear();
            }
            ranges.push(range);
        } else if let Some(name) = SegmentName::decode(&self.bytes(&range)?) {
            self.names.insert(name.file, name);
        }
        Ok(())
    }
}

/// The files of the journal, the older one first.
fn scan_files(directory: &Path, names: [&'static str; 2]) -> io::Result<Vec<Scan>> {
    let mut scans = Vec::new();
    for name in names {
        match File::open(directory.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => scans.push(Scan::begin(name, opened?)?),
        }
    }
    if scans.is_empty() {
        return Ok(scans);
    }
    let segments = segment_files(directory)?.into_iter().map(|file| file.id);
    let known = segments.chain(scans.iter().flat_map(Scan::files));
    let known: HashSet<_> = known.filter(|file| file.created_ns != 0).collect();
    for scan in &mut scans {
        scan.search(&known)?;
    }
    scans.sort_by_key(|scan| scan.turn().generation);
    Ok(scans)
}
