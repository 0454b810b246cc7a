//! Walks the restore points and their bundles. A bundle is checked against the oldest restore point
//! that names it, because later ones name no other runs in it.

use std::collections::BTreeSet;

use bytes::Bytes;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::{PointEntry, PointRequest};
use strandline_tiering::restore_point::{
    BasePart, ObjectError, PointKey, RestorePoint, Run, TailBundleId, read_base_copy,
    read_point_object, read_range,
};
use strandline_types::{ObjectName, TopicIdPartition};

use super::inspection::confirmed;
use super::report::{Fault, FaultKind, Position};
use super::{ScrubMode, Step};
use crate::RecoveryError;

impl Step<'_> {
    /// Returns the position of the next step, if restore points remain.
    pub(super) async fn check_points(
        &mut self,
        mut checked: u64,
        last: u64,
        mut from: Option<TailBundleId>,
    ) -> Result<Option<Position>, RecoveryError> {
        let points = self.image.recovery().points();
        let points = points.filter(|point| point.is_finished() && point.id > checked);
        let mut keys: Vec<_> = points.map(PointKey::of).collect();
        // A later restore point names the bundles of those that have expired since the first step.
        let own = keys.partition_point(|key| key.id <= last);
        keys.truncate(own + usize::from(from.is_some()));
        for key in keys {
            let read = confirmed(self.store(), self.grace(), || {
                read_point_object(self.store(), key)
            })
            .await?;
            let (object, point) = match read {
                Ok(read) => read,
                Err(error) => {
                    self.note_point(key, &error).await?;
                    continue;
                }
            };
            let first = from.take();
            if first.is_none() {
                self.count(object.body.len() as u64);
                for part in point.base() {
                    if part.copies.iter().any(|copy| copy.point > checked) {
                        self.check_base_part(key, &part).await?;
                    }
                }
            }
            for (bundle, runs) in point.runs_by_bundle() {
                if bundle.point <= checked || bundle.point > last || Some(bundle) < first {
                    continue;
                }
                if self.is_full() {
                    return Ok(Some(Position::Points {
                        checked,
                        last,
                        bundle: Some(bundle),
                    }));
                }
                self.check_bundle(&point, bundle, &runs).await?;
            }
            checked = key.id;
        }
        Ok(None)
    }

    async fn is_retained(&self, key: PointKey) -> Result<bool, RecoveryError> {
        let image = self.recovery.current_image().await?;
        let point = image.recovery().point(key.id);
        Ok(point.is_some_and(PointEntry::is_finished))
    }

    async fn note_point(
        &mut self,
        key: PointKey,
        error: &ObjectError,
    ) -> Result<(), RecoveryError> {
        if self.is_retained(key).await? {
            let mut fault = Fault::from(error);
            if self.mode == ScrubMode::Repair && error.is_loss() {
                let dropping = self.drop_point(key).await;
                fault.dropped = dropping.is_ok();
                fault.detail = Some(dropping.unwrap_or_else(|error| error.to_string()));
            }
            self.report.faults.push(fault);
        }
        Ok(())
    }

    /// The object has no copy, so this expires the restore point after it has taken a new one.
    /// Returns the text for the report.
    async fn drop_point(&self, key: PointKey) -> Result<String, RecoveryError> {
        let new = self.recovery.fresh_point(PointRequest::Incremental).await?;
        let expiry = RecoveryCommand::ExpirePoints(vec![key.id]);
        self.recovery.commit(expiry).await?;
        if self.is_retained(key).await? {
            let reason = "a restore or a clone still needs the restore point";
            return Err(RecoveryError::Unavailable(reason.into()));
        }
        Ok(format!(
            "restore point {} has no copy and was dropped, with any deleted topic or earlier state that only it had; the new restore point {} has the present state",
            key.id, new.id
        ))
    }

    /// One copy repairs the other.
    async fn check_base_part(
        &mut self,
        key: PointKey,
        part: &BasePart,
    ) -> Result<(), RecoveryError> {
        let mut intact = None;
        let mut faulty = Vec::new();
        for copy in &part.copies {
            self.count(part.length);
            match confirmed(self.store(), self.grace(), || {
                read_base_copy(self.store(), part, *copy)
            })
            .await?
            {
                Ok(bytes) => intact = Some(bytes),
                Err(error) => faulty.push((*copy, error)),
            }
        }
        for (copy, error) in faulty {
            if !self.is_retained(key).await? {
                break;
            }
            let mut fault = Fault::from(&error);
            if let Some(bytes) = intact
                .clone()
                .filter(|_| self.mode == ScrubMode::Repair && error.is_loss())
            {
                let written = self.overwrite(&copy.object(), bytes).await;
                fault.note_repair(written.map(|()| "its other copy".into()));
            }
            self.report_bundle(copy, fault).await;
        }
        Ok(())
    }

    async fn check_bundle(
        &mut self,
        point: &RestorePoint,
        bundle: TailBundleId,
        runs: &[(TopicIdPartition, Run)],
    ) -> Result<(), RecoveryError> {
        let object = bundle.object();
        let length = point.bundles.get(&bundle).copied().unwrap_or_default();
        self.count(length);
        let is_whole = |read: &Result<Bytes, _>| {
            read.as_ref()
                .is_ok_and(|bytes| runs.iter().all(|(_, run)| run.within(bytes).is_some()))
        };
        if is_whole(&read_range(self.store(), &object, None).await) {
            return Ok(());
        }
        let read = confirmed(self.store(), self.grace(), || {
            read_range(self.store(), &object, None)
        })
        .await?;
        if is_whole(&read) || !self.is_retained(point.key).await? {
            return Ok(());
        }
        let mut fault = match &read {
            Ok(bytes) if (bytes.len() as u64) < length => Fault::new(&object, FaultKind::Truncated),
            Ok(_) => Fault::new(&object, FaultKind::Corrupt),
            Err(error) => error.into(),
        };
        let mut bytes = Vec::from(read.unwrap_or_default());
        let mut lost = runs.to_vec();
        lost.retain(|(_, run)| run.within(&bytes).is_none());
        for (partition, run) in &lost {
            fault.affects(&self.image, *partition, run.base_offset..run.end_offset);
        }
        if self.mode == ScrubMode::Repair && fault.kind != FaultKind::Unreadable {
            bytes.resize(length as usize, 0);
            fault.note_repair(self.repair_bundle(&object, bytes, lost).await);
        }
        self.report_bundle(bundle, fault).await;
        Ok(())
    }

    async fn report_bundle(&mut self, bundle: TailBundleId, fault: Fault) {
        if self.mode != ScrubMode::Check
            && fault.repaired_from.is_none()
            && let Err(error) = self.stop_using(bundle).await
        {
            tracing::warn!(%bundle, %error, "new restore points may still name a faulty bundle");
        }
        self.report.faults.push(fault);
    }

    async fn repair_bundle(
        &mut self,
        object: &ObjectName,
        mut bytes: Vec<u8>,
        lost: Vec<(TopicIdPartition, Run)>,
    ) -> Result<String, RecoveryError> {
        let mut sources = BTreeSet::new();
        for (partition, run) in lost {
            let mut place =
                std::io::Cursor::new(bytes.get_mut(run.position as usize..).unwrap_or_default());
            let recorded = (run.length, run.crc32c);
            let copying = self.copy_batches(partition, run.base_offset, recorded, &mut place);
            let copied = copying.await?;
            sources.insert(copied.ok_or_else(|| RecoveryError::NotFound("no exact copy exists; only the restore points that name the bundle lack these records".into()))?);
        }
        self.overwrite(object, bytes.into()).await?;
        Ok(Vec::from_iter(sources).join(", "))
    }

    async fn stop_using(&self, bundle: TailBundleId) -> Result<(), RecoveryError> {
        let newest = self.recovery.image().recovery().newest_finished().copied();
        let Some(key) = newest.as_ref().map(PointKey::of) else {
            return Ok(());
        };
        let named = read_point_object(self.store(), key).await?.1.bundles;
        if named.contains_key(&bundle) {
            self.recovery.fresh_point(PointRequest::Full).await?;
        }
        Ok(())
    }
}
