//! Repairs a bundled segment by replacing it with a copy in a new bundle. The intact segments then leave the
//! faulty bundle, as from any bundle with dead bytes. Earlier restore points keep the fault.

use std::io::Write;

use bytes::Bytes;
use strandline_metadata::config::storage_class;
use strandline_metadata::controller::{Replacement, TierAction, TierRequest};
use strandline_quorum::SubmitError;
use strandline_tiering::crc32c;
use strandline_tiering::restore_point::read_range;
use strandline_types::{Contents, RemoteLogSegmentMetadata, TopicIdPartition};

use super::Step;
use super::inspection::Target;
use super::side::TransactionScan;
use crate::RecoveryError;
use crate::{SegmentBundleWriter, member_id};

impl Step<'_> {
    /// Returns the source of the batches.
    pub(super) async fn repair_bundled(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<String, RecoveryError> {
        let (recovery, image) = (self.recovery, self.recovery.image());
        let is_readable = image
            .remote_log(entry.partition)
            .and_then(|log| log.get(entry.base_offset, entry.id))
            == Some(entry);
        let Some(log) = Target::all_of(entry)
            .into_iter()
            .next()
            .filter(|_| is_readable)
        else {
            return Ok("the same source as its log object".into());
        };
        let leader = image
            .partition(entry.partition)
            .and_then(|state| Some((state.leader?, state.leader_epoch)));
        let leader = leader
            .ok_or_else(|| RecoveryError::Unavailable("the partition has no leader".into()))?;
        let (batches, source) = self.intact_batches(&log).await?;
        let (mut scratch, mut scan) =
            (self.scratch(log.extent.length)?, TransactionScan::default());
        scratch.file.write_all(&batches)?;
        scan.add(&batches);

        let class = image
            .topic_by_id(entry.partition.topic_id)
            .and_then(|topic| storage_class(image.topic_configs(&topic.name)));
        // The side object needs upload memory of its own, so the bundle reserves none.
        let mut writer =
            SegmentBundleWriter::begin(&recovery.node, &recovery.tier, class, 0).await?;
        let copy = RemoteLogSegmentMetadata {
            id: member_id(writer.id),
            contents: Contents::own(log.recorded(), (0, 0)),
            ..entry.clone()
        };
        let side = self
            .derive_side(entry, &copy, &scratch, scan)
            .await?
            .build();
        writer.add(copy, &batches, &side, |output| {
            TierRequest::new(
                &image,
                entry.partition,
                leader,
                TierAction::Replace(Replacement::of(std::slice::from_ref(entry), output)),
            )
        });
        writer
            .finish()
            .await?
            .pop_first()
            .map_or(Ok(source), |(_, refusal)| {
                Err(SubmitError::Refused(refusal).into())
            })
    }

    async fn intact_batches(&mut self, log: &Target) -> Result<(Bytes, String), RecoveryError> {
        if let Ok(batches) = read_range(self.store(), &log.object(), Some(log.extent.range())).await
            && crc32c(&batches) == log.extent.crc32c
        {
            return Ok((batches, "its batches".into()));
        }
        let (own, mut batches) = (log.entry.partition, std::io::Cursor::new(Vec::new()));
        let cloned_from = self
            .image
            .remote_state(own)
            .and_then(|remote| remote.origin().source);
        for topic_id in [
            Some(own.topic_id),
            cloned_from.map(|source| source.topic_id),
        ]
        .into_iter()
        .flatten()
        {
            if let Some(source) = self
                .copy_batches(
                    TopicIdPartition { topic_id, ..own },
                    log.entry.base_offset,
                    log.recorded(),
                    &mut batches,
                )
                .await?
            {
                return Ok((batches.into_inner().into(), source));
            }
        }
        Err(RecoveryError::NotFound(
            "no replica and no bundle has these records".into(),
        ))
    }
}
