//! Writes the segment that replaces others.
//!
//! Replicas take their producers from the snapshot of the last input, and never replay a remote segment. So
//! compaction need not keep the empty batches that a local log keeps for its producers.

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

use futures::TryFutureExt;
use strandline_log::AbortedTransaction;
use strandline_metadata::config::storage_class;
use strandline_metadata::controller::TierAction;
use strandline_node::runtime::clock::now_ms;
use strandline_tiering::compaction::DeadRecords;
use strandline_tiering::merge::output_of;
use strandline_tiering::side::SectionKind;
use strandline_tiering::upload::{PART_BYTES, SegmentCheck, SegmentFiles, Walked};
use strandline_types::{
    EpochStart, Offset, RemoteFormat, RemoteLogSegmentId, RemoteLogSegmentMetadata,
};
use strandline_wire::batch::{Compacted, DeleteHorizon, compacted, placeholder};
use tokio::task::block_in_place;
use uuid::Uuid;

use super::Rewriter;
use super::input::Input;
use crate::hung_disk::unless_hung;
use crate::upload::copying::scratch_files;
use crate::upload::sections;
use crate::{BatchCheck, Claimed, RegistryOutage, RemoteLogError, Scratch, ScratchUse};

const WRITE_BYTES: usize = 256 << 10;

/// The reason for which segments are replaced.
#[derive(Clone, Copy)]
pub(super) enum Rewrite<'a> {
    Compaction(&'a DeadRecords),
    Merge,
    Conversion(RemoteFormat),
}

/// The facts about an output that its batches do not tell.
#[derive(Default)]
pub(super) struct Written {
    bytes: u64,
    /// An entry whose marker has been removed from the output would hide the later transactions of its producer.
    aborted: BTreeMap<Offset, AbortedTransaction>,
    producer_snapshot: Vec<u8>,
    leader_epochs: String,
}

impl Written {
    fn note_aborted(&mut self, aborted: AbortedTransaction) {
        self.aborted.entry(aborted.last_offset).or_insert(aborted);
    }
}

/// Derives the indexes from the batches. Leader epochs and producers stay those of the inputs.
pub(super) struct OutputCheck {
    batches: BatchCheck,
    written: Written,
    epochs: Vec<EpochStart>,
}

impl SegmentCheck for OutputCheck {
    fn check(&mut self, bytes: &[u8]) -> Result<(), (u64, String)> {
        self.batches.check(bytes)
    }

    fn finish(&mut self) -> Result<Walked, (u64, String)> {
        let written = std::mem::take(&mut self.written);
        Ok(Walked {
            producer_snapshot: written.producer_snapshot,
            leader_epochs: written.leader_epochs,
            segment_leader_epochs: self.epochs.clone(),
            ..self.batches.finish()?
        })
    }
}

impl Rewriter<'_> {
    /// Announces and uploads the replacement of `inputs`, in objects of its own.
    pub(super) async fn upload_output(
        &self,
        inputs: &[RemoteLogSegmentMetadata],
        rewrite: Rewrite<'_>,
    ) -> Result<RemoteLogSegmentMetadata, RemoteLogError> {
        let manager = self.manager;
        let (purpose, part_bytes, dead) = match rewrite {
            Rewrite::Compaction(dead) => (ScratchUse::Compaction, PART_BYTES as u64, Some(dead)),
            Rewrite::Merge => (ScratchUse::Merge, manager.bundles.full_bytes, None),
            Rewrite::Conversion(_) => (ScratchUse::Conversion, PART_BYTES as u64, None),
        };
        let format = Self::format_of_output(inputs, rewrite);
        // Deleted batches would stay in a Parquet file without rows, and hardly compressed.
        let log_start = self.log().tiering().unwrap_or_default().log_start_offset;
        let has_records = inputs.iter().any(|input| input.end_offset > log_start);
        let start_offset = if format.is_parquet() && has_records {
            log_start
        } else {
            0
        };
        let mut scratch =
            BufWriter::with_capacity(WRITE_BYTES, Scratch::create(&manager.partitions, purpose)?);
        let written = self.write_batches(inputs, start_offset, dead, &mut scratch);
        let written = written.await?;
        block_in_place(|| scratch.flush())?;
        let id = manager.node.quorum.image().next_segment_id(Uuid::new_v4());
        let id = id.in_format(format);
        let (started, mut files, check) = self.describe_output(inputs, id, written)?;
        files.log.clone_from(&scratch.get_ref().path);
        self.commit(TierAction::StartRewrite(started.clone()))
            .await?;
        let class = storage_class(self.image.topic_configs(self.topic()));
        let uploader = manager.tier.uploader.with_storage_class(class);
        let uploader = uploader.with_part_bytes(part_bytes);
        let topic = self.topic();
        let outage = dead.map_or(RegistryOutage::Wait, |_| RegistryOutage::WaitAnHour);
        let encoding = manager.encoding_of((topic, outage), &started, &files)?;
        let upload = uploader.upload_encoded(&started, &files, check, Some(topic), encoding);
        let upload = Box::pin(upload);
        unless_hung(
            &manager.partitions,
            scratch.get_ref().log_dir(),
            upload.err_into(),
        )
        .await
    }

    /// Only a conversion changes the format, because only a conversion checks `retention.bytes`.
    fn format_of_output(inputs: &[RemoteLogSegmentMetadata], rewrite: Rewrite<'_>) -> RemoteFormat {
        if let Rewrite::Conversion(format) = rewrite {
            return format;
        }
        let mut formats = inputs.iter().rev().map(|input| input.id.format());
        formats
            .find(|format| format.is_parquet())
            .unwrap_or_default()
    }

    /// The unfinished entry, and the sources of its side object.
    pub(super) fn describe_output(
        &self,
        inputs: &[RemoteLogSegmentMetadata],
        id: RemoteLogSegmentId,
        written: Written,
    ) -> Result<(RemoteLogSegmentMetadata, SegmentFiles, Box<OutputCheck>), RemoteLogError> {
        let planned = self.manager.tier.uploader.planned(written.bytes);
        let started =
            output_of(inputs, id, self.leader, planned).ok_or(RemoteLogError::Overtaken)?;
        let config = self.partition.config();
        let epochs = started.segment_leader_epochs.clone();
        let aborted: Vec<_> = written.aborted.values().copied().collect();
        let files = scratch_files(PathBuf::new(), &aborted);
        let topic_id = started.partition.topic_id;
        let compacted = sections::Compacted { topic_id, aborted };
        let batches = BatchCheck::new(Claimed {
            base_offset: started.base_offset,
            end_offset: started.end_offset,
            index_interval_bytes: config.index_interval_bytes as u64,
            lineage: epochs.clone(),
            compacted: config.cleanup_policy.compact.then_some(compacted),
            ..Claimed::default()
        });
        let check = OutputCheck {
            batches,
            written,
            epochs,
        };
        Ok((started, files, Box::new(check)))
    }

    /// Where inputs overlap, the first one gives the batches. Batches below `start_offset` are left out.
    pub(super) async fn write_batches(
        &self,
        inputs: &[RemoteLogSegmentMetadata],
        start_offset: Offset,
        dead: Option<&DeadRecords>,
        out: &mut impl Write,
    ) -> Result<Written, RemoteLogError> {
        let mut written = Written::default();
        let mut end_offset = start_offset;
        let mut dropped_last = None;
        let mut still_open = Vec::new();
        let horizon_ms = now_ms().saturating_add(self.partition.config().delete_retention_ms);
        let horizon = DeleteHorizon::OfTombstones(horizon_ms);
        for entry in inputs {
            if entry.end_offset <= end_offset {
                continue;
            }
            let input = Input::open(self, entry).await?;
            input
                .for_each_batch(|header, batch| {
                    if header.end_offset() <= end_offset {
                        return Ok(());
                    }
                    let aborted = input.aborted(header);
                    let result = match dead {
                        None => Compacted::Unchanged,
                        Some(dead)
                            if aborted.is_some()
                                || header.record_count == 0
                                || header.is_control() && dead.contains(header.last_offset()) =>
                        {
                            Compacted::Empty
                        }
                        Some(_) if header.is_control() => Compacted::Unchanged,
                        Some(dead) => compacted(header, batch, horizon, |record| {
                            !dead.contains(record.offset)
                        })
                        .map_err(|error| input.corrupt(error))?,
                    };
                    dropped_last = (result == Compacted::Empty).then_some(*header);
                    let kept = match &result {
                        Compacted::Empty => return Ok(()),
                        Compacted::Unchanged => batch,
                        Compacted::Changed(new) => new,
                    };
                    if let Some(aborted) = aborted.filter(|_| header.record_count > 0) {
                        written.note_aborted(aborted);
                    }
                    written.bytes += kept.len() as u64;
                    Ok(out.write_all(kept)?)
                })
                .await?;
            let section = |kind| input.side.section(kind).unwrap_or_default();
            written.producer_snapshot = section(SectionKind::ProducerSnapshot).to_vec();
            written.leader_epochs =
                String::from_utf8_lossy(&section(SectionKind::LeaderEpochs)).into_owned();
            (end_offset, still_open) = (entry.end_offset, input.aborted_later());
        }
        // A salvage ends these transactions with their true result.
        for aborted in still_open {
            written.note_aborted(aborted);
        }
        // The last batch moves a consumer to the segment's end.
        let last = dropped_last.as_ref().map_or_default(placeholder);
        written.bytes += last.len() as u64;
        out.write_all(&last)?;
        Ok(written)
    }
}
