//! The owner's side of a partition's log: its state, and the picture of it that readers get.
//!
//! Exactly one owner holds a [`PartitionLog`]. [`open`] makes one from a directory, [`append`] writes batches behind its
//! end, [`roll`] seals segments, [`truncate`] drops records at either end, [`replace`] swaps all segments at once.

mod append;
mod cleaned;
mod leader_epochs;
mod open;
mod producers;
mod recycling;
mod replace;
mod restored;
mod roll;
mod truncate;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use strandline_types::{MonotonicMs, Offset, TimestampMs, TopicPartition};

use crate::config::LogConfig;
use crate::epoch_checkpoint::EpochCheckpoint;
use crate::epochs::LeaderEpochs;
use crate::error::LogError;
use crate::first_segment::FirstSegmentMarker;
use crate::journal::RemovedSegments;
use crate::producer_state::{ProducerState, Verifications};
use crate::recycling::Spares;
use crate::retention::SegmentAge;
use crate::segment::{SealedSegment, Segment};
use crate::transaction_checksums::TransactionChecksums;
use crate::view::LogView;

pub use append::AppendInfo;
pub use open::OpenOptions;

/// One partition's log. Not shared: exactly one owner holds it.
#[derive(Debug)]
pub struct PartitionLog {
    pub topic_partition: TopicPartition,
    directory: PathBuf,
    pub config: LogConfig,
    /// `segment.jitter.ms`. The released [`LogConfig`] cannot get a field.
    #[doc(hidden)]
    pub segment_jitter_ms: i64,
    segments: Vec<Arc<Segment>>,
    shared_segments: Arc<Vec<Arc<Segment>>>,
    first_segment: FirstSegmentMarker,
    producers: ProducerState,
    verifications: Verifications,
    epochs: Arc<LeaderEpochs>,
    epoch_checkpoint: Arc<EpochCheckpoint>,
    log_start_offset: Offset,
    log_end_offset: Offset,
    high_watermark: Offset,
    flushed_offset: Offset,
    /// Segments with bytes at or above `flushed_offset`, oldest first; the active one is always the last candidate.
    unflushed: VecDeque<Arc<Segment>>,
    bytes_since_index_entry: u64,
    /// Timestamp of the active segment's first batch.
    active_first_timestamp_ms: Option<TimestampMs>,
    /// When a segment of this base offset was first written, as far as this process has looked.
    active_since: Option<(Offset, MonotonicMs)>,
    /// How often records were taken away at the end.
    cuts: u64,
    removed: RemovedSegments,
    spares: Spares,
    checksums: TransactionChecksums,
    /// See [`PartitionLog::forget_sequences_below`].
    first_own_offset: Offset,
}

impl PartitionLog {
    fn active(&self) -> &Arc<Segment> {
        self.segments
            .last()
            .expect("a log has at least one segment")
    }

    /// Lets the marker name the segment at `index`, which is the first one or is about to be.
    fn mark_first_segment(&mut self, index: usize) -> Result<(), LogError> {
        let Some(segment) = self.segments.get(index) else {
            return Ok(());
        };
        self.first_segment.set(&self.directory, segment.base_offset)
    }

    /// Completes the file of the active segment, which alone has a write buffer.
    pub fn write_buffer(&self) -> Result<(), LogError> {
        let active = self.active();
        let written = active.write_buffer();
        written.map_err(LogError::io(&active.log_path))
    }

    /// Counts the times that records were taken away at the end: bytes that were read before may not be there any more.
    pub fn cuts(&self) -> u64 {
        self.cuts
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    pub fn local_log_start_offset(&self) -> Offset {
        self.segments[0].base_offset.max(self.log_start_offset)
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Everything below is on disk.
    pub fn flushed_offset(&self) -> Offset {
        self.flushed_offset
    }

    /// The segments that a flush must cover now, and the offset that is durable once it has succeeded.
    pub fn to_flush(&self) -> (Vec<Arc<Segment>>, Offset) {
        (
            self.unflushed.iter().cloned().collect(),
            self.log_end_offset,
        )
    }

    /// The directory is about to lose its name: keeps files open that a flush may still need.
    pub fn keep_open(&self) -> Result<(), LogError> {
        self.unflushed.iter().try_for_each(|s| s.keep_open())
    }

    /// A flush that was asked for by [`PartitionLog::to_flush`] has succeeded up to `offset`.
    pub fn mark_flushed(&mut self, offset: Offset) {
        self.flushed_offset = self.flushed_offset.max(offset);
        while self.unflushed.len() > 1 && self.unflushed[1].base_offset <= self.flushed_offset {
            self.unflushed.pop_front();
        }
    }

    /// Moves the high watermark forward; it never moves back and never passes the log's end.
    pub fn advance_high_watermark(&mut self, to: Offset) -> bool {
        let to = to.min(self.log_end_offset);
        let advanced = to > self.high_watermark;
        self.high_watermark = self.high_watermark.max(to);
        self.producers.committed(self.high_watermark);
        advanced
    }

    /// Sealed segments in order, for retention.
    pub fn sealed_ages(&self) -> Vec<SegmentAge> {
        self.sealed_segments()
            .into_iter()
            .map(|s| SegmentAge {
                base_offset: s.base_offset,
                end_offset: s.end_offset,
                bytes: s.bytes,
                max_timestamp_ms: s.max_timestamp_ms,
                last_append_ms: s.last_append_ms,
            })
            .collect()
    }

    /// Sealed segments in order, for copying. If retention has expired every segment, it may seal the active one first.
    pub fn sealed_segments(&self) -> Vec<SealedSegment> {
        self.segments
            .windows(2)
            .map(|pair| pair[0].sealed(pair[1].base_offset))
            .collect()
    }

    /// The properties of the active segment by which retention decides.
    pub fn active_age(&self) -> SegmentAge {
        let active = self.active();
        SegmentAge {
            base_offset: active.base_offset,
            end_offset: self.log_end_offset,
            bytes: active.bytes(),
            max_timestamp_ms: active.max_timestamp_ms(),
            last_append_ms: active.last_append_ms(),
        }
    }

    pub fn active_bytes(&self) -> u64 {
        self.active().bytes()
    }

    /// Opens every file of every segment, to find one that is missing.
    pub fn check_files(&self) -> Result<(), LogError> {
        self.segments.iter().try_for_each(|s| s.check_files())
    }

    /// The picture for readers.
    pub fn view(&self) -> LogView {
        debug_assert!(self.log_start_offset <= self.log_end_offset);
        debug_assert!(self.high_watermark <= self.log_end_offset);
        debug_assert!(self.flushed_offset <= self.log_end_offset);
        LogView {
            segments: self.shared_segments.clone(),
            log_start_offset: self.log_start_offset,
            local_log_start_offset: self.local_log_start_offset(),
            log_end_offset: self.log_end_offset,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
            flushed_offset: self.flushed_offset,
            epochs: self.epochs.clone(),
            active_bytes: self.active().bytes(),
        }
    }
}
