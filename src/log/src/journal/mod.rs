//! The flush journal of a log directory: one write and one flush make appends to many segments durable.
//!
//! To flush a file that has grown is a commit of the file system, and an append to six partitions needs six of them. The
//! journal takes the appended ranges of all segments instead, one behind the other, into a file that is written again and
//! again and therefore does not grow. Large appends are flushed where they are: writing them twice would cost more.
//!
//! A segment that the journal has taken may keep its appends in a write buffer ([`crate::write_buffer`]). The end of a
//! turn writes the buffer and flushes the segment.
//!
//! Crash consistency. A range that was acknowledged is in its segment's own file or in the journal. [`replay`] writes the
//! ranges of the journal into the segments before any log is opened, and then removes the journal. Two files take turns;
//! one is written over only when all segments of which it has ranges were flushed behind its last range. Ranges are
//! found by the identity of their file, so that renames do not matter, and in a copy of the directory by its name. A
//! truncated segment gets a *cut* in the journal before anything is appended: otherwise old ranges would come back
//! behind the truncation. Segments on another file system stay out of the journal ([`crate::file_systems`]).

#[cfg(test)]
mod buffer_tests;
mod contents;
mod copied;
#[cfg(test)]
mod corruption_tests;
mod file;
mod frame;
#[cfg(all(test, target_os = "linux"))]
mod linked_tests;
mod loss;
mod moved;
mod name;
mod removed;
mod replay;
#[cfg(test)]
mod replay_tests;
mod scan;
mod segment_file;
mod settling;
#[cfg(test)]
mod settling_tests;
#[cfg(test)]
pub(crate) mod shortage_tests;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;

use crate::durability::{Durability, FileId};
use crate::error::{LogError, is_full, same};
use crate::file_systems::FileSystem;
use crate::flush::SegmentFlush;
use crate::log_dir::LogDir;
use crate::segment::Segment;
use crate::write_buffer::{WriteBuffers, before_flush};
use file::{JournalFile, remove};
use frame::{FrameWriter, Turn};
use name::{NAME_ENTRY_BYTES, SegmentName};
use settling::Settling;

pub use moved::check_moved_partitions;
pub(crate) use removed::RemovedSegments;
pub(crate) use replay::replay;

/// The two files, which take turns.
const NAMES: [&str; 2] = ["flush-journal-0", "flush-journal-1"];
/// The same from level 5 on. An earlier release replays and removes the journal before it finds the
/// level too high, and would lose the ranges of recycled segments.
const LEVEL_5_NAMES: [&str; 2] = ["flush-journal-2", "flush-journal-3"];
/// The longest range, and the ranges of one frame together.
const MOST_BYTES: u64 = 1 << 20;
/// A turn of a file ends after this and [`TURN_TIME_EACH`] for each segment, or when the file has [`MOST_BYTES`] for each.
const TURN_TIME: Duration = Duration::from_millis(100);
const TURN_TIME_EACH: Duration = Duration::from_millis(10);
/// The flush of a segment writes about this much besides its records. While a turn has fewer bytes
/// for each segment, it does not end before [`THIN_TURN_TIME`].
const FLUSH_OVERHEAD_BYTES: u64 = 16 << 10;
const THIN_TURN_TIME: Duration = Duration::from_secs(10);
/// A journal takes at most this share of its disk.
const SHARE_OF_DISK: u64 = 64;

/// The journal of one log directory. One thread flushes.
#[derive(Clone, Debug)]
pub struct FlushJournal(Arc<Mutex<Journal>>);

impl FlushJournal {
    /// The journal of a directory, with at most so many bytes. With 0, segments are always flushed themselves.
    pub fn new(directory: &LogDir, bytes: u64) -> Self {
        Self(Arc::new_cyclic(|itself| {
            Mutex::new(Journal::new(directory, bytes, itself.clone()))
        }))
    }

    /// From now on the journal also names its segments, so that a copy of the directory can replay it. Names need
    /// `strandline.version` 3.
    pub fn name_segments(&mut self) {
        let mut journal = self.0.lock();
        journal.names_segments = true;
    }

    /// As [`FlushJournal::name_segments`], and the segments that the journal takes keep small appends in
    /// memory. Their files are complete after [`FlushJournal::write_buffers`] or a flush of their own.
    pub fn buffer_appends(&mut self) {
        let mut journal = self.0.lock();
        // Without names, a copy of the directory could not replay the only copy of a record.
        journal.names_segments = true;
        journal.buffers_appends = true;
    }

    /// Only at level 5 does the journal take recycled segments. A change removes the journal as
    /// [`FlushJournal::clear`] does, because its files get other names.
    #[doc(hidden)]
    pub fn set_level_5(&mut self, has_level_5: bool) -> Result<(), LogError> {
        let mut journal = self.0.lock();
        if journal.has_level_5 != has_level_5 {
            journal.clear()?;
            journal.has_level_5 = has_level_5;
        }
        Ok(())
    }

    /// Extends [`FlushJournal::buffer_appends`] to segments that bypass the journal for now.
    #[doc(hidden)]
    pub fn buffer_appends_to(&self, segments: &[Arc<Segment>]) {
        for segment in segments.iter().filter(|s| !s.buffer.is_enabled()) {
            let journal = self.0.lock();
            // A later commit may take the buffered bytes, and must be able to name them.
            if journal.buffers_appends
                && journal.file_system.has(segment.device())
                && SegmentName::of(segment, journal.lock).is_some()
            {
                segment.buffer.enable(&journal.buffers);
            }
        }
    }

    /// Writes all buffered appends into their segments, without a flush.
    pub fn write_buffers(&self) -> Result<(), LogError> {
        let buffers = self.0.lock().buffers.clone();
        buffers.write_all()
    }

    /// Makes all bytes of `segments`, which lie in this directory, durable, and the names of new segments.
    ///
    /// An error is final for the directory: after a failed flush the kernel may drop the dirty pages, so a second flush
    /// that succeeds proves nothing. The exception is [`LogError::postpones_flush`].
    pub fn flush(&mut self, segments: &[Arc<Segment>]) -> Result<(), LogError> {
        let others = self.commit(segments)?;
        others.into_iter().try_for_each(SegmentFlush::run)
    }

    /// As [`FlushJournal::flush`], but returns the flushes of the segments that the journal has not
    /// taken. The caller runs them, on any thread.
    pub fn commit(&mut self, segments: &[Arc<Segment>]) -> Result<Vec<SegmentFlush>, LogError> {
        self.0.lock().commit(segments)
    }

    /// Makes all segments durable in their own files and removes the journal.
    pub fn clear(&mut self) -> Result<(), LogError> {
        self.0.lock().clear()
    }

    /// Flushes the file system beside commits. These then wait in [`FlushJournal::clear`] only for
    /// the bytes that are written meanwhile.
    #[doc(hidden)]
    pub fn prepare_clear(&self) -> Result<(), LogError> {
        let directory = self.0.lock().directory.clone();
        FileSystem::watch(&directory).sync()
    }

    /// The age of the oldest bytes that the files may have. A short turn leaves those of a longer one behind it.
    pub fn age(&self) -> Option<Duration> {
        self.0.lock().created.map(|created| created.elapsed())
    }

    /// No turn ends by time in the next commit, however slow the machine is.
    #[cfg(test)]
    pub(crate) fn restart_clock(&self) {
        self.0.lock().began = Instant::now();
    }

    #[cfg(test)]
    pub(crate) fn wait_for_turn(&self) {
        self.0.lock().settled().unwrap();
    }
}

/// Makes the truncation of a segment durable, in its file and in the journal that may have ranges of it. Waits for a
/// flush that is in flight.
pub(crate) fn flush_truncation(segment: &Arc<Segment>) -> Result<(), LogError> {
    // The file first: with the cut alone, a crash could leave a file of the old length that lacks the ranges.
    segment.sync().map_err(LogError::io(&segment.log_path))?;
    let Some(journal) = segment.durability.journal() else {
        return Ok(());
    };
    let mut journal = FlushJournal(journal);
    let segments = std::slice::from_ref(segment);
    let flushed = match journal.flush(segments) {
        // Without a journal, there is nothing to cut.
        Err(error) if error.postpones_flush() => {
            journal.clear().and_then(|()| journal.flush(segments))
        }
        flushed => flushed,
    };
    flushed.map_err(|error| cut_is_missing(error, segment))
}

/// Nothing repeats a cut, so one that cannot be recorded fails the directory.
fn cut_is_missing(error: LogError, segment: &Segment) -> LogError {
    if error.postpones_flush() {
        error.unfinished(segment.directory())
    } else {
        error
    }
}

/// Withdraws the ranges of a segment whose file is durably gone. A copy of the directory would give them to the next
/// segment of its name.
pub(crate) fn forget_segment(segment: &Segment) -> Result<(), LogError> {
    let Some(journal) = segment.durability.journal().map(FlushJournal) else {
        return Ok(());
    };
    let (mut journal, id) = (journal.0.lock(), segment.file_id());
    if !journal.has_ranges(id) {
        return Ok(());
    }
    let turn = journal.frame_turn();
    journal.frame.begin(turn);
    journal.frame.cut(id, 0);
    match journal.write() {
        Ok(true) => Ok(()),
        Err(error) if !error.postpones_flush() => Err(error),
        _ => {
            let cleared = journal.clear();
            cleared.map_err(|error| cut_is_missing(error, segment))
        }
    }
}

/// Whether a journal has ranges of `segment` that its own file may lack.
pub(crate) fn is_journaled(segment: &Segment) -> bool {
    let journal = segment.durability.journal().map(FlushJournal);
    journal.is_some_and(|journal| journal.0.lock().has_ranges(segment.file_id()))
}

/// The ranges that a journal may have of a file, also after its segment is gone.
#[derive(Debug)]
pub(crate) struct JournalRanges {
    file: FileId,
    durability: Arc<Durability>,
}

impl JournalRanges {
    pub fn of(segment: &Segment) -> Self {
        Self {
            file: segment.file_id(),
            durability: segment.durability.clone(),
        }
    }

    /// Waits for an ordinary commit, but not for a journal that flushes the whole file system.
    pub fn may_exist(&self) -> bool {
        self.durability.journal().is_some_and(|journal| {
            let journal = journal.try_lock_for(Duration::from_millis(20));
            journal.is_none_or(|journal| journal.has_ranges(self.file))
        })
    }
}

/// The state of a [`FlushJournal`]. The flusher shares it with owners that truncate a segment.
#[derive(Debug)]
pub(crate) struct Journal {
    itself: Weak<Mutex<Journal>>,
    directory: PathBuf,
    file_system: FileSystem,
    /// The identity of the directory's lock file.
    lock: FileId,
    names_segments: bool,
    buffers_appends: bool,
    has_level_5: bool,
    buffers: Arc<WriteBuffers>,
    /// The files whose names the active file has.
    named: HashSet<FileId>,
    /// Bytes of each of the two files. Only cuts are written behind it.
    limit: u64,
    /// The file that is written.
    active: Option<JournalFile>,
    /// The file that was written before.
    other: Option<JournalFile>,
    /// The first write since the files were removed.
    created: Option<Instant>,
    /// The bytes that are written of the active file.
    position: u64,
    /// When its turn began.
    began: Instant,
    /// Rises when the files change places: frames of an earlier turn lie behind those of this one.
    generation: u64,
    /// The segments of which the active file has ranges. A segment that is gone has no file any more, or one that nobody opens.
    segments: HashMap<FileId, Weak<Segment>>,
    /// The files of which the other file has ranges.
    earlier: HashSet<FileId>,
    /// The flush of segments after which the other file may be written over.
    settling: Settling,
    frame: FrameWriter,
}

impl Journal {
    fn new(directory: &LogDir, bytes: u64, itself: Weak<Mutex<Self>>) -> Self {
        let limit = bytes.min(directory.space.total_bytes() / SHARE_OF_DISK) / 2;
        Self {
            itself,
            directory: directory.path.clone(),
            file_system: FileSystem::watch(&directory.path),
            lock: directory.lock_id,
            names_segments: false,
            buffers_appends: false,
            has_level_5: false,
            buffers: WriteBuffers::new(limit / 2),
            named: HashSet::new(),
            limit,
            active: None,
            other: None,
            created: None,
            position: 0,
            began: Instant::now(),
            generation: 1,
            segments: HashMap::new(),
            earlier: HashSet::new(),
            settling: Settling::default(),
            frame: FrameWriter::default(),
        }
    }

    fn has_ranges(&self, file: FileId) -> bool {
        self.segments.contains_key(&file) || self.earlier.contains(&file)
    }

    fn has_files(&self) -> bool {
        self.active.is_some() || self.other.is_some()
    }

    fn commit(&mut self, segments: &[Arc<Segment>]) -> Result<Vec<SegmentFlush>, LogError> {
        let committed = self.commit_frames(segments);
        if committed.is_err() {
            // The names may have been in the frame that was not written.
            self.named.clear();
        }
        committed
    }

    fn commit_frames(&mut self, segments: &[Arc<Segment>]) -> Result<Vec<SegmentFlush>, LogError> {
        let (mut group, mut bytes, mut others) = (Vec::new(), 0u64, Vec::new());
        for flush in segments.iter().map(SegmentFlush::begin) {
            // A segment stays recycled for a moment after the level was lowered.
            let exceeds_level = !self.has_level_5 && flush.segment.recycled.is_recycled();
            if exceeds_level || !self.file_system.has(flush.segment.device()) {
                others.push(flush);
                continue;
            }
            let journaled = flush.journaled_bytes();
            bytes = bytes.saturating_add(journaled.unwrap_or(0));
            if bytes > MOST_BYTES {
                others.extend(self.commit_frame(std::mem::take(&mut group))?);
                bytes = journaled.unwrap_or(0);
            }
            if journaled != Some(0) {
                group.push(flush);
            }
        }
        others.extend(self.commit_frame(group)?);
        Ok(others)
    }

    /// Writes one frame: the small appends, and the truncations of the others, which it returns.
    fn commit_frame(&mut self, flushes: Vec<SegmentFlush>) -> Result<Vec<SegmentFlush>, LogError> {
        if self.settling.has_ended() {
            self.settled()?;
        }
        let (small, mut others): (Vec<_>, Vec<_>) = flushes
            .into_iter()
            .partition(|f| f.journaled_bytes().is_some());
        let mut journaled = Vec::new();
        let is_taken = self.takes(&small)?;
        self.frame.begin(self.frame_turn());
        if is_taken {
            for f in small {
                // Before the bytes are read, so that a truncation of these bytes finds the journal.
                f.segment.durability.set_journal(&self.itself);
                self.name(&f.segment);
                match self
                    .frame
                    .append(&f.segment, f.began.end.unwrap_or(f.end), f.end)
                {
                    Ok(()) => journaled.push(f),
                    // The bytes went while they were read.
                    Err(_) if f.was_truncated() => others.push(f),
                    Err(error) => {
                        return Err(LogError::io(&f.segment.log_path)(before_flush(error)));
                    }
                }
            }
        } else {
            others.extend(small);
        }
        for f in &others {
            let id = f.segment.file_id();
            let is_new = f.segment.new_in_directory.load(Ordering::Acquire);
            if is_new && self.has_ranges(id) {
                // The file system gave a removed file's inode to this one within a tick of its clock.
                self.named.remove(&id);
                self.frame.cut(id, 0);
            } else if let Some(cut) = f.began.cut
                && f.began.is_journaled
                && self.has_files()
            {
                self.frame.cut(id, cut);
            }
        }
        if !self.frame.is_empty() && !self.write()? {
            // The disk has no room for the frame. Without a journal, there is nothing to cut either.
            self.clear()?;
            others.append(&mut journaled);
        }
        for f in journaled {
            f.segment.durability.flushed(&f.began, f.end, true);
            if self.buffers_appends && self.named.contains(&f.segment.file_id()) {
                f.segment.buffer.enable(&self.buffers);
            }
            let segment = Arc::downgrade(&f.segment);
            self.segments.insert(f.segment.file_id(), segment);
        }
        Ok(others)
    }

    /// Adds the name of a segment to the frame, once in each turn.
    fn name(&mut self, segment: &Segment) {
        let id = segment.file_id();
        if self.names_segments
            && !self.named.contains(&id)
            && let Some(name) = SegmentName::of(segment, self.lock)
        {
            self.frame.name(&name);
            self.named.insert(id);
        }
    }

    /// Whether the journal takes what was appended to these segments. Where the file that is written is full, the other one
    /// takes its place, unless it may still be needed.
    fn takes(&mut self, appends: &[SegmentFlush]) -> Result<bool, LogError> {
        let segments = appends.len() as u64;
        let bytes: u64 = appends
            .iter()
            .filter_map(SegmentFlush::journaled_bytes)
            .sum();
        if bytes == 0 {
            return Ok(false);
        }
        let names = if self.names_segments { segments } else { 0 };
        let names_bytes = names.saturating_mul(NAME_ENTRY_BYTES);
        let frame = frame::bytes_with_headers(bytes, segments).saturating_add(names_bytes);
        let is_full = self.position.saturating_add(frame) > self.limit;
        if frame > self.limit {
            return Ok(false);
        }
        if is_full || self.should_turn() {
            if self.settling.is_complete() {
                return self.turn();
            }
            self.settling.resume()?;
        }
        Ok(!is_full)
    }

    /// The turn as frames name it: the file that was written before may still be needed.
    fn frame_turn(&self) -> Turn {
        Turn {
            generation: self.generation,
            needed_from: self.generation.saturating_sub(1),
        }
    }

    /// Whether the segments are flushed though the journal is not full: little by little, because the journal waits while the
    /// disk writes much at once.
    fn should_turn(&self) -> bool {
        let segments = u32::try_from(self.segments.len()).unwrap_or(u32::MAX);
        let large = MOST_BYTES.saturating_mul(u64::from(segments));
        let mut long = TURN_TIME.saturating_add(TURN_TIME_EACH.saturating_mul(segments));
        if self.position < FLUSH_OVERHEAD_BYTES.saturating_mul(u64::from(segments)) {
            long = long.max(THIN_TURN_TIME);
        }
        self.position > large || self.position > 0 && self.began.elapsed() > long
    }

    /// Lets the other file take the place of the one that is written, whose segments are flushed. Returns whether there was room
    /// on the disk.
    fn turn(&mut self) -> Result<bool, LogError> {
        // Said before the other file is written over: a crash may leave a part of its old frames.
        self.frame.begin(Turn {
            generation: self.generation,
            needed_from: self.generation,
        });
        if !self.write()? {
            return Ok(false);
        }
        self.earlier = self.segments.keys().copied().collect();
        self.named.clear();
        let segments = self.segments.drain().map(|(_, segment)| segment);
        self.settling.begin(segments.collect())?;
        std::mem::swap(&mut self.active, &mut self.other);
        self.generation += 1;
        self.position = 0;
        self.began = Instant::now();
        Ok(true)
    }

    /// Waits for the flush of segments that is under way.
    fn settled(&mut self) -> Result<(), LogError> {
        self.settling.wait(&self.directory)
    }

    /// Writes the frame and flushes it. Returns whether there was room on the disk.
    fn write(&mut self) -> Result<bool, LogError> {
        let [_, name] = self.file_names();
        self.created.get_or_insert_with(Instant::now);
        let active = &mut self.active;
        let frame = self.frame.bytes();
        let mut writing = || {
            if let Some(file) = active {
                return file.append(frame, self.position);
            }
            let file = JournalFile::create(&self.directory.join(name), self.limit)?;
            self.file_system.sync_names()?;
            active.insert(file).append(frame, self.position)
        };
        match writing() {
            Err(error) if is_full(&error) => return Ok(false),
            written => written.map_err(|e| LogError::io(&self.directory.join(name))(e))?,
        }
        self.position += frame.len() as u64;
        Ok(true)
    }

    /// The names of the other file and of the active one.
    fn file_names(&self) -> [&'static str; 2] {
        let [even, odd] = if self.has_level_5 {
            LEVEL_5_NAMES
        } else {
            NAMES
        };
        if self.generation.is_multiple_of(2) {
            [odd, even]
        } else {
            [even, odd]
        }
    }

    fn clear(&mut self) -> Result<(), LogError> {
        // Commits would wait for one flush after the other, and that of the file system covers them all.
        self.settling.interrupt(&self.directory)?;
        self.named.clear();
        self.buffers.write_all()?;
        if !self.has_files() {
            self.created = None;
            return Ok(());
        }
        self.file_system.sync()?;
        self.settling.flush_recycled(self.segments.values())?;
        // A journal whose removal is postponed keeps its age, so that the next check repeats the removal.
        self.created = None;
        self.settling = Settling::default();
        let names = self.file_names();
        (self.active, self.other) = (None, None);
        self.segments.clear();
        self.earlier.clear();
        self.position = 0;
        self.generation += 1;
        let removed = remove(&self.directory, &self.file_system, names);
        // Nothing repeats the removal, and a later journal must not meet these files.
        removed.map_err(|error| LogError::io(&self.directory)(same(&error)))
    }
}
