//! Rebuilds a side object from its log object. The results of transactions come from their markers,
//! which may lie in later segments; without a marker, the side object is not written.

use bytes::Bytes;
use futures::FutureExt;
use strandline_log::{AbortedTransaction, ProducerState};
use strandline_metadata::config::TopicConfig;
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_table::LogDecoder;
use strandline_tiering::lineage::lineage_of;
use strandline_tiering::manifest::ListedObject;
use strandline_tiering::restore_point::{ObjectError, object_size, read_range};
use strandline_tiering::side::{SideBuilder, SideObject};
use strandline_tiering::store::{RemoteStore, is_throttling};
use strandline_tiering::upload::SegmentFiles;
use strandline_types::{
    Contents, Extent, ObjectKey, ObjectKind, ObjectName, Offset, RemoteLogSegmentMetadata, TopicId,
};
use strandline_wire::batch::{BatchHeader, EndTransactionMarker, verify_crc};

use super::Step;
use super::copies::BatchSource;
use super::inspection::{Target, stream};
use super::report::{Fault, FaultKind};
use crate::hung_disk::unless_hung;
use crate::upload::copying::scratch_files;
use crate::upload::replica::leader_of;
use crate::{BatchCheck, Claimed, Compacted, RecoveryError, Scratch, state_at};

const INDEX_INTERVAL_BYTES: u64 = 4096;
const SOURCE: &str = "its log object";

/// Follows the transactions in a stream of batches.
#[derive(Default)]
pub(super) struct TransactionScan {
    producers: ProducerState,
    aborted: Vec<AbortedTransaction>,
    first_offset: Option<Offset>,
    end_offset: Offset,
    /// The front of a batch whose end is still to come.
    rest: Vec<u8>,
    is_corrupt: bool,
}

impl TransactionScan {
    /// A Parquet file may lack the batches that were deleted before it was written.
    fn begins_at(&self, key: &ObjectKey) -> bool {
        self.first_offset.is_some_and(|first| {
            first == key.base_offset || first > key.base_offset && key.id.format().is_parquet()
        })
    }

    pub fn add(&mut self, bytes: &[u8]) {
        if self.is_corrupt {
            return;
        }
        self.rest.extend_from_slice(bytes);
        let mut rest = self.rest.as_slice();
        while let Ok(header) = BatchHeader::decode(rest)
            && let Some((batch, behind)) = rest.split_at_checked(header.size())
        {
            self.is_corrupt |= verify_crc(&header, batch).is_err();
            self.first_offset.get_or_insert(header.base_offset);
            if header.end_offset() > self.end_offset {
                let marker = EndTransactionMarker::decode(&header, batch);
                let aborted = self.producers.update(&header, marker.as_ref());
                self.aborted.extend(aborted);
                self.end_offset = header.end_offset();
            }
            rest = behind;
        }
        self.rest = rest.to_vec();
    }

    /// Reads a whole log object, which must continue the batches so far.
    async fn add_object(
        &mut self,
        store: &RemoteStore,
        object: &ObjectName,
        length: u64,
    ) -> Result<u32, ObjectError> {
        self.first_offset = None;
        let mut decoder = LogDecoder::default();
        let add = |part: &[u8]| {
            if !self.is_corrupt {
                decoder.push(part);
            }
            while let Some(batches) = decoder
                .next_bytes()
                .transpose()
                .filter(|_| !self.is_corrupt)
            {
                self.is_corrupt = batches.is_err();
                self.add(&batches.unwrap_or_default());
            }
        };
        let crc = stream(store, object, 0..length, add).await?;
        (!self.is_corrupt && self.rest.is_empty() && decoder.finish().is_ok())
            .then_some(crc)
            .ok_or_else(|| ObjectError::Corrupt(object.clone()))
    }

    fn is_open_below(&self, offset: Offset) -> bool {
        let first = self.producers.first_unstable_offset(Offset::MAX);
        first.is_some_and(|first| first < offset)
    }
}

impl Step<'_> {
    pub(super) async fn repair_side(&mut self, target: &Target) -> Result<String, RecoveryError> {
        if self.image.feature_level(STRANDLINE_VERSION) < LEVEL_3 {
            let reason =
                format!("the repair of a side object needs {STRANDLINE_VERSION} {LEVEL_3}");
            return Err(RecoveryError::Unavailable(reason));
        }
        let log = Target::all_of(&target.entry).find(|other| other.kind == ObjectKind::Log);
        let log = log.ok_or_else(|| ObjectError::Missing(target.object()))?;
        let mut scan = TransactionScan::default();
        let object = log.object();
        let scanning = scan.add_object(self.store(), &object, log.extent.length);
        if scanning.await? != log.extent.crc32c {
            return Err(ObjectError::Corrupt(object).into());
        }
        let side = self.build_side(&log, scan).await?;
        self.write_side(&target.object(), side.build_replacement(target.recorded()))
            .await
    }

    /// Checks and repairs a side object of a lost page. No checksum is recorded, so the log object must at least
    /// begin where its key says. `later` are the page's log objects behind it.
    pub(super) async fn repair_unrecorded_side(
        &mut self,
        page: &RemoteLogSegmentMetadata,
        listed: &ListedObject,
        later: &[ListedObject],
    ) -> Result<(), RecoveryError> {
        let key = listed.key;
        let object = listed.sibling(ObjectKind::Side);
        let mut kind = FaultKind::Missing;
        for _ in 0..2 {
            kind = match read_range(self.store(), &object, None).await {
                Err(ObjectError::Missing(_)) => FaultKind::Missing,
                read => match SideObject::decode_unrecorded(&read?).map(|side| side.segment()) {
                    Ok(Ok(segment)) if segment.id != key.id => FaultKind::Swapped,
                    Ok(_) => return Ok(()),
                    Err(_) => FaultKind::Corrupt,
                },
            };
        }
        let mut fault = Fault::new(&object, kind);
        let end_offset = later
            .first()
            .map_or(page.end_offset, |next| next.key.base_offset);
        fault.affects(&self.image, page.partition, key.base_offset..end_offset);
        let building = self.build_unrecorded_side(page, listed, end_offset, later);
        fault.note_repair(match building.await {
            Ok(side) => self.write_side(&object, side.build()).await,
            Err(error) => Err(error),
        });
        self.report.faults.push(fault);
        Ok(())
    }

    async fn build_unrecorded_side(
        &mut self,
        page: &RemoteLogSegmentMetadata,
        listed: &ListedObject,
        least_end: Offset,
        later: &[ListedObject],
    ) -> Result<SideBuilder, RecoveryError> {
        let key = listed.key;
        let object = listed.sibling(ObjectKind::Log);
        let mut scan = TransactionScan::default();
        let length = object_size(self.store(), &object).await?;
        let crc = scan.add_object(self.store(), &object, length).await?;
        let end_offset = scan.end_offset;
        if !scan.begins_at(&key) || end_offset < least_end {
            return Err(ObjectError::Corrupt(object).into());
        }
        for next in later {
            if !scan.is_open_below(end_offset) || next.key.base_offset > scan.end_offset {
                break;
            }
            let object = next.sibling(ObjectKind::Log);
            let length = object_size(self.store(), &object).await?;
            scan.add_object(self.store(), &object, length).await?;
            if !scan.begins_at(&next.key) {
                return Err(ObjectError::Corrupt(object).into());
            }
        }
        let entry = RemoteLogSegmentMetadata {
            base_offset: key.base_offset,
            end_offset,
            ..page.clone()
        };
        let extent = Extent {
            store: object.store,
            key: Some(object.key),
            ..Extent::own(length, crc)
        };
        let kind = ObjectKind::Log;
        let log = Target {
            entry,
            extent,
            kind,
        };
        self.build_side(&log, scan).await
    }

    /// `scan` has read the log object.
    async fn build_side(
        &mut self,
        log: &Target,
        scan: TransactionScan,
    ) -> Result<SideBuilder, RecoveryError> {
        let entry = &log.entry;
        let object = log.object();
        let (scratch, crc) = self.download(&object, log.extent.length).await?;
        let key = ObjectKey::parse(&object.key)
            .filter(|_| crc == log.extent.crc32c)
            .ok_or(ObjectError::Corrupt(object))?;
        // The object describes the upload that wrote the segment, also where a clone repairs it.
        let uploaded = RemoteLogSegmentMetadata {
            id: key.id,
            partition: key.partition,
            leader_epoch: key.leader_epoch,
            contents: Contents::Segment {
                log: vec![Extent {
                    key: None,
                    ..log.extent.clone()
                }],
                side: Vec::new(),
            },
            ..entry.clone()
        };
        self.derive_side(entry, &uploaded, &scratch, scan).await
    }

    /// The side object of `entry`, whose batches `scratch` has and `scan` has read. The object describes itself as `uploaded`.
    pub(super) async fn derive_side(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        uploaded: &RemoteLogSegmentMetadata,
        scratch: &Scratch,
        scan: TransactionScan,
    ) -> Result<SideBuilder, RecoveryError> {
        let topic_id = uploaded.partition.topic_id;
        let (files, check) = self.side_sources(entry, topic_id, scratch, scan).await?;
        let topic = self.image.topic_by_id(topic_id).map(|topic| &*topic.name);
        let uploader = &self.recovery.tier.uploader;
        let building = uploader.side_sections(uploaded, &files, check, topic);
        let partitions = &self.recovery.partitions;
        Ok(unless_hung(partitions, scratch.log_dir(), building.map(Ok)).await??)
    }

    /// The inputs of an upload of `entry` by the topic with this id.
    pub(super) async fn side_sources(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        topic_id: TopicId,
        scratch: &Scratch,
        scan: TransactionScan,
    ) -> Result<(SegmentFiles, Box<BatchCheck>), RecoveryError> {
        let tier = &self.recovery.tier;
        let aborted = self.aborted_transactions(entry, scan).await?;
        let remote = self.image.remote_log(entry.partition);
        let remote = remote.cloned().unwrap_or_default();
        let topic = self.image.topic_by_id(topic_id).map(|topic| &*topic.name);
        let is_compacted = topic.is_some_and(|name| {
            TopicConfig::resolve(self.image.topic_configs(name), &self.recovery.node.config())
                .cleanup_policy
                .compact
        });
        let files = scratch_files(scratch.path.clone(), &aborted);
        // Without the state before the segment, a new replica does not know the producers that were idle in it.
        let before = match state_at(tier, &remote, entry.base_offset).await {
            Err(error) if is_throttling(&error) => {
                return Err(RecoveryError::Unavailable(error.to_string()));
            }
            state => state.ok(),
        };
        let mut lineage = lineage_of(remote.readable());
        lineage.retain(|epoch| epoch.start_offset < entry.end_offset);
        let check = BatchCheck::new(Claimed {
            base_offset: entry.base_offset,
            end_offset: entry.end_offset,
            index_interval_bytes: INDEX_INTERVAL_BYTES,
            lineage,
            producers_before: before.map(|(_, producers)| producers),
            producers_after: None,
            compacted: is_compacted.then_some(Compacted { topic_id, aborted }),
        });
        Ok((files, Box::new(check)))
    }

    /// No recorded checksum covers a marker, so only the leader and the remote segments are read.
    async fn aborted_transactions(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        mut scan: TransactionScan,
    ) -> Result<Vec<AbortedTransaction>, RecoveryError> {
        let mut sources = vec![BatchSource::RemoteSegments];
        sources.extend(leader_of(&self.image, entry.partition).map(BatchSource::Replica));
        while scan.is_open_below(entry.end_offset) {
            let offset = scan.end_offset;
            let read = self.read_any(&sources, entry.partition, offset).await;
            let Some((_, batches, _)) = read.filter(|_| !scan.is_corrupt) else {
                self.check_sources_were_read()?;
                return Err(RecoveryError::NotFound(format!(
                    "the result of a transaction is unknown, because offset {offset} cannot be read"
                )));
            };
            scan.add(&batches);
        }
        scan.aborted
            .retain(|aborted| aborted.first_offset < entry.end_offset);
        Ok(scan.aborted)
    }

    async fn write_side(&self, object: &ObjectName, bytes: Bytes) -> Result<String, RecoveryError> {
        self.overwrite(object, bytes).await?;
        Ok(SOURCE.into())
    }
}
