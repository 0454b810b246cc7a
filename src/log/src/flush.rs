//! Makes segments durable in their own files: one at a time ([`SegmentFlush`]), or all of a log
//! directory when logs are opened or closed ([`flush_segments`]). Small appends use `journal`.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::durability::Durable;
use crate::error::LogError;
use crate::file_systems::FileSystem;
use crate::journal::is_journaled;
use crate::segment::Segment;
use crate::view::LogView;
use crate::write_buffer::before_flush;

/// On ext4, one `syncfs` is ten times faster than hundreds of `fdatasync`, but also writes the files
/// of others. So no acknowledgement waits for one.
const SYNC_WHOLE_FILE_SYSTEM_ABOVE: usize = 12;
/// Segments that are flushed at the same time.
const THREADS: usize = 12;
/// Appended bytes above which a flush of the segment costs less than writing them twice.
const JOURNALED_BYTES: u64 = 64 << 10;

/// A flush of one segment, with the segment's state when the flush began.
#[derive(Debug)]
#[must_use = "the segment is not durable before `run`"]
pub struct SegmentFlush {
    pub(crate) segment: Arc<Segment>,
    pub(crate) began: Durable,
    pub(crate) end: u64,
}

impl SegmentFlush {
    /// The flush of an append that is too large for the journal. `None`: the segment must go through
    /// [`crate::FlushJournal::commit`].
    pub fn of_large_append(segment: &Arc<Segment>) -> Option<Self> {
        let flush = Self::begin(segment);
        let is_large = flush.appended()? > JOURNALED_BYTES;
        is_large.then_some(flush)
    }

    /// As [`SegmentFlush::of_large_append`], for an append of any size.
    #[doc(hidden)]
    pub fn of_append(segment: &Arc<Segment>) -> Option<Self> {
        let flush = Self::begin(segment);
        flush.appended().map(|_| flush)
    }

    /// Flushes the segment, and its name if it is new. An error is final, as in [`flush_segments`].
    pub fn run(mut self) -> Result<(), LogError> {
        // Bytes that were appended while the flush was queued need no second one.
        self.end = self.segment.bytes();
        flush_one(&self.segment)?;
        self.finish();
        Ok(())
    }

    pub fn segment(&self) -> &Arc<Segment> {
        &self.segment
    }

    pub(crate) fn begin(segment: &Arc<Segment>) -> Self {
        // The state comes first, so that a truncation between the two is noticed at the end.
        let began = segment.durability.now();
        Self {
            segment: segment.clone(),
            began,
            end: segment.bytes(),
        }
    }

    /// The segment's own file is durable.
    fn finish(self) {
        let durability = &self.segment.durability;
        durability.flushed(&self.began, self.end, false);
    }

    pub(crate) fn was_truncated(&self) -> bool {
        self.segment.durability.now().truncations != self.began.truncations
    }

    /// The bytes that the journal would take; `None` where the segment itself must be flushed.
    pub(crate) fn journaled_bytes(&self) -> Option<u64> {
        // Without its time of creation, a file cannot be told from a later one with the same inode number.
        let has_identity = self.segment.file_id().created_ns != 0;
        self.appended()
            .filter(|bytes| has_identity && *bytes <= JOURNALED_BYTES)
    }

    /// The bytes since the last flush. `None` before the first flush and after a truncation, when
    /// the journal may have to withdraw ranges.
    fn appended(&self) -> Option<u64> {
        Some(self.end.saturating_sub(self.began.end?))
    }
}

/// Flushes every segment in `segments` (all of one log directory), and the directory entries of new ones.
///
/// An error is final for the directory: after a failed flush the kernel may drop the dirty pages, so a second flush
/// that succeeds proves nothing. The exception is [`LogError::postpones_flush`].
pub fn flush_segments(directory: &Path, segments: &[Arc<Segment>]) -> Result<(), LogError> {
    // A truncation stays pending until the journal has recorded it.
    let flushes = segments.iter().map(SegmentFlush::begin);
    let flushes: Vec<_> = flushes.filter(|f| f.began.cut.is_none()).collect();
    if segments.len() <= SYNC_WHOLE_FILE_SYSTEM_ABOVE {
        flush_each(segments, segments.len(), |segment| flush_one(segment))?;
    } else {
        let file_system = FileSystem::watch(directory);
        // The marks of a recycled file must learn of its flush.
        let is_here = |s: &&Arc<Segment>| file_system.has(s.device()) && !s.recycled.is_recycled();
        let (here, elsewhere): (Vec<_>, Vec<_>) = segments.iter().partition(is_here);
        for segment in &here {
            let written = segment.write_buffer_for_flush();
            written.map_err(LogError::io(&segment.log_path))?;
        }
        file_system.sync()?;
        for segment in here {
            segment.new_in_directory.store(false, Ordering::Release);
        }
        flush_each(&elsewhere, THREADS, |segment| flush_one(segment))?;
    }
    flushes.into_iter().for_each(SegmentFlush::finish);
    Ok(())
}

/// Makes closed logs durable without the journal, and waits for no other log's bytes. Errors are as in
/// [`flush_segments`].
#[doc(hidden)]
pub fn flush_logs(logs: &[Arc<LogView>]) -> Result<(), LogError> {
    let mut segments = Vec::new();
    for log in logs {
        for (index, segment) in log.segments.iter().enumerate() {
            if log.segment_end_offset(index) > log.flushed_offset || is_journaled(segment) {
                segments.push(segment);
            }
        }
    }
    flush_each(&segments, THREADS, |segment| flush_one(segment))
}

impl Segment {
    /// The bytes since the last flush. `None` before the first flush and after a truncation.
    #[doc(hidden)]
    pub fn unflushed_bytes(&self) -> Option<u64> {
        let flushed = self.durability.now().end?;
        Some(self.bytes().saturating_sub(flushed))
    }

    /// Flushes the segment's records.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.write_buffer_for_flush()?;
        let file = self.file().map_err(before_flush)?;
        let flush = || self.recycled.flush_with(|| file.sync_data());
        self.durability.flush_with(flush)
    }
}

/// Calls `flush` for all `segments`, from up to so many threads: the file system commits concurrent
/// flushes together.
#[doc(hidden)]
pub fn flush_each<T: Sync>(
    segments: &[T],
    threads: usize,
    flush: impl Fn(&T) -> Result<(), LogError> + Sync,
) -> Result<(), LogError> {
    let next = AtomicUsize::new(0);
    let failure = OnceLock::new();
    let work = || {
        let mut taken = std::iter::from_fn(|| segments.get(next.fetch_add(1, Ordering::AcqRel)));
        if let Err(error) = taken.try_for_each(&flush) {
            failure.get_or_init(|| error);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads.min(segments.len()) {
            // The other threads do the work of one that cannot start.
            let _ = std::thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    failure.into_inner().map_or(Ok(()), Err)
}

/// Flushes a segment, and its name if it is new.
fn flush_one(segment: &Segment) -> Result<(), LogError> {
    segment.sync().map_err(LogError::io(&segment.log_path))?;
    if segment.new_in_directory.load(Ordering::Acquire) {
        let parent = segment.directory();
        let handle = File::open(parent).map_err(before_flush);
        match handle.and_then(|handle| handle.sync_all()) {
            // A partition that is removed or moved leaves its name, which need not be durable any more.
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && segment.leaves_its_name.load(Ordering::Acquire) => {}
            synced => synced.map_err(LogError::io(parent))?,
        }
        segment.new_in_directory.store(false, Ordering::Release);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_segment_is_flushed_though_its_directory_has_lost_its_name() {
        let parent = tempfile::tempdir().unwrap();
        let (here, gone) = (parent.path().join("t-0"), parent.path().join("gone"));
        std::fs::create_dir(&here).unwrap();
        let segment = Arc::new(Segment::open(&here, 0).unwrap());
        let stays = Arc::new(Segment::open(&here, 10).unwrap());
        segment.keep_open().unwrap();
        stays.file().unwrap();
        std::fs::rename(&here, gone).unwrap();
        flush_segments(parent.path(), &[segment]).unwrap();
        // Nobody said that this one would leave.
        assert!(flush_segments(parent.path(), &[stays]).is_err());
    }
}
