//! The state of an active segment's file while that file is recycled, and its trim.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use strandline_types::sync::Mutex;

use super::PAGE_BYTES;
use super::end_mark::{EndMark, Prefix, SLOT_BYTES, SLOTS};
use super::marker::Marker;
use crate::segment::Segment;

static ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];

/// Does nothing for an ordinary file.
#[derive(Debug, Default)]
pub(crate) struct RecycledFile {
    /// The bytes in front of the page of marks; 0 for an ordinary file. Network threads read it.
    capacity: AtomicU64,
    /// Locked during the write of a mark.
    marks: Mutex<Option<Box<Marks>>>,
}

#[derive(Debug)]
struct Marks {
    marker: Marker,
    last: EndMark,
    /// The slot that later writes use.
    slot: u64,
    /// The slot has a mark that no flush has covered yet.
    is_slot_used: bool,
}

impl RecycledFile {
    /// Slot 0 of the file has the mark of an empty segment.
    pub(super) fn new(marker: Marker, capacity: u64) -> Self {
        let marks = Marks {
            marker,
            last: EndMark::default(),
            slot: 1,
            is_slot_used: false,
        };
        Self {
            capacity: AtomicU64::new(capacity),
            marks: Mutex::new(Some(Box::new(marks))),
        }
    }

    /// `None` for an ordinary file.
    pub fn capacity(&self) -> Option<u64> {
        Some(self.capacity.load(Ordering::Acquire)).filter(|bytes| *bytes > 0)
    }

    pub fn is_recycled(&self) -> bool {
        self.capacity().is_some()
    }

    /// Whether the segment may reach this size without a trim.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.capacity().is_none_or(|capacity| bytes <= capacity)
    }

    /// The bytes that must follow a write which ends at `end`.
    pub fn padding(&self, end: u64) -> Option<IoSlice<'static>> {
        let length = end.next_multiple_of(PAGE_BYTES).saturating_sub(end);
        let zeros = ZEROS.get(..length as usize);
        zeros
            .filter(|_| length > 0 && self.is_recycled())
            .map(IoSlice::new)
    }

    /// Follows the write of `pieces` at the end of the segment. After an error, they are old bytes.
    pub fn mark(&self, file: &File, pieces: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let Some(capacity) = self.capacity() else {
            return Ok(());
        };
        let Some(marks) = &mut *self.marks.lock() else {
            return Ok(());
        };
        debug_assert_eq!(position, marks.last.written.bytes);
        let extend = |prefix: Prefix, piece: &IoSlice<'_>| prefix.extended(piece);
        let mark = EndMark {
            written: pieces.iter().fold(marks.last.written, extend),
            ..marks.last
        };
        debug_assert!(mark.written.bytes <= capacity);
        let at = capacity + marks.slot * SLOT_BYTES;
        file.write_all_at(&mark.encode(marks.marker.salt), at)?;
        marks.last = mark;
        marks.is_slot_used = true;
        Ok(())
    }

    /// Runs a flush of the file. Only one runs at a time.
    pub fn flush_with(&self, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let covered = self.marks.lock().as_mut().map(|marks| {
            // An acknowledgement will rely on this mark, so later writes must leave it alone.
            if std::mem::take(&mut marks.is_slot_used) {
                marks.slot = (marks.slot + 1) % SLOTS;
            }
            marks.last.written
        });
        flush()?;
        if let Some((marks, covered)) = self.marks.lock().as_mut().zip(covered) {
            marks.last.durable = covered;
        }
        Ok(())
    }
}

impl Segment {
    /// The bytes of a deleted segment that lie behind the end of this one.
    pub(crate) fn old_bytes(&self) -> u64 {
        let capacity = self.recycled.capacity().unwrap_or(0);
        capacity.saturating_sub(self.bytes())
    }

    /// Makes a recycled file an ordinary one, durably. Only the log's owner calls this.
    pub(crate) fn trim(&self) -> io::Result<()> {
        if !self.recycled.is_recycled() {
            return Ok(());
        }
        let file = self.file()?;
        // Without the marks, a start could not tell old bytes from those that the disk has not got yet.
        self.sync()?;
        file.set_len(self.bytes())?;
        self.recycled.capacity.store(0, Ordering::Release);
        let marks = self.recycled.marks.lock().take();
        self.durability.flush_with(|| file.sync_data())?;
        marks.inspect(|marks| marks.marker.remove());
        Ok(())
    }
}
