//! Writes the objects of an announced segment: finds its files, and has the uploader check and send them.

use std::path::PathBuf;
use std::sync::Arc;

use strandline_log::{
    AbortedTransaction, LogView, Segment, encode_transaction_index, read_snapshot,
};
use strandline_metadata::config::storage_class;
use strandline_metadata::features::{PAGES, STRANDLINE_VERSION};
use strandline_replica::partition::Partition;
use strandline_tiering::upload::{SegmentFiles, UploadError};
use strandline_types::RemoteLogSegmentMetadata;

use super::passes::RemoteLogManager;
use super::sections::{Claimed, Compacted};
use super::segment_check::BatchCheck;
use crate::error::RemoteLogError;

impl RemoteLogManager {
    /// Returns the entry of the finished upload.
    pub(crate) async fn upload_segment(
        &self,
        partition: &Arc<Partition>,
        started: &RemoteLogSegmentMetadata,
    ) -> Result<RemoteLogSegmentMetadata, RemoteLogError> {
        let (files, check, _segment) = self.find_segment(partition, started).await?;
        let topic = &partition.topic_partition.topic;
        let class = storage_class(self.node.quorum.image().topic_configs(topic));
        let uploader = self.tier.uploader.with_storage_class(class);
        let encoding =
            self.encoding_of((topic, crate::RegistryOutage::WaitAnHour), started, &files)?;
        let uploaded = uploader
            .upload_encoded(started, &files, check, Some(topic), encoding)
            .await;
        Ok(uploaded.inspect_err(|error| report_corruption(partition, error))?)
    }

    /// The files of a sealed local segment, and the check of its batches. The caller holds the
    /// segment while it reads, because the file of a deleted one may be written over.
    pub(crate) async fn find_segment(
        &self,
        partition: &Partition,
        started: &RemoteLogSegmentMetadata,
    ) -> Result<(SegmentFiles, Box<BatchCheck>, Arc<Segment>), RemoteLogError> {
        let base = started.base_offset;
        let end = started.end_offset;
        let found = partition.run(move |owned| {
            let log = owned.log();
            let mut sealed = log.sealed_segments().into_iter();
            let sealed = sealed.find(|s| (s.base_offset, s.end_offset) == (base, end))?;
            Some((sealed, log.epoch_range(0, end), Arc::new(log.view())))
        });
        let (sealed, lineage, view) = found.await?.ok_or(RemoteLogError::SegmentGone(base))?;
        let segment = view.segment_for(base).map(|(_, segment)| segment.clone());
        let segment = segment.ok_or(RemoteLogError::SegmentGone(base))?;
        segment.check_complete()?;
        let config = partition.config();
        let level = self.node.quorum.image().feature_level(STRANDLINE_VERSION);
        let aborted = aborted_transactions(&view, started).await?;
        drop(view);
        let snapshots = [
            sealed.log_path.with_extension("snapshot"),
            sealed.producer_snapshot_path.clone(),
        ];
        let reading =
            tokio::task::spawn_blocking(move || snapshots.map(|path| read_snapshot(&path)));
        let [producers_before, producers_after] = reading.await?;
        let files = SegmentFiles {
            log: sealed.log_path.clone(),
            transaction_index: sealed.transaction_index_path.clone(),
            aborted_transactions: encode_transaction_index(&aborted),
            describes_itself: level >= PAGES,
        };
        let check = Box::new(BatchCheck::new(Claimed {
            base_offset: base,
            end_offset: end,
            index_interval_bytes: u64::try_from(config.index_interval_bytes).unwrap_or(0),
            lineage,
            producers_before,
            producers_after,
            compacted: config.cleanup_policy.compact.then_some(Compacted {
                topic_id: started.partition.topic_id,
                aborted,
            }),
        }));
        Ok((files, check, segment))
    }
}

/// The aborted transactions with records in a segment. All are decided: a segment is copied below the last stable offset.
async fn aborted_transactions(
    view: &Arc<LogView>,
    segment: &RemoteLogSegmentMetadata,
) -> Result<Vec<AbortedTransaction>, RemoteLogError> {
    if !view.has_aborted_transactions() {
        return Ok(Vec::new());
    }
    let view = view.clone();
    let range = segment.base_offset..segment.end_offset;
    let read = move || view.aborted_transactions(range.start, range.end);
    Ok(tokio::task::spawn_blocking(read).await??)
}

/// The files of a segment that no local log has.
pub(crate) fn scratch_files(log: PathBuf, aborted: &[AbortedTransaction]) -> SegmentFiles {
    SegmentFiles {
        log,
        transaction_index: PathBuf::new(),
        aborted_transactions: encode_transaction_index(aborted),
        describes_itself: true,
    }
}

pub(crate) fn report_corruption(partition: &Partition, error: &UploadError) {
    if let UploadError::Corrupt { path, .. } = error {
        partition.report_corrupt(path);
    }
}
