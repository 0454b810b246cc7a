//! The files of one partition's deleted segments, until its next segments are written over them.
//!
//! A spare stays in its partition's directory. So it never holds the records of another topic, and
//! it goes wherever that directory goes.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use strandline_platform::{detach_pages, rename};
use strandline_types::Offset;
use uuid::Uuid;

use super::end_mark::EndMark;
use super::marker::Marker;
use super::{PAGE_BYTES, RecycledFile};
use crate::checkpoint::sync_directory;
use crate::error::LogError;
use crate::freeing::free;
use crate::journal::JournalRanges;
use crate::segment::{Segment, file_name};

/// The extension of a spare. Kafka gives it to the file of a deleted segment too.
pub(super) const SPARE: &str = "log.deleted";
/// A reuse costs four flushes, which a smaller file does not earn back.
const MIN_BYTES: u64 = 256 << 10;
const MAX_SPARES: usize = 64;
/// Beyond the first spare, a partition keeps only those that it will fill in this time: two rounds of
/// retention, by default. Operators who shorten a retention expect their space back.
const HORIZON: Duration = Duration::from_secs(600);
/// A partition without appends for so long returns the space of its old bytes.
const MAX_IDLE: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Spare {
    path: PathBuf,
    bytes: u64,
    deleted_at: Instant,
    /// [`Segment::came_back`], which the segment and each response that sends its file hold.
    readers: Weak<AtomicBool>,
    ranges: JournalRanges,
}

impl Spare {
    fn is_read(&self) -> bool {
        self.readers.strong_count() > 0
    }

    /// Opens the file. From now on, no write or truncation changes bytes that a socket refers to.
    fn open_detached(&self) -> io::Result<File> {
        let file = File::options().read(true).write(true).open(&self.path)?;
        // Another name is most likely that of a backup.
        if file.metadata()?.nlink() != 1 || self.path.is_symlink() {
            return Err(ErrorKind::ResourceBusy.into());
        }
        detach_pages(&file)?;
        Ok(file)
    }

    fn reuse(&self, directory: &Path, base_offset: Offset) -> io::Result<RecycledFile> {
        let file = self.open_detached()?;
        let capacity = (self.bytes - self.bytes % PAGE_BYTES).saturating_sub(PAGE_BYTES);
        let marker = Marker::new(directory, base_offset, Uuid::new_v4());
        let mut page = EndMark::default().encode(marker.salt);
        page.resize(PAGE_BYTES as usize, 0);
        file.set_len(capacity + PAGE_BYTES)?;
        file.write_all_at(&page, capacity)?;
        file.sync_data()?;
        File::create(&marker.path)?;
        sync_directory(directory)
            .and_then(|()| rename(&self.path, &file_name(directory, base_offset, "log")))
            .inspect_err(|_| marker.remove())?;
        Ok(RecycledFile::new(marker, capacity))
    }

    fn remove(&self) -> io::Result<()> {
        let file = (!self.is_read()).then(|| self.open_detached().ok());
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => file.flatten().into_iter().for_each(free),
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Spares {
    /// How long old bytes may stay after their deletion. `None`: no file is recycled.
    max_age: Option<Duration>,
    /// Oldest first.
    files: VecDeque<Spare>,
    /// The deletion of the segment whose file the active one has.
    active_deleted_at: Option<Instant>,
    rolled_at: Instant,
    /// The time between the last two rolls.
    fill_time: Duration,
    /// The log end offset at the last review, and when it was first seen.
    seen_end: (Offset, Instant),
    /// Segments up to this base offset get new files. A copy of the log directory tells two files
    /// that had the same name apart by their times of creation.
    fresh_until: Offset,
    /// The log is being closed, or a reuse has failed for a reason that will not pass.
    has_ended: bool,
}

impl Spares {
    pub fn new(now: Instant) -> Self {
        Self {
            max_age: None,
            files: VecDeque::new(),
            active_deleted_at: None,
            rolled_at: now,
            fill_time: Duration::MAX,
            seen_end: (0, now),
            fresh_until: 0,
            has_ended: false,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|spare| spare.bytes).sum()
    }

    pub fn review(&mut self, max_age: Option<Duration>, log_end_offset: Offset, now: Instant) {
        if self.seen_end.0 != log_end_offset {
            self.seen_end = (log_end_offset, now);
        }
        let is_busy = now.saturating_duration_since(self.seen_end.1) < MAX_IDLE;
        self.max_age = max_age.filter(|_| is_busy && !self.has_ended);
    }

    pub fn forbid(&mut self) {
        self.max_age = None;
    }

    fn is_expired(&self, deleted_at: Instant, now: Instant) -> bool {
        let age = now.saturating_duration_since(deleted_at);
        self.max_age.is_none_or(|max_age| age >= max_age)
    }

    pub fn has_expired_spare(&self, now: Instant) -> bool {
        let oldest = self.files.front();
        oldest.is_some_and(|spare| self.is_expired(spare.deleted_at, now))
            || self.files.len() > self.needed_spares(now)
    }

    /// The spares that the partition will have written over in time, at its present pace.
    fn needed_spares(&self, now: Instant) -> usize {
        let filling = now.saturating_duration_since(self.rolled_at);
        let segments_in =
            |time: Duration| time.div_duration_f64(self.fill_time.max(filling)) as usize;
        // The active segment is filled first.
        let in_time = self.max_age.map_or(0, segments_in).saturating_sub(1);
        in_time.min(segments_in(HORIZON).clamp(1, MAX_SPARES))
    }

    pub fn has_expired_active(&self, active: &Segment, now: Instant) -> bool {
        let is_expired = |deleted_at| self.is_expired(deleted_at, now);
        active.recycled.is_recycled() && self.active_deleted_at.is_none_or(is_expired)
    }

    pub fn remove_expired(&mut self, now: Instant) -> Result<(), LogError> {
        while self.has_expired_spare(now)
            && let Some(spare) = self.files.front()
        {
            spare.remove().map_err(LogError::io(&spare.path))?;
            self.files.pop_front();
        }
        Ok(())
    }

    /// No later review allows recycling.
    pub fn end(&mut self) {
        self.has_ended = true;
    }

    /// Precedes the truncation of a log that ends at `log_end_offset`.
    pub fn note_truncation(&mut self, log_end_offset: Offset) {
        self.fresh_until = self.fresh_until.max(log_end_offset);
    }

    /// Removes the files of a segment, but keeps its log if the partition will have written over
    /// it in time.
    pub fn delete(&mut self, segment: &Segment, now: Instant) -> Result<(), LogError> {
        let is_kept = self.files.len() < self.needed_spares(now)
            && segment.bytes() >= MIN_BYTES
            && is_on_own_disk(segment);
        if is_kept {
            segment.remove_offset_index()?;
            let path = file_name(segment.directory(), segment.base_offset, SPARE);
            if rename(&segment.log_path, &path).is_ok() {
                self.files.push_back(Spare {
                    path,
                    bytes: segment.bytes(),
                    deleted_at: now,
                    readers: Arc::downgrade(&segment.came_back),
                    ranges: JournalRanges::of(segment),
                });
            }
        }
        segment.remove_files()
    }

    /// At a roll: gives a spare the name of the new segment, if one is free.
    pub fn take(
        &mut self,
        directory: &Path,
        base_offset: Offset,
        now: Instant,
    ) -> Option<RecycledFile> {
        self.fill_time = now.saturating_duration_since(self.rolled_at);
        self.rolled_at = now;
        let is_free = |spare: &Spare| {
            !self.is_expired(spare.deleted_at, now) && !spare.is_read() && !spare.ranges.may_exist()
        };
        let index = self.files.iter().position(is_free);
        let index = index.filter(|_| base_offset > self.fresh_until)?;
        let spare = self.files.remove(index)?;
        match spare.reuse(directory, base_offset) {
            Ok(file) => {
                self.active_deleted_at = Some(spare.deleted_at);
                Some(file)
            }
            // If the disk is at fault, the new file reports that.
            Err(error) => {
                tracing::debug!(path = %spare.path.display(), %error, "a file is not recycled");
                self.has_ended |= matches!(
                    error.kind(),
                    ErrorKind::Unsupported | ErrorKind::InvalidInput
                );
                if spare.remove().is_err() {
                    // The next review tries again, and reports the error.
                    self.has_ended = true;
                    self.max_age = None;
                    self.files.push_front(spare);
                }
                None
            }
        }
    }
}

/// The owner knows only the free space of the log directory's own disk.
fn is_on_own_disk(segment: &Segment) -> bool {
    let log_dir = segment.directory().parent().map(fs::metadata);
    log_dir.is_some_and(|found| found.is_ok_and(|metadata| metadata.dev() == segment.device()))
}
