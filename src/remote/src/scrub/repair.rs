//! Repairs log objects and manifest pages. A log object gets its exact bytes again under the same
//! key, which also repairs the clones and restore points that name it.
//!
//! Crash consistency: each object changes in one step. A well-formed segment under a wrong key is
//! first copied to `quarantine/<length>-<checksum>`, where the repair of its own key finds it.

use std::cmp::Reverse;
use std::io::Write;
use std::time::Duration;

use strandline_metadata::ClusterImage;
use strandline_metadata::config::storage_class;
use strandline_tiering::manifest::{page_objects, rebuild_in};
use strandline_tiering::ownership::Purpose;
use strandline_tiering::restore_point::ObjectError;
use strandline_types::{ObjectKey, ObjectKind, ObjectName, RemoteLogSegmentMetadata};

use super::Step;
use super::inspection::{Finding, Target, batch_check, stream};
use crate::RecoveryError;
use crate::peer::{CALL_TIMEOUT, Request};
use crate::{Scratch, ScratchUse, recheck};

const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

fn quarantined(beside: &ObjectName, (length, crc): (u64, u32)) -> ObjectName {
    ObjectName {
        store: beside.store.clone(),
        key: format!("quarantine/{length}-{crc:08x}"),
    }
}

impl Step<'_> {
    pub(super) async fn repair_segments(&mut self, findings: &mut [Finding]) {
        for Finding {
            target,
            fault,
            foreign,
        } in findings.iter_mut()
        {
            if target.entry.bundle().is_some() {
                continue;
            }
            if target.extent.offset > 0
                || target.entry.extents().count() > 2
                || self.image.is_shared(&target.object())
            {
                fault.detail =
                    Some("an object that holds parts of several segments is not repaired".into());
            } else if let Some(found) = *foreign {
                let object = target.object();
                fault.detail = self
                    .copy_object(&object, &quarantined(&object, found), found)
                    .await
                    .err()
                    .map(|error| error.to_string());
            }
        }
        // A side object needs its log object, and the markers in later segments.
        for kind in [ObjectKind::Log, ObjectKind::Side] {
            for Finding { target, fault, .. } in findings.iter_mut().rev() {
                if target.kind != kind || fault.detail.is_some() {
                    continue;
                }
                fault.note_repair(match kind {
                    _ if target.entry.bundle().is_some() => {
                        Box::pin(self.repair_bundled(&target.entry)).await
                    }
                    ObjectKind::Log => self.repair_log(target).await,
                    _ => self.repair_side(target).await,
                });
            }
        }
    }

    async fn repair_log(&mut self, target: &Target) -> Result<String, RecoveryError> {
        let (object, recorded) = (target.object(), target.recorded());
        match self
            .copy_object(&quarantined(&object, recorded), &object, recorded)
            .await
        {
            Err(RecoveryError::Object(_)) => {}
            copied => return copied.map(|()| "the object with which it was swapped".into()),
        }
        // A clone's replicas never had the segments that it has borrowed.
        let partition =
            ObjectKey::parse(&object.key).map_or(target.entry.partition, |key| key.partition);
        let mut scratch = self.scratch(recorded.0)?;
        let source = self
            .copy_batches(
                partition,
                target.entry.base_offset,
                recorded,
                &mut scratch.file,
            )
            .await?;
        let source = source.ok_or_else(|| {
            RecoveryError::NotFound("no replica and no bundle has these records".into())
        })?;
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
        let leader = self
            .image
            .partition(entry.partition)
            .and_then(|state| state.leader);
        let leader = leader
            .ok_or_else(|| RecoveryError::Unavailable("the partition has no leader".into()))?;
        self.recovery
            .call(leader, Request::RebuildPage(entry.id), CALL_TIMEOUT)
            .await?;
        let is_replaced = |image: &ClusterImage| {
            !image
                .remote_log(entry.partition)
                .and_then(|log| log.find(entry.id))
                .is_some_and(RemoteLogSegmentMetadata::is_readable)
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
        let (mut scratch, mut written) = (self.scratch(length)?, Ok(()));
        let crc = stream(self.store(), object, 0..length, |part| {
            if written.is_ok() {
                written = scratch.file.write_all(part);
            }
        })
        .await?;
        Ok(written.map(|()| (scratch, crc))?)
    }

    async fn upload(&self, object: &ObjectName, scratch: &Scratch) -> Result<(), RecoveryError> {
        self.check_writable(object).await?;
        let topic = ObjectKey::parse(&object.key)
            .and_then(|key| self.image.topic_by_id(key.partition.topic_id));
        let uploader = self.recovery.tier.uploader.with_storage_class(
            topic.and_then(|topic| storage_class(self.image.topic_configs(&topic.name))),
        );
        Ok(Box::pin(uploader.upload_file(object, &scratch.path, Box::new(batch_check()))).await?)
    }

    pub(super) async fn check_writable(&self, object: &ObjectName) -> Result<(), RecoveryError> {
        let (store, _) = self.store().locate(object)?;
        recheck(
            store,
            object.store.as_deref(),
            &self.recovery.node.quorum,
            Purpose::Verify,
        )
        .await?;
        Ok(())
    }

    pub(super) fn scratch(&self, length: u64) -> Result<Scratch, RecoveryError> {
        let scratch = Scratch::create(&self.recovery.partitions, ScratchUse::Scrub)?;
        Ok(scratch.reserve(length).map(|()| scratch)?)
    }
}
