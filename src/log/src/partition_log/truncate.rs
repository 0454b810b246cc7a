//! Dropping records: a follower truncates at the end, retention and `DeleteRecords` delete at the start.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use strandline_types::Offset;

use super::PartitionLog;
use crate::checkpoint::sync_directory;
use crate::error::LogError;
use crate::header_walk::HeaderWalk;
use crate::journal::{flush_truncation, forget_segment};
use crate::log_start::write_log_start;
use crate::producer_state::{ProducerState, load_snapshot};
use crate::recovery::last_with_snapshot;
use crate::segment::{Segment, file_name};

impl PartitionLog {
    /// Truncates the log at `offset`, by whole batches only, because another leader's log continues from there. Returns
    /// whether the log became shorter.
    ///
    /// Crash consistency: the truncation is durable when this returns, so that no crash mixes old and new batches. The
    /// caller writes the recovery point before anything is appended behind the truncation; until then a crash finds a log that
    /// is merely shorter than its recovery point.
    pub fn truncate(&mut self, offset: Offset) -> Result<bool, LogError> {
        if offset >= self.log_end_offset {
            return Ok(false);
        }
        self.stop_recycling_for_truncation()?;
        self.removed.withdraw_from(offset, &self.directory)?;
        if offset <= self.segments[0].base_offset {
            if offset < self.log_start_offset {
                write_log_start(&self.directory, offset)?;
                self.log_start_offset = offset;
            }
            self.restart_at(offset)?;
            return Ok(true);
        }
        self.write_buffer()?;
        self.cuts += 1;
        let keep = self.segments.partition_point(|s| s.base_offset < offset);
        // The newest first: a crash must not leave a hole in front of one that stays.
        let gone = self.segments.split_off(keep);
        for segment in gone.iter().rev() {
            segment.remove_files()?;
        }
        if !gone.is_empty() {
            sync_directory(&self.directory).map_err(LogError::io(&self.directory))?;
        }
        gone.iter()
            .try_for_each(|segment| forget_segment(segment))?;
        if offset < self.high_watermark {
            self.copy_active_below(offset)?;
        }
        let segments = &self.segments;
        self.unflushed
            .retain(|s| segments.iter().any(|kept| Arc::ptr_eq(kept, s)));
        let active = self.active().clone();
        let (end_offset, since_entry) = active.truncate(offset)?;
        if !self.unflushed.iter().any(|s| Arc::ptr_eq(s, &active)) {
            self.unflushed.push_back(active.clone());
        }
        self.shared_segments = Arc::new(self.segments.clone());
        self.bytes_since_index_entry = since_entry;
        let first = active.header_at(0, active.bytes())?;
        self.active_first_timestamp_ms = first.map(|h| h.max_timestamp);
        self.log_end_offset = end_offset;
        self.flushed_offset = self.flushed_offset.min(end_offset);
        self.high_watermark = self.high_watermark.min(end_offset);
        self.change_epochs(|epochs| epochs.truncate_from_end(end_offset));
        self.take_back_producers(end_offset)?;
        if end_offset < self.log_start_offset {
            // The truncation point lies in the batch that holds the log start. No offset below the log start is
            // assigned again.
            let start = self.log_start_offset.min(offset);
            if start < self.log_start_offset {
                write_log_start(&self.directory, start)?;
                self.log_start_offset = start;
            }
            self.restart_at(start)?;
            self.high_watermark = start;
        } else {
            flush_truncation(&active)?;
        }
        Ok(true)
    }

    /// Replaces the active segment by a copy of its batches below `offset`. Consumers may have been sent the batches behind:
    /// a socket refers to the pages of the file until its peer has read them, and a truncation fills pages with zeros.
    /// Only an unclean election truncates below the high watermark. Above it, only followers read, and they check each batch.
    ///
    /// Crash consistency: the copy takes the name in one step. Recovery builds missing indexes again.
    fn copy_active_below(&mut self, offset: Offset) -> Result<(), LogError> {
        let old = self.active().clone();
        let Some((position, _)) = old.find_batch(offset, old.bytes())? else {
            return Ok(());
        };
        let copy = old.copy_front(position)?;
        old.keep_files_open()?;
        let new = old.replace_by(&copy, self.config.index_interval_bytes);
        let new = new.map_err(|error| error.unfinished(&self.directory))?;
        self.segments.pop();
        self.segments.push(Arc::new(new));
        forget_segment(&old)
    }

    /// Brings the producers' state to `end_offset`, after a failed write or a truncation. Where no batch of a producer is
    /// left in memory, the log is read: not after a truncation of what may be under way at once, five batches.
    pub(super) fn take_back_producers(&mut self, end_offset: Offset) -> Result<(), LogError> {
        if self.producers.take_back(end_offset) {
            return Ok(());
        }
        self.rebuild_producers()
    }

    /// Replays the last two segments: a snapshot may know only one batch of a producer, and five must be recognised. Where the
    /// snapshot before them is damaged, the replay begins at an earlier one.
    fn rebuild_producers(&mut self) -> Result<(), LogError> {
        let two = self.segments.len().saturating_sub(2);
        self.producers = self.replay_producers(two..self.segments.len())?;
        self.forget_sequences_below(self.first_own_offset);
        Ok(())
    }

    /// Writes the snapshot of the segment at `index` if it has none, while the segments before it are still there. A
    /// segment that compaction has split off has none.
    fn ensure_snapshot(&self, index: usize) -> Result<(), LogError> {
        let Some(segment) = self.segments.get(index) else {
            return Ok(());
        };
        let path = file_name(&self.directory, segment.base_offset, "snapshot");
        if load_snapshot(&path)?.is_some() {
            return Ok(());
        }
        let producers = self.replay_producers(index.saturating_sub(1)..index)?;
        producers.write_snapshot(&path).map_err(LogError::io(&path))
    }

    /// The producers behind the segments at these indexes, replayed from the last snapshot that is not behind their start.
    fn replay_producers(&self, indexes: Range<usize>) -> Result<ProducerState, LogError> {
        let from = last_with_snapshot(&self.segments, indexes.start, &self.directory)?;
        let last = self.segments.get(from..indexes.end).unwrap_or_default();
        let mut producers = ProducerState::default();
        if let Some(first) = last.first() {
            let snapshot = file_name(&self.directory, first.base_offset, "snapshot");
            producers = load_snapshot(&snapshot)?.unwrap_or_default();
        }
        for segment in last {
            let mut headers = HeaderWalk::new(segment);
            let mut position = 0;
            while let Some(header) = headers.header_at(position)? {
                let marker = headers.marker_at(position, &header)?;
                producers.update(&header, marker.as_ref());
                position += header.size() as u64;
            }
        }
        Ok(producers)
    }

    /// Raises the log start, durably, and drops segments that lie wholly below it, but never the active one.
    pub fn advance_log_start(&mut self, to: Offset) -> Result<(), LogError> {
        let to = to.min(self.high_watermark);
        if to <= self.log_start_offset {
            return Ok(());
        }
        write_log_start(&self.directory, to)?;
        self.raise_log_start(to)
    }

    /// Raises the log start to `to`, for a log without records below `to` in a cold tier. At a border of segments, the
    /// name of the first remaining segment tells the log start, and nothing else is written.
    pub fn retain_from(&mut self, to: Offset) -> Result<(), LogError> {
        let to = to.min(self.high_watermark);
        let names_it =
            |s: &Arc<Segment>| s.base_offset == to && !s.new_in_directory.load(Ordering::Acquire);
        if to > self.log_start_offset && self.segments.iter().any(names_it) {
            return self.raise_log_start(to);
        }
        self.advance_log_start(to)
    }

    fn raise_log_start(&mut self, to: Offset) -> Result<(), LogError> {
        self.log_start_offset = to;
        self.change_epochs(|epochs| epochs.truncate_from_start(to));
        self.delete_local_below(to)
    }

    /// Drops local segments that lie wholly below `offset`. Where the topic has a cold tier, the caller has made sure
    /// that their copies are committed.
    pub fn delete_local_below(&mut self, offset: Offset) -> Result<(), LogError> {
        let offset = offset.min(self.high_watermark);
        let everything = offset == self.log_end_offset && offset == self.log_start_offset;
        if everything && self.active().bytes() > 0 {
            // An empty segment takes the place of the active one, which then goes with the rest.
            self.roll()?;
        }
        let goes = self.segments[1..]
            .iter()
            .take_while(|next| next.base_offset <= offset)
            .count();
        if goes == 0 {
            return Ok(());
        }
        self.epoch_checkpoint.store_new_epochs()?;
        self.ensure_snapshot(goes)?;
        self.mark_first_segment(goes)?;
        let gone: Vec<_> = self.segments.drain(..goes).collect();
        let end_offset = self.local_log_start_offset();
        self.removed.note(&gone, end_offset);
        self.unflushed
            .retain(|s| !gone.iter().any(|g| Arc::ptr_eq(g, s)));
        self.shared_segments = Arc::new(self.segments.clone());
        if everything {
            // An operator who empties a topic wants its space.
            self.stop_recycling()?;
        }
        for segment in gone {
            self.spares.delete(&segment, Instant::now())?;
        }
        Ok(())
    }
}
