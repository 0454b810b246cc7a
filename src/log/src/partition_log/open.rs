//! Opening a log: the findings of recovery become the owner's state.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use strandline_types::{EpochStart, Offset, TopicPartition};

use super::PartitionLog;
use crate::config::LogConfig;
use crate::epoch_checkpoint::{EpochCheckpoint, read_leader_epochs};
use crate::epochs::LeaderEpochs;
use crate::error::LogError;
use crate::first_segment::FirstSegmentMarker;
use crate::journal::RemovedSegments;
use crate::log_start::read_log_start;
use crate::producer_state::Verifications;
use crate::recovery::{Lineage, NOTHING_MAY_BE_CUT, Origin, Recovered, RecoveryInput, recover};
use crate::recycling::Spares;

/// How a log is opened.
#[derive(Clone, Debug)]
pub struct OpenOptions {
    pub config: LogConfig,
    /// Everything below was flushed; [`OpenOptions::NOTHING_MAY_BE_CUT`] where it is not known.
    pub recovery_point: Offset,
    /// The log start in the log directory's checkpoint. A log start in the partition's own directory takes precedence.
    pub log_start_offset: Offset,
    /// Where the readable remote segments begin, if there are any.
    pub first_remote_offset: Option<Offset>,
    /// The lineage of the remote segments, in case the local one is lost.
    pub remote_epochs: Vec<EpochStart>,
    /// The high watermark in the checkpoint; it may lag.
    pub high_watermark: Offset,
    pub clean: bool,
}

impl OpenOptions {
    /// The recovery point if everything may have been flushed: damage is then an error wherever it lies.
    pub const NOTHING_MAY_BE_CUT: Offset = NOTHING_MAY_BE_CUT;

    /// Options for a log of which only the directory is known.
    pub fn new(config: LogConfig) -> Self {
        Self {
            config,
            recovery_point: 0,
            log_start_offset: 0,
            first_remote_offset: None,
            remote_epochs: Vec::new(),
            high_watermark: 0,
            clean: false,
        }
    }
}

impl PartitionLog {
    /// Opens or creates the log in `directory`, and repairs the traces of a crash.
    pub fn open(
        topic_partition: TopicPartition,
        directory: &Path,
        options: OpenOptions,
    ) -> Result<Self, LogError> {
        Self::open_cleaned(topic_partition, directory, options, 0)
    }

    /// As [`PartitionLog::open`], for a log that may have been compacted below `cleaned_below`. A gap
    /// between segments there is kept and reported, and does not count as a torn tail.
    pub fn open_cleaned(
        topic_partition: TopicPartition,
        directory: &Path,
        options: OpenOptions,
        cleaned_below: Offset,
    ) -> Result<Self, LogError> {
        Self::open_from(
            Origin::EarlierProcess,
            topic_partition,
            directory,
            options,
            cleaned_below,
        )
    }

    pub(super) fn open_from(
        origin: Origin,
        topic_partition: TopicPartition,
        directory: &Path,
        options: OpenOptions,
        cleaned_below: Offset,
    ) -> Result<Self, LogError> {
        let stored_epochs = read_leader_epochs(directory)?;
        let lineage = match stored_epochs.clone() {
            Some(epochs) => Lineage::Written(epochs),
            None => Lineage::Lost {
                remote: LeaderEpochs::from_entries(options.remote_epochs),
            },
        };
        let recorded = read_log_start(directory)?.unwrap_or(options.log_start_offset);
        let Recovered {
            segments,
            log_start_offset,
            log_end_offset,
            producers,
            epochs,
            bytes_since_index_entry,
            checksums,
        } = recover(RecoveryInput {
            origin,
            cleaned_below,
            directory,
            config: &options.config,
            recovery_point: options.recovery_point,
            clean: options.clean,
            lineage,
            log_start_offset: recorded,
            first_remote_offset: options.first_remote_offset,
        })?;
        let active = segments
            .last()
            .expect("a log has at least one segment")
            .clone();
        let active_first = active.header_at(0, active.bytes())?;
        let epochs = Arc::new(epochs);
        let epoch_checkpoint = EpochCheckpoint::new(directory, stored_epochs, epochs.clone());
        let mut log = Self {
            topic_partition,
            directory: directory.to_path_buf(),
            config: options.config,
            segment_jitter_ms: 0,
            shared_segments: Arc::new(segments.clone()),
            first_segment: FirstSegmentMarker::find(directory)?,
            log_start_offset,
            log_end_offset,
            high_watermark: options
                .high_watermark
                .clamp(log_start_offset, log_end_offset.max(log_start_offset)),
            // The records that recovery kept were either flushed before, or the caller flushes them before
            // acknowledging them.
            flushed_offset: options.recovery_point.min(log_end_offset),
            unflushed: segments
                .iter()
                .filter(|s| !options.clean || s.new_in_directory.load(Ordering::Acquire))
                .cloned()
                .collect(),
            segments,
            producers,
            verifications: Verifications::default(),
            epochs,
            epoch_checkpoint: Arc::new(epoch_checkpoint),
            bytes_since_index_entry,
            active_first_timestamp_ms: active_first.map(|h| h.max_timestamp),
            active_since: None,
            cuts: 0,
            removed: RemovedSegments::default(),
            spares: Spares::new(Instant::now()),
            first_own_offset: 0,
            checksums,
        };
        if log.log_end_offset < log.log_start_offset {
            log.restart_at(log.log_start_offset)?;
            return Ok(log);
        }
        // A clean stop has not closed this log: it was copied here, or its recovery point is lost.
        if options.clean && options.recovery_point != log.log_end_offset {
            log.correct_epochs()?;
        }
        if log.segments.len() > 1 || log.first_segment.exists() {
            log.mark_first_segment(0)?;
        }
        if !log.unflushed.iter().any(|s| Arc::ptr_eq(s, &active)) {
            log.unflushed.push_back(active);
        }
        Ok(log)
    }
}
