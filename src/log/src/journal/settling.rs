//! Flushes the segments of a turn in the background, so that its file of the journal may be written over.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use crate::error::LogError;
use crate::flush::flush_each;
use crate::segment::Segment;

/// One more thread flushes for each so many segments.
const SEGMENTS_PER_THREAD: usize = 128;
const MOST_THREADS: usize = 8;
const RECYCLED_THREADS: usize = 48;

#[derive(Debug, Default)]
pub(super) struct Settling {
    /// Empty once all of them are flushed.
    segments: Arc<[Weak<Segment>]>,
    /// Returns whether it has flushed all of them.
    thread: Option<JoinHandle<Result<bool, LogError>>>,
    pub is_interrupted: Arc<AtomicBool>,
}

impl Settling {
    /// Whether every range of the turn is durable in its segment.
    pub fn is_complete(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether [`Settling::wait`] has a result at once.
    pub fn has_ended(&self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }

    pub fn begin(&mut self, segments: Arc<[Weak<Segment>]>) -> Result<(), LogError> {
        self.segments = segments;
        self.resume()
    }

    /// Starts the flush, unless it is complete or in flight. An earlier attempt may have been postponed.
    pub fn resume(&mut self) -> Result<(), LogError> {
        if self.is_complete() || self.thread.is_some() {
            return Ok(());
        }
        let (segments, is_interrupted) = (self.segments.clone(), self.is_interrupted.clone());
        #[expect(clippy::disallowed_methods, reason = "`wait` joins it")]
        let started = std::thread::Builder::new()
            .name("journal".into())
            .spawn(move || settle(&segments, &is_interrupted));
        match started {
            Ok(thread) => self.thread = Some(thread),
            Err(_) => self.end(settle(&self.segments, &self.is_interrupted))?,
        }
        Ok(())
    }

    /// Waits for the flush that is in flight in `directory`.
    pub fn wait(&mut self, directory: &Path) -> Result<(), LogError> {
        let Some(thread) = self.thread.take() else {
            return Ok(());
        };
        let panicked = |_| Err(LogError::io(directory)(io::Error::other("panicked")));
        self.end(thread.join().unwrap_or_else(panicked))
    }

    /// As [`Settling::wait`], but begins no further segment, so that the turn may stay incomplete.
    pub fn interrupt(&mut self, directory: &Path) -> Result<(), LogError> {
        self.is_interrupted.store(true, Ordering::Release);
        let ended = self.wait(directory);
        self.is_interrupted.store(false, Ordering::Release);
        ended
    }

    /// Follows a flush of the file system, of which the marks of recycled files learn nothing.
    /// Covers `others`, and the segments of a flush that was postponed or interrupted.
    pub fn flush_recycled<'a>(
        &'a self,
        others: impl Iterator<Item = &'a Weak<Segment>>,
    ) -> Result<(), LogError> {
        let is_recycled =
            |s: &&Weak<Segment>| s.upgrade().is_some_and(|s| s.recycled.is_recycled());
        let all = others.chain(self.segments.iter());
        let mut recycled: Vec<_> = all.filter(is_recycled).collect();
        recycled.sort_unstable_by_key(|segment| segment.as_ptr());
        recycled.dedup_by_key(|segment| segment.as_ptr());
        // Commits wait meanwhile, and these files have nothing more to write.
        flush_each(&recycled, RECYCLED_THREADS, |segment| flush(segment))
    }

    fn end(&mut self, result: Result<bool, LogError>) -> Result<(), LogError> {
        match result {
            Ok(true) => self.segments = Arc::default(),
            Ok(false) => {}
            Err(error) if error.postpones_flush() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Flushes segments a few at a time: a flush of the whole file system would hold up those of the journal for longer.
fn settle(segments: &[Weak<Segment>], is_interrupted: &AtomicBool) -> Result<bool, LogError> {
    let threads = segments.len().div_ceil(SEGMENTS_PER_THREAD);
    flush_each(segments, threads.min(MOST_THREADS), |segment| {
        if is_interrupted.load(Ordering::Acquire) {
            return Ok(());
        }
        flush(segment)
    })?;
    Ok(!is_interrupted.load(Ordering::Acquire))
}

fn flush(segment: &Weak<Segment>) -> Result<(), LogError> {
    let Some(segment) = segment.upgrade() else {
        return Ok(());
    };
    match segment.sync() {
        // The partition has left this directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        flushed => flushed.map_err(LogError::io(&segment.log_path)),
    }
}
