//! Adds the last records of deleted topics to a restore point, and then lets their logs go (ADR 77).

use std::collections::BTreeMap;
use std::time::Instant;

use strandline_metadata::config::{TopicConfig, keys};
use strandline_metadata::recovery::{UNSAVED_LIMIT_MS, UnsavedTopic};
use strandline_metadata::{ClusterImage, CommandExtension};
use strandline_replica::wait_until_current;
use strandline_tiering::restore_point::{RestorePoint, Tail, TailBundleId};
use strandline_types::{LeaderEpoch, TopicId, TopicIdPartition};
use tokio::task::block_in_place;

use super::participant::capture;
use super::stale_runs::stale_runs;
use super::tail_bundles::{BUNDLE_BYTES, TailBundleWriter, Uploaded};
use crate::{Recovery, RecoveryError};

impl Recovery {
    /// Completes the `earlier` tails from the logs that this broker has kept.
    pub(super) async fn upload_unsaved(
        &self,
        point: u64,
        began: Instant,
        earlier: BTreeMap<TopicIdPartition, Tail>,
        uploaded: &mut Uploaded,
    ) -> Result<(), RecoveryError> {
        if earlier.is_empty() {
            return Ok(());
        }
        let image = self.current_image().await?;
        wait_until_current(&self.node, &self.partitions).await;
        let _room = self.tier.uploader.memory.room(BUNDLE_BYTES).await;
        let mut writer = TailBundleWriter::new(&self.tier, point, began, TailBundleId::fresh);
        for (id, earlier) in earlier {
            match self.last_tail(&image, id, &earlier, &mut writer).await {
                Err(error @ (RecoveryError::Read(_) | RecoveryError::Log(_))) => {
                    tracing::warn!(partition = %id, %error, "the log of a deleted topic cannot be read for a restore point");
                }
                tail => uploaded.tails.extend(tail?.map(|tail| (id, tail))),
            }
        }
        uploaded.bundles.extend(writer.finish().await?);
        Ok(())
    }

    async fn last_tail(
        &self,
        image: &ClusterImage,
        id: TopicIdPartition,
        earlier: &Tail,
        writer: &mut TailBundleWriter<'_>,
    ) -> Result<Option<Tail>, RecoveryError> {
        let saved = earlier.log_start_offset..earlier.end_offset;
        let broker = self.node.config();
        let opened = block_in_place(|| self.partitions.open_unsaved(id, saved, image, &broker));
        let Some(mut log) = opened.transpose()? else {
            return Ok(None);
        };
        log.advance_high_watermark(log.log_end_offset());
        let view = log.view();
        let open = log.producers().open_transactions().map(|(id, _)| id);
        let remote = image.remote_state(id).cloned().unwrap_or_default();
        let capture = capture(LeaderEpoch::default(), &view, open.collect());
        let Some(mut tail) = capture.last_tail(&remote, earlier) else {
            return Ok(None);
        };
        let earlier_runs = tail.runs.clone();
        let has_gaps = writer.add_missing(&mut tail, &view).await?;
        let policy =
            |topic: &UnsavedTopic| TopicConfig::resolve(&topic.configs, &broker).cleanup_policy;
        let topic = image.unsaved_topic(id.topic_id);
        // The earlier runs may have values whose tombstones the log cleaner has removed since.
        if has_gaps || topic.is_none_or(|topic| policy(topic).compact) {
            let stale = stale_runs(&earlier_runs, tail.start_offset, &view).await?;
            tail.runs
                .retain(|run| !stale.contains_key(&run.base_offset));
            writer.add_missing(&mut tail, &view).await?;
        }
        Ok(Some(tail))
    }

    /// Forgets the topics that `point` has whole, and those that earlier restore points have tried for too long.
    pub(super) async fn forget_saved(
        &self,
        point: &RestorePoint,
        image: &ClusterImage,
    ) -> Result<(), RecoveryError> {
        let config = self.node.config();
        let retention_ms = config.number_of(keys::STRANDLINE_REMOTE_RESTORE_POINT_RETENTION_MS);
        // The first attempt must not have expired by then.
        let limit_ms = UNSAVED_LIMIT_MS.min(retention_ms / 2);
        let is_over = |topic: &&UnsavedTopic| {
            let mut attempts = image.recovery().points();
            let first = attempts.find(|attempt| attempt.id > topic.after_point);
            first.is_some_and(|first| point.key.time_ms.saturating_sub(first.time_ms) > limit_ms)
                || topic
                    .holders()
                    .all(|(id, _)| !point.unavailable.contains(&id))
        };
        self.forget_unsaved(
            image
                .unsaved_topics()
                .filter(is_over)
                .map(|topic| topic.id)
                .collect(),
        )
        .await
    }

    pub(crate) async fn forget_unsaved(&self, topics: Vec<TopicId>) -> Result<(), RecoveryError> {
        let command = CommandExtension::ForgetUnsavedTopics;
        Ok(self.node.quorum.submit_in_parts(&topics, command).await?)
    }
}
