//! Repairs a bundled segment by replacing it with a copy in a new bundle. The intact segments then leave the
//! faulty bundle, as from any bundle with dead bytes. Earlier restore points keep the fault.

use std::io::Write;

use bytes::Bytes;
use strandline_metadata::controller::{Replacement, TierAction, TierRequest};
use strandline_quorum::SubmitError;
use strandline_tiering::crc32c;
use strandline_tiering::restore_point::read_range;
use strandline_types::{Contents, RemoteLogSegmentMetadata, TopicIdPartition};

use super::Step;
use super::inspection::Target;
use super::repair::{no_copy, no_leader, storage_class_of};
use super::side::TransactionScan;
use crate::{RecoveryError, SegmentBundleWriter, member_id};

impl Step<'_> {
    /// Returns the source of the batches.
    pub(super) async fn repair_bundled(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<String, RecoveryError> {
        let recovery = self.recovery;
        let image = recovery.image();
        let remote = image.remote_log(entry.partition);
        let is_readable =
            remote.and_then(|log| log.get(entry.base_offset, entry.id)) == Some(entry);
        let Some(log) = Target::all_of(entry).next().filter(|_| is_readable) else {
            return Ok("the same source as its log object".into());
        };
        let state = image.partition(entry.partition).ok_or_else(no_leader)?;
        let leader = (state.leader.ok_or_else(no_leader)?, state.leader_epoch);
        let (batches, source) = self.intact_batches(&log).await?;
        let scratch = self.scratch(log.extent.length)?;
        let mut scan = TransactionScan::default();
        scratch.reserved_writer().write_all(&batches)?;
        scan.add(&batches);

        let class = storage_class_of(&image, entry.partition.topic_id);
        // The side object needs upload memory of its own, so the bundle reserves none.
        let mut writer =
            SegmentBundleWriter::begin(&recovery.node, &recovery.tier, class, 0).await?;
        let copy = RemoteLogSegmentMetadata {
            id: member_id(writer.id),
            contents: Contents::own(log.recorded(), (0, 0)),
            ..entry.clone()
        };
        let side = self.derive_side(entry, &copy, &scratch, scan).await?;
        writer.add(copy, &batches, &side.build(), |output| {
            let action = TierAction::Replace(Replacement::of(std::slice::from_ref(entry), output));
            TierRequest::new(&image, entry.partition, leader, action)
        });
        match writer.finish().await?.pop_first() {
            Some((_, rejection)) => Err(SubmitError::Refused(rejection).into()),
            None => Ok(source),
        }
    }

    async fn intact_batches(&mut self, log: &Target) -> Result<(Bytes, String), RecoveryError> {
        let read = read_range(self.store(), &log.object(), Some(log.extent.range())).await;
        if let Some(batches) = self.of_source(read)
            && crc32c(&batches) == log.extent.crc32c
        {
            return Ok((batches, "its batches".into()));
        }
        let own = log.entry.partition;
        let offset = log.entry.base_offset;
        let mut batches = std::io::Cursor::new(Vec::new());
        let remote = self.image.remote_state(own);
        let cloned_from = remote.and_then(|remote| Some(remote.origin().source?.topic_id));
        for topic_id in std::iter::once(own.topic_id).chain(cloned_from) {
            let partition = TopicIdPartition { topic_id, ..own };
            let copying = self.copy_batches(partition, offset, log.recorded(), &mut batches);
            if let Some(source) = copying.await? {
                return Ok((batches.into_inner().into(), source));
            }
        }
        Err(no_copy())
    }
}
