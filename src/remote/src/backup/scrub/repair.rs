//! Repairs log objects and manifest pages. A log object gets its exact bytes again under the same
//! key, which also repairs the clones and restore points that name it. `parquet.rs` has the exception.
//!
//! Crash consistency: each object changes in one step. A well-formed segment under a wrong key is
//! first copied to `quarantine/<length>-<checksum>`, where the repair of its own key finds it.

use std::cmp::Reverse;
use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use strandline_metadata::ClusterImage;
use strandline_metadata::config::storage_class;
use strandline_tiering::manifest::{page_objects, rebuild_in};
use strandline_tiering::ownership::Purpose;
use strandline_tiering::restore_point::ObjectError;
use strandline_types::{
    ObjectKey, ObjectKind, ObjectName, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicId,
};

use super::Step;
use super::inspection::{Finding, Target, batch_check, stream};
use crate::backup::peer::{CALL_TIMEOUT, Request};
use crate::hung_disk::unless_hung;
use crate::upload::replica::leader_of;
use crate::{RecoveryError, Scratch, ScratchUse, recheck};

const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

fn quarantined(beside: &ObjectName, (length, crc): (u64, u32)) -> ObjectName {
    ObjectName {
        store: beside.store.clone(),
        key: format!("quarantine/{length}-{crc:08x}"),
    }
}

pub(super) fn no_leader() -> RecoveryError {
    RecoveryError::Unavailable("the partition has no leader".into())
}

pub(super) fn no_copy() -> RecoveryError {
    RecoveryError::NotFound("no replica and no bundle has these records".into())
}

pub(super) fn storage_class_of(image: &ClusterImage, topic: TopicId) -> Option<&'static str> {
    storage_class(image.topic_configs(&image.topic_by_id(topic)?.name))
}

impl Step<'_> {
    pub(super) async fn repair_segments(&mut self, findings: &mut [Finding]) {
        for finding in findings.iter_mut() {
            let Finding { target, fault, .. } = finding;
            if target.entry.bundle().is_some() {
                continue;
            }
            if target.extent.offset > 0
                || target.entry.extents().count() > 2
                || self.image.is_shared(&target.object())
            {
                fault.detail =
                    Some("an object that holds parts of several segments is not repaired".into());
            } else if let Some(found) = finding.foreign {
                let object = target.object();
                let aside = quarantined(&object, found);
                let copied = self.copy_object(&object, &aside, found).await;
                fault.detail = copied.err().map(|error| error.to_string());
            }
        }
        // A side object needs its log object, and the markers in later segments.
        let mut replaced = Vec::new();
        for kind in [ObjectKind::Log, ObjectKind::Side] {
            for Finding { target, fault, .. } in findings.iter_mut().rev() {
                if target.kind != kind || fault.detail.is_some() {
                    continue;
                }
                fault.note_repair(match kind {
                    _ if target.entry.bundle().is_some() => {
                        Box::pin(self.repair_bundled(&target.entry)).await
                    }
                    ObjectKind::Log => Box::pin(self.repair_log(target, &mut replaced)).await,
                    _ if replaced.contains(&target.entry.id) => {
                        Ok("the same source as its log object".into())
                    }
                    _ => self.repair_side(target).await,
                });
            }
        }
    }

    /// `replaced` gets the id of a segment that has left the metadata, with its side object.
    async fn repair_log(
        &mut self,
        target: &Target,
        replaced: &mut Vec<RemoteLogSegmentId>,
    ) -> Result<String, RecoveryError> {
        let object = target.object();
        let recorded = target.recorded();
        let aside = quarantined(&object, recorded);
        match self.copy_object(&aside, &object, recorded).await {
            Err(RecoveryError::Object(error)) => drop(self.of_source(Err::<Bytes, _>(error))),
            copied => return copied.map(|()| "the object with which it was swapped".into()),
        }
        // A clone's replicas never had the segments that it has borrowed.
        let partition =
            ObjectKey::parse(&object.key).map_or(target.entry.partition, |key| key.partition);
        if target.entry.id.format().is_parquet() {
            let source = self.replace_parquet(&target.entry, partition).await?;
            replaced.push(target.entry.id);
            return Ok(source);
        }
        let scratch = self.scratch(recorded.0)?;
        let offset = target.entry.base_offset;
        let mut writer = scratch.reserved_writer();
        let copying = self.copy_batches(partition, offset, recorded, &mut writer);
        let source = copying.await?.ok_or_else(no_copy)?;
        self.upload(&object, &scratch).await.map(|()| source)
    }

    /// The leader writes the new page from the side objects, so those are repaired first.
    pub(super) async fn repair_page(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<String, RecoveryError> {
        if rebuild_in(self.store(), &self.image, entry).await.is_err() {
            let mut keys = page_objects(self.store(), &self.image, entry).await?;
            keys.retain(|listed| listed.key.kind == ObjectKind::Log);
            keys.sort_by_key(|listed| Reverse(listed.key.base_offset));
            let mut later = Vec::new();
            for key in keys {
                self.repair_unrecorded_side(entry, &key, &later).await?;
                later.insert(0, key);
            }
            rebuild_in(self.store(), &self.image, entry).await?;
        }
        let leader = leader_of(&self.image, entry.partition).ok_or_else(no_leader)?;
        let request = Request::RebuildPage(entry.id);
        self.recovery.call(leader, request, CALL_TIMEOUT).await?;
        let is_replaced = |image: &ClusterImage| {
            let log = image.remote_log(entry.partition);
            let page = log.and_then(|log| log.find(entry.id));
            !page.is_some_and(RemoteLogSegmentMetadata::is_readable)
        };
        self.recovery
            .wait_for("the leader to rebuild the page", PAGE_TIMEOUT, is_replaced)
            .await?;
        Ok("the side objects".into())
    }

    async fn copy_object(
        &self,
        from: &ObjectName,
        to: &ObjectName,
        (length, crc): (u64, u32),
    ) -> Result<(), RecoveryError> {
        let (scratch, found) = self.download(from, length).await?;
        if found != crc {
            return Err(ObjectError::Corrupt(from.clone()).into());
        }
        self.upload(to, &scratch).await
    }

    /// Also returns the CRC-32C.
    pub(super) async fn download(
        &self,
        object: &ObjectName,
        length: u64,
    ) -> Result<(Scratch, u32), RecoveryError> {
        let scratch = self.scratch(length)?;
        let mut written = Ok(());
        let crc = stream(self.store(), object, 0..length, |part| {
            if written.is_ok() {
                written = scratch.reserved_writer().write_all(part);
            }
        })
        .await?;
        Ok(written.map(|()| (scratch, crc))?)
    }

    async fn upload(&self, object: &ObjectName, scratch: &Scratch) -> Result<(), RecoveryError> {
        self.check_writable(object).await?;
        let key = ObjectKey::parse(&object.key);
        let class = key.and_then(|key| storage_class_of(&self.image, key.partition.topic_id));
        let uploader = self.recovery.tier.uploader.with_storage_class(class);
        let upload = Box::pin(uploader.upload_file(object, &scratch.path, Box::new(batch_check())));
        let upload = upload.map(Ok);
        Ok(unless_hung(&self.recovery.partitions, scratch.log_dir(), upload).await??)
    }

    pub(super) async fn overwrite(
        &self,
        object: &ObjectName,
        bytes: Bytes,
    ) -> Result<(), RecoveryError> {
        self.check_writable(object).await?;
        let uploader = &self.recovery.tier.uploader;
        Ok(uploader.upload_object(object, bytes).await.map(drop)?)
    }

    pub(super) async fn check_writable(&self, object: &ObjectName) -> Result<(), RecoveryError> {
        let (store, _) = self.store().locate(object)?;
        let quorum = &self.recovery.node.quorum;
        recheck(store, object.store.as_deref(), quorum, Purpose::Verify).await?;
        Ok(())
    }

    pub(super) fn scratch(&self, length: u64) -> Result<Scratch, RecoveryError> {
        let scratch = Scratch::create(&self.recovery.partitions, ScratchUse::Scrub)?;
        Ok(scratch.reserve(length).map(|()| scratch)?)
    }
}
