//! A segment: the `.log` file, its indexes, and the facts about it that readers need.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use strandline_platform::blocks_read_by_thread;
use strandline_types::{NO_TIMESTAMP, Offset, TimestampMs};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader};

use crate::checked::CheckedBytes;
use crate::disk_reads::reaches_disk;
use crate::disk_waits::read_exact_at;
use crate::durability::{Durability, FileId};
use crate::error::LogError;
use crate::index::{OffsetIndex, TimeIndex};
use crate::open_files::PooledFile;
use crate::recycling::RecycledFile;
use crate::transaction_index::TransactionIndex;
use crate::write_buffer::WriteBuffer;

/// A segment of a partition. The owner of the log appends; any thread may read the first `bytes` bytes.
#[derive(Debug)]
pub struct Segment {
    pub base_offset: Offset,
    pub log_path: PathBuf,
    log: PooledFile,
    pub(crate) buffer: WriteBuffer,
    pub(crate) recycled: RecycledFile,
    pub(crate) offset_index: OffsetIndex,
    pub(crate) time_index: TimeIndex,
    pub(crate) transaction_index: TransactionIndex,
    /// Length of the valid part of the log file, with the write buffer.
    bytes: AtomicU64,
    /// The end of the last append of this process; 0 after a truncation.
    appended_end_offset: AtomicI64,
    pub(crate) checked: CheckedBytes,
    max_timestamp_ms: AtomicI64,
    /// Last offset of the batch with that timestamp.
    offset_of_max_timestamp: AtomicI64,
    /// Wall clock at the first append in this process, or the file's modification time.
    pub(crate) first_append_ms: AtomicI64,
    /// Wall clock at the last append, or the file's modification time.
    last_append_ms: AtomicI64,
    pub(crate) durability: Arc<Durability>,
    /// The directory entry of this segment is not yet known to be durable.
    pub(crate) new_in_directory: AtomicBool,
    /// Bytes that were checked may have come from the disk again.
    pub(crate) came_back: Arc<AtomicBool>,
    /// The directory is about to lose its name, or has lost it.
    pub(crate) leaves_its_name: AtomicBool,
    /// The name of its partition in the flush journal, once that has read it from the directory.
    pub(crate) partition_name: OnceLock<Box<str>>,
    /// A look-up met an index entry that does not fit the log.
    pub(crate) index_is_wrong: AtomicBool,
    /// The batches end below the next segment, and no other replica has confirmed that gap yet.
    pub(crate) is_short: AtomicBool,
}

/// A sealed segment for the code that copies it: paths, offsets, sizes; nothing of the log's own state.
#[derive(Clone, Debug)]
pub struct SealedSegment {
    pub base_offset: Offset,
    /// Exclusive.
    pub end_offset: Offset,
    pub bytes: u64,
    pub max_timestamp_ms: TimestampMs,
    /// When the segment was last written to, by the broker's clock.
    pub last_append_ms: TimestampMs,
    pub log_path: PathBuf,
    pub offset_index_path: PathBuf,
    pub time_index_path: PathBuf,
    pub transaction_index_path: PathBuf,
    /// The producer state at `end_offset`, which is where the next segment begins.
    pub producer_snapshot_path: PathBuf,
}

/// The page cache reads and drops pages by runs of neighbours.
const PROBE_BYTES: usize = 128 << 10;

/// Whether bytes of a file are in the page cache, looked at in steps of [`PROBE_BYTES`].
pub fn is_cached(file: impl AsFd, position: u64, length: u64) -> bool {
    let is_there = |at| matches!(strandline_platform::read_cached(&file, &mut [0], at), Ok(1));
    let end = position.saturating_add(length);
    // A probe of a missing page starts its read, and succeeds if the disk is fast enough.
    let blocks = blocks_read_by_thread();
    (position..end).step_by(PROBE_BYTES).all(is_there)
        && (length == 0 || is_there(end.saturating_sub(1)))
        && blocks_read_by_thread() == blocks
}

pub(crate) const TIME_INDEX: &str = "timeindex";
pub(crate) const TRANSACTION_INDEX: &str = "txnindex";
/// The extensions of a segment's files.
pub(crate) const EXTENSIONS: [&str; 5] =
    ["log", "index", TIME_INDEX, TRANSACTION_INDEX, "snapshot"];

/// A file of a segment, for tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentFileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
}

impl SegmentFileKind {
    pub fn of(file_name: &str) -> Option<Self> {
        match file_name.rsplit_once('.')?.1 {
            "log" => Some(Self::Log),
            "index" => Some(Self::OffsetIndex),
            TIME_INDEX => Some(Self::TimeIndex),
            TRANSACTION_INDEX => Some(Self::TransactionIndex),
            _ => None,
        }
    }
}

/// `00000000000000000042.<extension>` in `directory`.
pub(crate) fn file_name(directory: &Path, base_offset: Offset, extension: &str) -> PathBuf {
    directory.join(format!("{base_offset:020}.{extension}"))
}

impl Segment {
    /// Opens the segment at `base_offset`, creating its files if they are not there.
    #[expect(
        clippy::disallowed_methods,
        reason = "a file without a time of its own counts as written now"
    )]
    pub(crate) fn open(directory: &Path, base_offset: Offset) -> Result<Self, LogError> {
        let log_path = file_name(directory, base_offset, "log");
        let new = !log_path.exists();
        let log = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&log_path)
            .map_err(LogError::io(&log_path))?;
        let metadata = log.metadata().map_err(LogError::io(&log_path))?;
        let log = PooledFile::new(&log_path, log).map_err(LogError::io(&log_path))?;
        if new {
            log.note_unsent();
        }
        let index_path = file_name(directory, base_offset, "index");
        let time_path = file_name(directory, base_offset, TIME_INDEX);
        let offset_index = OffsetIndex::open(&index_path).map_err(LogError::io(&index_path))?;
        let time_index = TimeIndex::open(&time_path).map_err(LogError::io(&time_path))?;
        let transaction_path = file_name(directory, base_offset, TRANSACTION_INDEX);
        let transaction_index = TransactionIndex::open(&transaction_path);
        let transaction_index = transaction_index.map_err(LogError::io(&transaction_path))?;
        let last_time = time_index.last().map_err(LogError::io(&time_path))?;
        let (max_timestamp, relative) = last_time.unwrap_or((NO_TIMESTAMP, 0));
        // Where the file system has no such time, the segment counts as new: its records must not expire early.
        let modified = metadata.modified().unwrap_or_else(|_| SystemTime::now());
        let modified = modified
            .duration_since(UNIX_EPOCH)
            .map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX));
        Ok(Self {
            base_offset,
            bytes: AtomicU64::new(metadata.len()),
            appended_end_offset: AtomicI64::new(0),
            checked: CheckedBytes::none_of(metadata.len()),
            log_path,
            log,
            buffer: WriteBuffer::default(),
            recycled: RecycledFile::default(),
            offset_index,
            time_index,
            transaction_index,
            max_timestamp_ms: AtomicI64::new(max_timestamp),
            offset_of_max_timestamp: AtomicI64::new(base_offset + i64::from(relative)),
            first_append_ms: AtomicI64::new(modified),
            last_append_ms: AtomicI64::new(modified),
            durability: Arc::default(),
            new_in_directory: AtomicBool::new(new),
            came_back: Arc::default(),
            leaves_its_name: AtomicBool::new(false),
            partition_name: OnceLock::new(),
            index_is_wrong: AtomicBool::new(false),
            is_short: AtomicBool::new(false),
        })
    }

    /// The empty segment that is written over this one's file.
    pub(crate) fn into_recycled(self, recycled: RecycledFile) -> Self {
        self.note_unsent();
        Self {
            recycled,
            bytes: AtomicU64::new(0),
            checked: CheckedBytes::none_of(0),
            new_in_directory: AtomicBool::new(true),
            ..self
        }
    }

    /// The same segment, read and written through another file handle.
    #[cfg(test)]
    pub(crate) fn with_file(self, log: File) -> Self {
        let log = PooledFile::new(&self.log_path, log).unwrap();
        // Otherwise the pool may close the handle and open the file again for reading and writing.
        log.keep_open().unwrap();
        Self { log, ..self }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    /// Largest record timestamp, −1 where none is known.
    pub fn max_timestamp_ms(&self) -> TimestampMs {
        self.max_timestamp_ms.load(Ordering::Acquire)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.log_path.parent().unwrap_or(Path::new("."))
    }

    pub(crate) fn note_append(&self, now_ms: TimestampMs) {
        self.last_append_ms.store(now_ms, Ordering::Release);
    }

    /// When the segment was last written to, by the broker's clock.
    pub(crate) fn last_append_ms(&self) -> TimestampMs {
        self.last_append_ms.load(Ordering::Acquire)
    }

    pub(crate) fn file(&self) -> io::Result<Arc<File>> {
        self.log.get()
    }

    /// The file, for a response that the kernel sends from the page cache.
    pub(crate) fn file_to_send(&self) -> io::Result<Arc<File>> {
        self.log.get_to_send()
    }

    /// This process has written the file, and no response has referred to it.
    pub(crate) fn note_unsent(&self) {
        self.log.note_unsent();
    }

    pub(crate) fn file_id(&self) -> FileId {
        self.log.id
    }

    /// The file system of the log file.
    pub(crate) fn device(&self) -> u64 {
        self.log.device
    }

    /// Keeps the log open although its name is about to go.
    pub(crate) fn keep_open(&self) -> Result<(), LogError> {
        self.leaves_its_name.store(true, Ordering::Release);
        self.log.keep_open().map_err(LogError::io(&self.log_path))
    }

    /// Makes bytes that were written at the end visible to readers.
    pub(crate) fn publish_bytes(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Release);
    }

    /// Follows [`Segment::publish_bytes`].
    pub(crate) fn publish_end_offset(&self, end_offset: Offset) {
        self.appended_end_offset
            .store(end_offset, Ordering::Release);
    }

    /// A flush that begins after this call covers the segment's records below the result.
    #[doc(hidden)]
    pub fn appended_end_offset(&self) -> Offset {
        self.appended_end_offset.load(Ordering::Acquire)
    }

    pub(crate) fn note_timestamp(&self, timestamp_ms: i64, last_offset: Offset) {
        if timestamp_ms > self.max_timestamp_ms() {
            self.max_timestamp_ms.store(timestamp_ms, Ordering::Release);
            self.offset_of_max_timestamp
                .store(last_offset, Ordering::Release);
        }
    }

    /// (largest timestamp, last offset of the batch that has it)
    pub fn max_timestamp_and_offset(&self) -> (TimestampMs, Offset) {
        (
            self.max_timestamp_ms(),
            self.offset_of_max_timestamp.load(Ordering::Acquire),
        )
    }

    /// `offset` as indexes write it. A segment rolls before its offsets leave this range.
    pub(crate) fn relative(&self, offset: Offset) -> u32 {
        let relative = offset.saturating_sub(self.base_offset).max(0);
        u32::try_from(relative).unwrap_or(u32::MAX)
    }

    /// Adds the entries that Kafka adds to both indexes for the batch at `position` that ends with `last_offset`.
    pub(crate) fn push_index_entries(&self, last_offset: Offset, position: u64) -> io::Result<()> {
        self.offset_index
            .push(self.relative(last_offset), position as u32)?;
        self.push_time_entry()
    }

    /// Before the first records of the segment.
    pub(crate) fn make_indexes(&self) -> io::Result<()> {
        self.offset_index.0.make()?;
        self.time_index.0.make()
    }

    pub(crate) fn push_time_entry(&self) -> io::Result<()> {
        let (timestamp, offset) = self.max_timestamp_and_offset();
        if timestamp == NO_TIMESTAMP {
            return Ok(());
        }
        self.time_index.push(timestamp, self.relative(offset))
    }

    /// Writes the index entries that only the memory has.
    pub(crate) fn write_indexes(&self) -> io::Result<()> {
        self.offset_index.0.write()?;
        self.time_index.0.write()
    }

    /// Completes the indexes of a segment that gets no more batches, and makes them durable.
    pub(crate) fn finish_indexes(&self) -> Result<(), LogError> {
        let failed = |source| LogError::Io {
            path: self.log_path.clone(),
            source,
        };
        self.push_time_entry().map_err(failed)?;
        self.offset_index.0.sync().map_err(failed)?;
        self.transaction_index.sync().map_err(failed)?;
        self.time_index.0.sync().map_err(failed)
    }

    /// Forgets the largest timestamp; a scan that follows finds it again.
    pub(crate) fn reset_timestamps(&self) {
        self.max_timestamp_ms.store(NO_TIMESTAMP, Ordering::Release);
        self.offset_of_max_timestamp
            .store(self.base_offset, Ordering::Release);
    }

    /// Runs reads of the segment. If one of them reaches the disk, no byte counts as verified any
    /// more, because the kernel reads ahead by an unknown amount.
    pub(crate) fn watching_disk<T>(&self, read: impl FnOnce() -> T) -> T {
        let (result, has_reached_disk) = reaches_disk(read);
        if has_reached_disk {
            self.forget_checks();
        }
        result
    }

    pub(crate) fn forget_checks(&self) {
        self.checked.forget(self.bytes());
    }

    pub fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        match self.buffer.read(buffer, position)? {
            [] => Ok(()),
            in_file => self.watching_disk(|| read_exact_at(&*self.file()?, in_file, position)),
        }
    }

    fn read_unwatched(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        match self.buffer.read(buffer, position)? {
            [] => Ok(()),
            in_file => read_exact_at(&*self.file()?, in_file, position),
        }
    }

    /// Like [`Segment::read_at`], but fails with `WouldBlock` where the bytes are not in the page cache.
    /// Returns how many bytes were read, which may be fewer than asked for.
    pub fn read_at_cached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let length = buffer.len();
        let in_file = self.buffer.read(buffer, position)?;
        let read = match in_file {
            [] => 0,
            _ => self.watching_disk(|| {
                strandline_platform::read_cached(self.file()?, in_file, position)
            })?,
        };
        Ok(if read == in_file.len() { length } else { read })
    }

    /// The batch header at `position`; `None` at or past `limit`. A scan reads many headers, and
    /// so calls [`Self::watching_disk`] once for all of them.
    pub(crate) fn header_at(
        &self,
        position: u64,
        limit: u64,
    ) -> Result<Option<BatchHeader>, LogError> {
        if position + BATCH_HEADER_BYTES as u64 > limit {
            return Ok(None);
        }
        let mut bytes = [0; BATCH_HEADER_BYTES];
        self.read_unwatched(&mut bytes, position)
            .map_err(LogError::io(&self.log_path))?;
        self.decode_header(&bytes, position).map(Some)
    }

    pub(crate) fn decode_header(
        &self,
        bytes: &[u8; BATCH_HEADER_BYTES],
        position: u64,
    ) -> Result<BatchHeader, LogError> {
        BatchHeader::decode(bytes).map_err(|e| LogError::Corrupt {
            path: self.log_path.clone(),
            position,
            offset: self.base_offset,
            reason: e.to_string(),
        })
    }

    /// Truncates the segment in front of the batch that holds `offset`, indexes included. Returns the new end offset
    /// and the bytes since the last index entry.
    pub(crate) fn truncate(&self, offset: Offset) -> Result<(Offset, u64), LogError> {
        let failed = |e| LogError::io(&self.log_path)(e);
        let cut = match self.find_batch(offset, self.bytes())? {
            Some((position, header)) => {
                let relative = self.relative(header.base_offset);
                self.offset_index.truncate(relative).map_err(failed)?;
                self.time_index.truncate(relative).map_err(failed)?;
                position
            }
            None => self.bytes(),
        };
        self.publish_end_offset(0);
        // In this order, because a flush may be under way: see `journal`.
        self.bytes.store(cut, Ordering::Release);
        self.durability.truncated(cut);
        self.checked.truncate(cut);
        let cutting = self.file().and_then(|file| file.set_len(cut));
        cutting.map_err(failed)?;
        let last_time = self.time_index.last().map_err(failed)?;
        self.transaction_index.truncate(offset).map_err(failed)?;
        self.reset_timestamps();
        if let Some((timestamp, relative)) = last_time {
            self.note_timestamp(timestamp, self.base_offset + i64::from(relative));
        }
        let indexed = self.indexed_batch(Offset::MAX, cut)?;
        let mut position = indexed.map_or(0, |(position, _)| position);
        let from = position;
        let mut end_offset = self.base_offset;
        while let Some(header) = self.header_at(position, cut)? {
            self.note_timestamp(header.newest_timestamp(), header.last_offset());
            end_offset = header.end_offset();
            position += header.size() as u64;
        }
        Ok((end_offset, position - from))
    }

    pub(crate) fn sealed(&self, end_offset: Offset) -> SealedSegment {
        let directory = self.directory();
        SealedSegment {
            base_offset: self.base_offset,
            end_offset,
            bytes: self.bytes(),
            max_timestamp_ms: self.max_timestamp_ms(),
            last_append_ms: self.last_append_ms(),
            log_path: self.log_path.clone(),
            offset_index_path: self.offset_index.0.path.clone(),
            time_index_path: self.time_index.0.path.clone(),
            transaction_index_path: file_name(directory, self.base_offset, TRANSACTION_INDEX),
            producer_snapshot_path: file_name(directory, end_offset, "snapshot"),
        }
    }
}
