//! Writes compacted segments beside the old ones: log, indexes and aborted transactions, all flushed at the end.
//!
//! A group of old segments becomes one new segment where it fits. Nothing says that the output is smaller than the input: a
//! delete horizon lengthens a batch, and another compressor may do worse (KAFKA-20036). A batch that would make a segment too
//! large therefore begins another one.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use strandline_types::{NO_TIMESTAMP, Offset, TimestampMs};
use strandline_wire::batch::{BatchHeader, placeholder};

use super::plan::CompactionRules;
use super::swap::{CleanedFiles, cleaned_name};
use crate::error::LogError;
use crate::index::{
    EntrySpacing, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, offset_entry_bytes, time_entry_bytes,
};
use crate::segment::{Segment, TIME_INDEX, TRANSACTION_INDEX};
use crate::transaction_index::{AbortedTransaction, encode_transaction_index};

const LOG_BUFFER_BYTES: usize = 256 << 10;
const INDEX_BUFFER_BYTES: usize = 16 << 10;
/// A file is flushed each time that it has grown by so much, because the flushes of producers wait for this one.
const FLUSHED_BYTES: u64 = 256 << 10;
/// The disk is left to others for so many times as long as a flush took, at most [`LONGEST_PAUSE`].
const SHARE_OF_OTHERS: u32 = 4;
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Compacted segments, flushed, that may take the place of the segments from which they were made. Dropping the value
/// removes them.
#[derive(Debug)]
pub struct CleanedGroup {
    pub(crate) inputs: Vec<CleanedInput>,
    pub(crate) files: CleanedFiles,
}

/// A segment in the state in which it was read.
#[derive(Debug)]
pub(crate) struct CleanedInput {
    pub segment: Arc<Segment>,
    bytes: u64,
    truncations: u64,
}

impl CleanedInput {
    fn new(segment: &Arc<Segment>) -> Self {
        Self {
            segment: segment.clone(),
            truncations: segment.durability.now().truncations,
            bytes: segment.bytes(),
        }
    }

    /// Whether `segment` is the one that was read, and still has the same batches.
    pub fn is(&self, segment: &Arc<Segment>) -> bool {
        Arc::ptr_eq(&self.segment, segment)
            && segment.bytes() == self.bytes
            && segment.durability.now().truncations == self.truncations
    }
}

/// A file that grows to its end and is then flushed.
#[derive(Debug)]
struct OutputFile {
    path: PathBuf,
    writer: BufWriter<File>,
    bytes: u64,
    flushed: u64,
}

impl OutputFile {
    fn create(
        directory: &Path,
        base_offset: Offset,
        extension: &str,
        buffer: usize,
    ) -> Result<Self, LogError> {
        let path = cleaned_name(directory, base_offset, extension);
        let file = File::create(&path).map_err(LogError::io(&path))?;
        Ok(Self {
            path,
            writer: BufWriter::with_capacity(buffer, file),
            bytes: 0,
            flushed: 0,
        })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), LogError> {
        let mut write = || -> io::Result<()> {
            self.writer.write_all(bytes)?;
            self.bytes += bytes.len() as u64;
            if self.bytes - self.flushed >= FLUSHED_BYTES {
                self.writer.flush()?;
                let began = Instant::now();
                self.writer.get_ref().sync_data()?;
                let pause = began.elapsed().saturating_mul(SHARE_OF_OTHERS);
                std::thread::sleep(pause.min(LONGEST_PAUSE));
                self.flushed = self.bytes;
            }
            Ok(())
        };
        write().map_err(LogError::io(&self.path))
    }

    fn finish(mut self, modified: SystemTime) -> Result<(), LogError> {
        let mut flush = || -> io::Result<()> {
            self.writer.flush()?;
            let file = self.writer.get_ref();
            // Records without a timestamp age from this time on.
            file.set_modified(modified)?;
            file.sync_all()
        };
        flush().map_err(LogError::io(&self.path))
    }
}

/// One new segment while it is written.
#[derive(Debug)]
struct OutputSegment {
    directory: PathBuf,
    base_offset: Offset,
    log: OutputFile,
    offsets: OutputFile,
    times: OutputFile,
    aborted: Option<OutputFile>,
    spacing: EntrySpacing,
    /// The largest timestamp, and the last offset of the first batch that has it.
    newest: (TimestampMs, Offset),
    indexed_ms: TimestampMs,
}

impl OutputSegment {
    fn create(
        directory: &Path,
        base_offset: Offset,
        rules: &CompactionRules,
    ) -> Result<Self, LogError> {
        let create =
            |extension, buffer| OutputFile::create(directory, base_offset, extension, buffer);
        Ok(Self {
            directory: directory.to_path_buf(),
            base_offset,
            log: create("log", LOG_BUFFER_BYTES)?,
            offsets: create("index", INDEX_BUFFER_BYTES)?,
            times: create(TIME_INDEX, INDEX_BUFFER_BYTES)?,
            aborted: None,
            spacing: EntrySpacing::new(rules.index_interval_bytes, 0),
            newest: (NO_TIMESTAMP, base_offset),
            indexed_ms: NO_TIMESTAMP,
        })
    }

    /// Whether so many bytes of log and of indexes may be added, up to `last_offset`.
    fn has_room(
        &self,
        bytes: u64,
        index_bytes: [u64; 2],
        last_offset: Offset,
        rules: &CompactionRules,
    ) -> bool {
        let [offset_bytes, time_bytes] = index_bytes;
        let index_limit = u64::from(rules.segment_index_bytes);
        let span = last_offset.saturating_sub(self.base_offset);
        self.log.bytes.saturating_add(bytes) <= rules.segment_bytes
            && self.offsets.bytes.saturating_add(offset_bytes) <= index_limit
            && self.times.bytes.saturating_add(time_bytes) <= index_limit
            && span <= i64::from(i32::MAX)
    }

    fn relative(&self, offset: Offset) -> u32 {
        let relative = offset.saturating_sub(self.base_offset).max(0);
        u32::try_from(relative).unwrap_or(u32::MAX)
    }

    fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), LogError> {
        let position = self.log.bytes;
        if header.newest_timestamp() > self.newest.0 {
            self.newest = (header.newest_timestamp(), header.last_offset());
        }
        if self.spacing.passes(batch.len() as u64) {
            let relative = self.relative(header.last_offset());
            let entry = offset_entry_bytes(relative, position as u32);
            self.offsets.write(&entry)?;
            self.index_time()?;
        }
        self.log.write(batch)
    }

    fn index_time(&mut self) -> Result<(), LogError> {
        let (newest_ms, offset) = self.newest;
        if newest_ms > self.indexed_ms {
            self.indexed_ms = newest_ms;
            let entry = time_entry_bytes(newest_ms, self.relative(offset));
            self.times.write(&entry)?;
        }
        Ok(())
    }

    fn note_aborted(&mut self, transaction: &AbortedTransaction) -> Result<(), LogError> {
        let entry = encode_transaction_index(&[*transaction]);
        if let Some(aborted) = &mut self.aborted {
            return aborted.write(&entry);
        }
        let mut aborted = OutputFile::create(
            &self.directory,
            self.base_offset,
            TRANSACTION_INDEX,
            INDEX_BUFFER_BYTES,
        )?;
        aborted.write(&entry)?;
        self.aborted = Some(aborted);
        Ok(())
    }

    fn finish(mut self, modified: SystemTime) -> Result<(), LogError> {
        self.index_time()?;
        if let Some(aborted) = self.aborted {
            aborted.finish(modified)?;
        }
        self.offsets.finish(modified)?;
        self.times.finish(modified)?;
        self.log.finish(modified)
    }
}

/// The new segments of a group while they are written.
#[derive(Debug)]
pub(super) struct GroupWriter {
    directory: PathBuf,
    rules: CompactionRules,
    inputs: Vec<CleanedInput>,
    files: CleanedFiles,
    output: OutputSegment,
    /// When the newest of the inputs was written to.
    last_append_ms: TimestampMs,
    last_read: Option<BatchHeader>,
    end_offset: Offset,
    /// Of all finished segments.
    finished_bytes: u64,
    has_new_batches: bool,
}

impl GroupWriter {
    /// Begins a group with the segment that is read next.
    pub fn begin(first: &Arc<Segment>, rules: &CompactionRules) -> Result<Self, LogError> {
        let directory = first.directory();
        let mut files = CleanedFiles::new(directory);
        files.add(first.base_offset);
        Ok(Self {
            directory: directory.to_path_buf(),
            rules: *rules,
            output: OutputSegment::create(directory, first.base_offset, rules)?,
            inputs: vec![CleanedInput::new(first)],
            files,
            last_append_ms: first.last_append_ms(),
            last_read: None,
            end_offset: first.base_offset,
            finished_bytes: 0,
            has_new_batches: false,
        })
    }

    /// Takes the next segment into the group if there is room for all of it behind what was written.
    pub fn takes(&mut self, segment: &Arc<Segment>, end_offset: Offset) -> bool {
        let indexes = [
            segment
                .offset_index
                .0
                .bytes()
                .saturating_add(OFFSET_ENTRY_BYTES),
            segment
                .time_index
                .0
                .bytes()
                .saturating_add(TIME_ENTRY_BYTES),
        ];
        let (bytes, last_offset) = (segment.bytes(), end_offset.saturating_sub(1));
        let has_room = self
            .output
            .has_room(bytes, indexes, last_offset, &self.rules);
        if has_room {
            self.inputs.push(CleanedInput::new(segment));
            self.last_append_ms = self.last_append_ms.max(segment.last_append_ms());
        }
        has_room
    }

    /// Notes a batch that was read, whatever becomes of it.
    pub fn note_read(&mut self, header: &BatchHeader) {
        self.last_read = Some(*header);
    }

    /// Writes a batch whose bytes are new.
    pub fn write_new(&mut self, batch: &[u8]) -> Result<(), LogError> {
        let header = BatchHeader::decode(batch).map_err(|error| LogError::Damaged {
            path: self.directory.clone(),
            reason: error.to_string(),
        })?;
        self.has_new_batches = true;
        self.write(&header, batch)
    }

    pub fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), LogError> {
        let indexes = [OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES];
        let (bytes, last_offset) = (batch.len() as u64, header.last_offset());
        let has_room = self
            .output
            .has_room(bytes, indexes, last_offset, &self.rules);
        if !has_room && self.output.log.bytes > 0 {
            // Each segment begins where the one before it ends: recovery takes a gap between two for lost records.
            self.files.add(self.end_offset);
            let next = OutputSegment::create(&self.directory, self.end_offset, &self.rules)?;
            let full = std::mem::replace(&mut self.output, next);
            self.finished_bytes += full.log.bytes;
            full.finish(self.modified())?;
        }
        self.end_offset = header.end_offset();
        self.output.write(header, batch)
    }

    /// Notes an aborted transaction whose marker was written last.
    pub fn note_aborted(&mut self, transaction: &AbortedTransaction) -> Result<(), LogError> {
        self.output.note_aborted(transaction)
    }

    /// Flushes the group. `None` if the segments are as they were.
    pub fn finish(mut self) -> Result<Option<CleanedGroup>, LogError> {
        if let Some(last) = self
            .last_read
            .filter(|last| last.end_offset() > self.end_offset)
        {
            // Otherwise the log would lose its end offset, or a start after a crash the end of this group.
            let batch = placeholder(&last);
            self.write(&BatchHeader::decode(&batch).unwrap_or(last), &batch)?;
        }
        let bytes = self.finished_bytes + self.output.log.bytes;
        let is_same = match self.inputs.as_slice() {
            [input] => input.bytes == bytes && !self.has_new_batches,
            _ => false,
        };
        if is_same {
            return Ok(None);
        }
        let modified = self.modified();
        self.output.finish(modified)?;
        Ok(Some(CleanedGroup {
            inputs: self.inputs,
            files: self.files,
        }))
    }

    fn modified(&self) -> SystemTime {
        let since = u64::try_from(self.last_append_ms).unwrap_or(0);
        let modified = UNIX_EPOCH.checked_add(Duration::from_millis(since));
        modified.unwrap_or(UNIX_EPOCH)
    }
}
