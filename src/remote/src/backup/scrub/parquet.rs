//! Repairs a Parquet file by replacing it with a new one, to which the leader may then add `value_json`.
//! An encoder need not write the same bytes twice, so the file cannot be written again under its key.
//! Clones and earlier restore points keep the fault.
//!
//! Crash consistency: the replacement is not announced, because the leader abandons the announcements
//! that are not its own. A crash or a failure after the upload leaves two orphans.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;

use futures::FutureExt;
use strandline_metadata::controller::{Replacement, TierAction, TierRequest, UNKNOWN_UPLOADER};
use strandline_tiering::merge::output_of;
use strandline_tiering::table::facts_of;
use strandline_tiering::upload::Encoding;
use strandline_types::{
    EpochStart, LeaderEpoch, ObjectKind, ObjectName, RemoteFormat, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, TopicIdPartition,
};
use strandline_wire::batch::{split_batches, verify_crc};
use uuid::Uuid;

use super::Step;
use super::repair::{no_copy, no_leader, storage_class_of};
use super::side::TransactionScan;
use crate::hung_disk::unless_hung;
use crate::upload::encoding::row_rules;
use crate::{RecoveryError, Scratch};

const SCAN_BYTES: u64 = 4 << 20;

impl Step<'_> {
    /// `source` is the partition that has written the file. Returns the source of the batches.
    pub(super) async fn replace_parquet(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        source: TopicIdPartition,
    ) -> Result<String, RecoveryError> {
        let recovery = self.recovery;
        let (scratch, bytes, found_in) = match self.copy_original(entry, source).await? {
            Some(copy) => copy,
            None => self.copy_every_offset(entry, source).await?,
        };
        let scan = scan_of(&scratch, bytes)?;
        let topic_id = entry.partition.topic_id;
        let (files, check) = self.side_sources(entry, topic_id, &scratch, scan).await?;
        let image = recovery.image();
        let state = image.partition(entry.partition).ok_or_else(no_leader)?;
        let leader = (state.leader.ok_or_else(no_leader)?, state.leader_epoch);
        let class = storage_class_of(&image, topic_id);
        let uploader = recovery.tier.uploader.with_storage_class(class);
        let inputs = std::slice::from_ref(entry);
        let id = id_of_repair(entry.id);
        // An upload in the current epoch would count as the end of an unclean election.
        let writer = (leader.0, entry.leader_epoch);
        let started = output_of(inputs, id, writer, uploader.planned(bytes)).ok_or_else(no_copy)?;
        self.check_writable(&ObjectName {
            store: uploader.store_id.clone(),
            key: started.key(ObjectKind::Log),
        })
        .await?;
        let topic = image.topic_by_id(topic_id).map(|topic| &*topic.name);
        // A plain segment would be larger, and retention would delete records for it.
        let rules = row_rules(&image, &started, &files).ok_or_else(no_copy)?;
        let encoding = Box::new(Encoding::new(recovery.tier.encoders.clone(), rules, None));
        let upload = uploader.upload_encoded(&started, &files, check, topic, Some(encoding));
        let upload = Box::pin(upload);
        let mut output =
            unless_hung(&recovery.partitions, scratch.log_dir(), upload.map(Ok)).await??;
        let log = recovery.image().remote_state(entry.partition).cloned();
        let log = log.unwrap_or_default();
        let mut actions = recovery.tier.page_expansions(&log, inputs).await?;
        output.broker_id = UNKNOWN_UPLOADER;
        actions.push(TierAction::Replace(Replacement::of(inputs, output)));
        for action in actions {
            let request = TierRequest::new(&image, entry.partition, leader, action);
            recovery.node.quorum.submit(request.into()).await?;
        }
        Ok(found_in)
    }

    /// The segment from which the file was made, by its recorded checksum.
    async fn copy_original(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        source: TopicIdPartition,
    ) -> Result<Option<(Scratch, u64, String)>, RecoveryError> {
        let facts = facts_of(&self.recovery.tier.reader.cache, entry).await;
        let Some(facts) = self.of_source(facts).flatten() else {
            return Ok(None);
        };
        let scratch = self.scratch(facts.segment_bytes)?;
        let recorded = (facts.segment_bytes, facts.segment_crc);
        let mut writer = scratch.reserved_writer();
        let copying = self.copy_batches(source, entry.base_offset, recorded, &mut writer);
        let found_in = copying.await?;
        Ok(found_in.map(|found_in| (scratch, facts.segment_bytes, found_in)))
    }

    /// Batches with a record for every offset, in the entry's epochs. They have the entry's records,
    /// unless compaction has removed some from it.
    async fn copy_every_offset(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        source: TopicIdPartition,
    ) -> Result<(Scratch, u64, String), RecoveryError> {
        let log = self.image.remote_state(entry.partition);
        let state = log.and_then(|log| log.tiering()).unwrap_or_default();
        if state.compaction.is_some() {
            return Err(no_copy());
        }
        let sources = self.sources_of(source);
        let mut scratch = self.scratch(0)?;
        let mut used = BTreeSet::new();
        let mut bytes = 0;
        let mut next = entry.base_offset.max(state.log_start_offset);
        while next < entry.end_offset {
            let Some((found_in, batches, _)) = self.read_any(&sources, source, next).await else {
                return self.check_sources_were_read().and(Err(no_copy()));
            };
            used.insert(found_in.to_string());
            for (at, header) in split_batches(&batches).map_while(Result::ok) {
                if next >= entry.end_offset {
                    break;
                }
                let batch = batches.get(at..at + header.size()).ok_or_else(no_copy)?;
                let least = if bytes == 0 { entry.base_offset } else { next };
                let epoch = EpochStart::epoch_at(&entry.segment_leader_epochs, next);
                let fits = (least..=next).contains(&header.base_offset)
                    && header.end_offset() <= entry.end_offset
                    && !header.lacks_records()
                    && epoch == Some(LeaderEpoch(header.partition_leader_epoch));
                if !fits || verify_crc(&header, batch).is_err() {
                    return Err(no_copy());
                }
                scratch.write_all(batch)?;
                bytes += batch.len() as u64;
                next = header.end_offset();
            }
        }
        Ok((scratch, bytes, Vec::from_iter(used).join(", ")))
    }
}

/// Has the upload number of the faulty file, and is a little lower. Of two files with one upload
/// number, a salvage and a page's rebuild take the one with the lower id.
fn id_of_repair(faulty: RemoteLogSegmentId) -> RemoteLogSegmentId {
    let step = u64::from(Uuid::new_v4().as_fields().0) + 1;
    let low = faulty.0.as_u64_pair().1.wrapping_sub(step);
    RemoteLogSegmentId::numbered(faulty.upload_number(), Uuid::from_u64_pair(0, low))
        .in_format(RemoteFormat::Parquet)
}

fn scan_of(scratch: &Scratch, bytes: u64) -> std::io::Result<TransactionScan> {
    let mut scan = TransactionScan::default();
    for position in (0..bytes).step_by(SCAN_BYTES as usize) {
        let mut part = vec![0; SCAN_BYTES.min(bytes - position) as usize];
        let read = move |file: &File| file.read_exact_at(&mut part, position).map(|()| part);
        scan.add(&scratch.with_file(read)?);
    }
    Ok(scan)
}
