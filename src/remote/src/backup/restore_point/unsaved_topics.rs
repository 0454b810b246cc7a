//! Adds the last records of deleted topics to a restore point, and then lets their logs go (ADR 77).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use strandline_metadata::config::{TopicConfig, keys};
use strandline_metadata::recovery::{UNSAVED_LIMIT_MS, UnsavedTopic};
use strandline_metadata::{ClusterImage, CommandExtension};
use strandline_replica::wait_until_current;
use strandline_tiering::restore_point::{RestorePoint, Tail, TailBundleId};
use strandline_types::{LeaderEpoch, TopicId, TopicIdPartition};
use tokio::task::block_in_place;

use super::participant::capture;
use super::source_log::{SourceLog, unless_hung};
use super::stale_runs::stale_runs;
use super::tail_bundles::{BUNDLE_BYTES, TailBundleWriter, Uploaded};
use crate::{Recovery, RecoveryError};

/// When this process has first ended a restore point with each topic unsaved. The times of restore
/// points are the wall clock's, whose step must not drop the last records of a topic early.
#[derive(Default)]
pub(crate) struct UnsavedSince(BTreeMap<TopicId, Instant>);

impl UnsavedSince {
    /// Notes the topics that are unsaved now. Returns those that have been so for longer than `limit`.
    fn overdue(
        &mut self,
        topics: impl Iterator<Item = TopicId>,
        now: Instant,
        limit: Duration,
    ) -> BTreeSet<TopicId> {
        let since = |id| (id, self.0.get(&id).copied().unwrap_or(now));
        self.0 = topics.map(since).collect();
        let overdue = self.0.iter();
        let overdue = overdue.filter(|(_, since)| now.saturating_duration_since(**since) > limit);
        overdue.map(|(id, _)| *id).collect()
    }
}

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
        let _reservation = self.tier.uploader.memory.reserve(BUNDLE_BYTES).await;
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
        let log_dirs = &self.partitions.log_dirs;
        let Some(log_dir) = self.partitions.log_dir_of_unsaved(id) else {
            return Ok(None);
        };
        // The open may repair files, so it is never abandoned once it has begun.
        let opening =
            async { block_in_place(|| self.partitions.open_unsaved(id, saved, image, &broker)) };
        let opened = unless_hung(log_dirs, log_dir, opening).await?;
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
        let source = SourceLog::of_deleted_topic(&view, log_dirs, log_dir);
        let earlier_runs = tail.runs.clone();
        let has_gaps = writer.add_missing(&mut tail, source).await?;
        let policy =
            |topic: &UnsavedTopic| TopicConfig::resolve(&topic.configs, &broker).cleanup_policy;
        let topic = image.unsaved_topic(id.topic_id);
        // The earlier runs may have values whose tombstones the log cleaner has removed since.
        if has_gaps || topic.is_none_or(|topic| policy(topic).compact) {
            let stale = stale_runs(&earlier_runs, tail.start_offset, source).await?;
            tail.runs
                .retain(|run| !stale.contains_key(&run.base_offset));
            writer.add_missing(&mut tail, source).await?;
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
        let limit = Duration::from_millis(limit_ms.max(0) as u64);
        let topics = image.unsaved_topics().map(|topic| topic.id);
        let overdue = self
            .unsaved_since
            .lock()
            .overdue(topics, Instant::now(), limit);
        let is_over = |topic: &&UnsavedTopic| {
            overdue.contains(&topic.id)
                || topic.is_opted_out()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_overdue_only_after_the_limit_on_the_monotonic_clock() {
        let [a, b] = [1, 2].map(|number| TopicId(uuid::Uuid::from_u128(number)));
        let began = Instant::now();
        let mut since = UnsavedSince::default();
        let mut overdue = |topics: &[TopicId], seconds| {
            let now = began + Duration::from_secs(seconds);
            Vec::from_iter(since.overdue(topics.iter().copied(), now, Duration::from_secs(10)))
        };
        assert_eq!(overdue(&[a], 0), []);
        assert_eq!(overdue(&[a, b], 10), []);
        assert_eq!(overdue(&[a, b], 11), [a]);
        assert_eq!(overdue(&[b], 21), [b]);
        assert_eq!(since.0.len(), 1);
    }
}
