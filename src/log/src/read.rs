//! Reading a view: which bytes hold an offset. Decides *where*; the caller reads. Timestamps are in `time_search.rs`.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use strandline_types::{FileRange, Offset};
use strandline_wire::batch::BatchHeader;

use crate::error::{LogError, ReadError};
use crate::segment::{Segment, is_cached};
use crate::transaction_index::AbortedTransaction;
use crate::view::LogView;

/// A run of bytes in one segment that begins with a whole batch. The run may end inside a batch; the reader drops the
/// incomplete one.
#[derive(Clone, Debug)]
pub struct LogSlice {
    pub segment: Arc<Segment>,
    pub position: u64,
    pub length: usize,
}

/// Smaller answers are copied: the calls that send a file cost more.
pub(crate) const SMALLEST_SENT_BYTES: usize = 16 << 10;

impl LogSlice {
    /// The whole batches of the slice as a part of the file, which the kernel may send, if all of them are in the page
    /// cache and this process has checked them.
    pub fn checked_in_cache(&self) -> Result<Option<FileRange>, LogError> {
        let (segment, from, cached_at) = (&self.segment, self.position, Instant::now());
        let limit = from.saturating_add(self.length as u64);
        if segment.came_back.swap(false, Ordering::AcqRel) {
            segment.forget_checks();
        }
        if self.length < SMALLEST_SENT_BYTES
            || !segment.checked.cover(from, limit)
            || !segment.buffer.is_written(limit)
        {
            return Ok(None);
        }
        let file = segment.file_to_send();
        let file = file.map_err(LogError::io(&segment.log_path))?;
        if !is_cached(&file, from, self.length as u64) {
            // The look itself may bring back these bytes and those behind them.
            segment.forget_checks();
            return Ok(None);
        }
        // A segment ends with a whole batch, so a reader at the tail needs no scan.
        let end = if limit == segment.bytes() {
            limit
        } else {
            segment.last_end(from, limit)?.0
        };
        let length = usize::try_from(end.saturating_sub(from)).unwrap_or(0);
        let range = FileRange {
            file,
            position: from,
            length,
            cached_at,
            came_back: segment.came_back.clone(),
        };
        Ok((length >= SMALLEST_SENT_BYTES).then_some(range))
    }

    /// Where the last whole batch of the first `length` bytes ends.
    pub fn end_offset(&self, length: usize) -> Result<Option<Offset>, LogError> {
        let limit = self.position.saturating_add(length as u64);
        Ok(self.segment.last_end(self.position, limit)?.1)
    }

    /// Notes that the first `length` bytes were checked.
    pub fn note_checked(&self, length: usize) {
        let end = self.position.saturating_add(length as u64);
        self.segment.checked.add(self.position, end);
    }
}

impl LogView {
    /// Whether a transaction was aborted whose marker is in the local log.
    pub fn has_aborted_transactions(&self) -> bool {
        let mut segments = self.segments.iter();
        segments.any(|segment| !segment.transaction_index.is_empty())
    }

    /// The aborted transactions with records in `from..until`. Their markers may lie behind `until`, but not behind the first entry
    /// that was written when everything below `until` was decided. Reads files.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let first = self.segment_for(from).map_or(0, |(at, _)| at);
        let mut found = Vec::new();
        for segment in self.segments.iter().skip(first) {
            let index = &segment.transaction_index;
            let mut is_complete = false;
            let read = index.read_from(from, &mut |entry| {
                if entry.overlaps(from, until) {
                    found.push(entry);
                }
                is_complete = entry.last_stable_offset >= until;
                if is_complete {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
            read.map_err(LogError::io(&index.path))?;
            if is_complete {
                break;
            }
        }
        Ok(found)
    }

    /// The bytes from the batch that holds `offset` on, at most `max_bytes` but at least that whole batch, and no
    /// record at or above `limit_offset`. `None` if the log has no record below the limit yet.
    pub fn slice(
        &self,
        offset: Offset,
        max_bytes: usize,
        limit_offset: Offset,
    ) -> Result<Option<LogSlice>, ReadError> {
        if offset < self.local_log_start_offset || offset > self.log_end_offset {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                start: self.log_start_offset,
                end: self.log_end_offset,
            });
        }
        if offset >= limit_offset {
            return Ok(None);
        }
        let Some((mut at, _)) = self.segment_for(offset) else {
            return Ok(None);
        };
        loop {
            let segment = &self.segments[at];
            if let Some((position, header)) = segment.find_batch(offset, segment.bytes())? {
                if header.base_offset > offset {
                    self.check_gap(at, segment, position, &header)?;
                }
                if header.base_offset >= limit_offset {
                    return Ok(None);
                }
                let end = self.limit_position(at, segment, limit_offset)?;
                let available = end.saturating_sub(position) as usize;
                let wanted = max_bytes.max(header.size());
                let length = available.min(wanted);
                return Ok(Some(LogSlice {
                    segment: segment.clone(),
                    position,
                    length,
                }));
            }
            segment.check_complete()?;
            // Nothing left here: compaction or a roll moved the offset into a later segment.
            at += 1;
            if at == self.segments.len() {
                return Ok(None);
            }
        }
    }

    /// The size of the local batches that hold these offsets. Reads files.
    pub fn bytes_of(&self, offsets: std::ops::Range<Offset>) -> Result<u64, ReadError> {
        let mut bytes = 0_u64;
        for (index, segment) in self.segments.iter().enumerate() {
            let (from, end) = (
                offsets.start.max(segment.base_offset),
                offsets.end.min(self.segment_end_offset(index)),
            );
            if from < end
                && let Some(slice) = self.slice(from, usize::MAX, end)?
            {
                bytes = bytes.saturating_add(slice.length as u64);
            }
        }
        Ok(bytes)
    }

    /// No CRC covers a base offset. One that is too high looks like a gap, but overlaps the next batch.
    fn check_gap(
        &self,
        index: usize,
        segment: &Segment,
        position: u64,
        header: &BatchHeader,
    ) -> Result<(), LogError> {
        let bytes = self.published_end(index, segment);
        let next = segment.header_at(position.saturating_add(header.size() as u64), bytes)?;
        let limit = next.map_or(self.segment_end_offset(index), |next| next.base_offset);
        if position < bytes && header.end_offset() > limit {
            return Err(segment.out_of_order(position, header));
        }
        Ok(())
    }

    /// Where the batches below `limit_offset` end in the segment at `index`.
    fn limit_position(
        &self,
        index: usize,
        segment: &Segment,
        limit_offset: Offset,
    ) -> Result<u64, LogError> {
        if limit_offset >= self.log_end_offset || self.segment_end_offset(index) <= limit_offset {
            return Ok(self.published_end(index, segment));
        }
        Ok(segment
            .find_batch(limit_offset, segment.bytes())?
            .map_or(segment.bytes(), |(p, _)| p))
    }

    /// The end of a segment as this view knows it. The active segment may have grown since the view was made, and its
    /// newer batches may lie above the limit that the caller asked for.
    pub(crate) fn published_end(&self, index: usize, segment: &Segment) -> u64 {
        if index + 1 < self.segments.len() {
            return segment.bytes();
        }
        self.active_bytes.min(segment.bytes())
    }
}
