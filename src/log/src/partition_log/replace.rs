//! Replacing all segments at once: the log begins again, empty, at another offset, or continues in another directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use strandline_types::{EpochStart, Offset};
use strandline_wire::batch::BatchHeader;

use super::{OpenOptions, PartitionLog};
use crate::checkpoint::sync_directory;
use crate::epoch_checkpoint::write_leader_epochs;
use crate::epochs::LeaderEpochs;
use crate::error::LogError;
use crate::journal::{forget_segment, is_journaled};
use crate::log_start::write_log_start;
use crate::producer_state::{EXPIRED_MARKER, ProducerState, load_snapshot};
use crate::recovery::Origin;
use crate::relocation::{REPLACES_ANOTHER, Relocation};
use crate::segment::{EXTENSIONS, Segment, file_name};

impl PartitionLog {
    /// Drops all segments and begins empty at `offset`: the disk lost records that the rest of the cluster has
    /// elsewhere. Where a segment began at `offset`, its snapshot stays: no batch is left that shows those producers.
    pub(super) fn restart_at(&mut self, offset: Offset) -> Result<(), LogError> {
        let producers = if self.segments.iter().any(|s| s.base_offset == offset) {
            load_snapshot(&file_name(&self.directory, offset, "snapshot"))?
        } else {
            None
        };
        self.remove_all_segments()?;
        self.change_epochs(|epochs| epochs.truncate_from_end(offset));
        self.begin_at(offset, producers.unwrap_or_default())
    }

    /// After an error the log still has its segments, though their files may be gone.
    fn remove_all_segments(&mut self) -> Result<(), LogError> {
        self.stop_recycling_for_truncation()?;
        self.first_segment.remove(&self.directory)?;
        self.cuts += 1;
        // The newest first: a crash leaves a log that is merely shorter.
        let mut segments = self.segments.iter().rev();
        segments.try_for_each(|segment| segment.remove_files())?;
        if self.segments.iter().any(|segment| is_journaled(segment)) {
            sync_directory(&self.directory).map_err(LogError::io(&self.directory))?;
        }
        let mut segments = self.segments.iter();
        segments.try_for_each(|segment| forget_segment(segment))
    }

    /// Makes the only segment. The snapshot comes first: without it, a start would not know the open transactions.
    fn begin_at(&mut self, offset: Offset, producers: ProducerState) -> Result<(), LogError> {
        let snapshot = file_name(&self.directory, offset, "snapshot");
        // An earlier clean stop may have left a snapshot of other records under this name.
        if !producers.is_empty() || producers.is_inherited() || snapshot.exists() {
            let written = producers.write_snapshot(&snapshot);
            written.map_err(LogError::io(&snapshot))?;
        }
        let segment = Arc::new(Segment::open(&self.directory, offset)?);
        self.segments.clear();
        self.unflushed.clear();
        self.push_segment(segment);
        self.log_end_offset = offset;
        self.flushed_offset = offset;
        self.high_watermark = self.high_watermark.min(offset);
        self.producers = producers;
        Ok(())
    }

    /// Begins again, empty, where the leader's local log begins: earlier records are in the cold tier, and lineage and
    /// producer state come from there. Records in the cold tier are committed, so `offset` is the high watermark as
    /// well. Lineage and producer state may reach beyond `offset`, where segments of another leader end elsewhere; the
    /// next batches that are fetched repeat this part.
    ///
    /// Crash consistency: the old segments go first, so that no start finds them with the epochs of another history. Until
    /// the new segment exists, a start finds an empty log at its log start, and the replica begins again.
    pub fn start_behind_cold_tier(
        &mut self,
        offset: Offset,
        log_start_offset: Offset,
        epochs: Vec<EpochStart>,
        mut producers: ProducerState,
    ) -> Result<(), LogError> {
        let mut lineage = LeaderEpochs::from_entries(epochs);
        lineage.truncate_from_end(offset);
        self.remove_all_segments()?;
        self.set_epochs(lineage);
        self.epoch_checkpoint.store()?;
        write_log_start(&self.directory, log_start_offset)?;
        self.log_start_offset = log_start_offset;
        // An earlier marker of the same producer would end such a transaction in place of its own.
        producers.forget_transactions_from(offset);
        self.begin_at(offset, producers)?;
        self.high_watermark = offset;
        Ok(())
    }

    /// Lets an empty log begin with `batch`, which contains the log's end offset: the log start may lie inside a batch,
    /// and followers fetch whole batches. The log then begins at the batch's base offset, as in Kafka; the log start
    /// does not change. Returns whether the log was empty and the batch fits.
    ///
    /// Crash consistency: a recovery point at the log start may stay on disk although the log now begins below it. No
    /// record below this recovery point may be read, so recovery can truncate the batch if it was torn.
    pub(super) fn begin_with(&mut self, batch: &BatchHeader) -> Result<bool, LogError> {
        let end = self.log_end_offset;
        let is_empty = self.segments.len() == 1 && self.active_bytes() == 0;
        if !is_empty || !(batch.base_offset..=batch.last_offset()).contains(&end) {
            return Ok(false);
        }
        let high_watermark = self.high_watermark;
        self.remove_all_segments()?;
        self.begin_at(batch.base_offset, self.producers.clone())?;
        self.high_watermark = high_watermark;
        Ok(true)
    }

    /// Ends a relocation: copies the rest, and continues in `to`, durable up to its end. Returns the directory that
    /// must be deleted, or the relocation if it must begin again because this log was truncated in the meantime.
    ///
    /// After an error nothing has changed, unless the error is [`LogError::Unfinished`]: the next start may then open the
    /// copy, so nothing may be appended here.
    pub fn relocate(
        &mut self,
        mut relocation: Relocation,
        to: &Path,
    ) -> Result<Result<PathBuf, Relocation>, LogError> {
        if relocation.cuts != self.cuts() {
            return Ok(Err(relocation));
        }
        self.check_files()?;
        self.prepare_to_close()?;
        let view = self.view();
        view.segments
            .iter()
            .try_for_each(|segment| segment.check_complete())?;
        relocation.copy(&view, u64::MAX)?;
        let target = relocation.target.as_path();
        let segments = &view.segments;
        let active = segments.last().expect("a log has at least one segment");
        relocation.copy_companions(active, view.log_end_offset)?;
        if let Some(first) = segments.first() {
            relocation.copy_snapshot(first, first.base_offset)?;
        }
        let known: BTreeSet<Offset> = segments.iter().map(|s| s.base_offset).collect();
        // Segments that retention deleted during the copy must not come back, and the copy may have them in part only.
        for gone in relocation
            .begun
            .keys()
            .filter(|base| !known.contains(*base))
        {
            for extension in EXTENSIONS {
                // Not every segment has every file.
                let _ = fs::remove_file(file_name(target, *gone, extension));
            }
        }
        write_leader_epochs(target, self.epochs()).map_err(LogError::io(target))?;
        write_log_start(target, self.log_start_offset())?;
        let expired = self.producers.write_marker(&target.join(EXPIRED_MARKER));
        expired.map_err(LogError::io(target))?;
        let marker = target.join(REPLACES_ANOTHER);
        fs::write(&marker, "").map_err(LogError::io(&marker))?;
        sync_directory(target).map_err(LogError::io(target))?;
        let parent = to.parent().unwrap_or(Path::new("."));
        // Opened first: taking the rename back must not fail for want of a descriptor.
        let names = fs::File::open(parent).map_err(LogError::io(parent))?;
        strandline_platform::rename(target, to).map_err(LogError::io(to))?;
        let opened = names
            .sync_all()
            .map_err(LogError::io(parent))
            .and_then(|()| self.open_there(to));
        match opened {
            Ok(moved) => {
                let old = self.directory().to_path_buf();
                *self = moved;
                Ok(Ok(old))
            }
            Err(error) => {
                match strandline_platform::rename(to, target).and_then(|()| names.sync_all()) {
                    Ok(()) => Err(error),
                    Err(_) => Err(error.unfinished(to)),
                }
            }
        }
    }

    fn open_there(&self, to: &Path) -> Result<Self, LogError> {
        let options = OpenOptions {
            // Records below the local log are in the cold tier; otherwise the log start would be higher.
            first_remote_offset: Some(self.log_start_offset()),
            remote_epochs: Vec::new(),
            config: self.config,
            recovery_point: self.log_end_offset(),
            log_start_offset: self.log_start_offset(),
            high_watermark: self.high_watermark(),
            clean: true,
        };
        let mut moved = Self::open_from(
            Origin::Relocation,
            self.topic_partition.clone(),
            to,
            options,
            Offset::MAX,
        )?;
        moved.segment_jitter_ms = self.segment_jitter_ms;
        if moved.log_end_offset() != self.log_end_offset() {
            return Err(LogError::Corrupt {
                path: to.to_path_buf(),
                position: 0,
                offset: moved.log_end_offset(),
                reason: format!(
                    "the copy ends at {}, the log at {}",
                    moved.log_end_offset(),
                    self.log_end_offset()
                ),
            });
        }
        moved.mark_flushed(self.log_end_offset());
        moved.adopt(self);
        Ok(moved)
    }

    /// Takes over the epochs, producers and verifications of `from`, the same log in another directory.
    fn adopt(&mut self, from: &Self) {
        self.epochs = from.epochs.clone();
        self.epoch_checkpoint = from.epoch_checkpoint.clone();
        self.epoch_checkpoint.move_to(&self.directory);
        self.producers = from.producers.clone();
        self.verifications = from.verifications.clone();
        self.cuts = from.cuts;
        self.first_own_offset = from.first_own_offset;
        self.checksums.is_needed = from.checksums.is_needed;
    }
}
