//! Keeps the logs of deleted topics until a restore point has their last records (ADR 77).
//!
//! Crash consistency: such a log is flushed and then set aside. The next start finds it by its
//! topic id.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use strandline_log::{LogDir, LogError, OpenOptions, PartitionLog};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::{BrokerConfig, TopicConfig, keys};
use strandline_metadata::recovery::UNSAVED_LIMIT_MS;
use strandline_node::Node;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::tasks::Task;
use strandline_types::{LeaderEpoch, MonotonicMs, Offset, TopicIdPartition, TopicPartition};

use super::diverged::void_offset;
use super::handle::Partition;
use super::opening::log_config;
use super::table::PartitionManager;

pub(super) struct UnsavedLog {
    log_dir: usize,
    /// `None` while the directory is being renamed.
    path: Option<PathBuf>,
    /// The deletion, or the start of the process.
    since: MonotonicMs,
}

pub(super) fn takes_restore_points(broker: &BrokerConfig) -> bool {
    broker.number_of(keys::STRANDLINE_REMOTE_RESTORE_POINT_INTERVAL_MS) > 0
}

impl PartitionManager {
    /// Sets aside a log that is closed and flushed.
    pub(super) fn keep_unsaved(&self, partition: &Partition, path: &Path) -> std::io::Result<()> {
        // Without the file, a log that a crash leaves behind expires like any other that is set
        // aside.
        let _ = std::fs::write(path.join(LogDir::TOPIC_DELETED), []);
        // The entry comes first, so that `may_be_unsaved` cannot miss a log that has its new name.
        // The lock is not held during the rename, because other log directories need it.
        let log = |path| UnsavedLog {
            log_dir: partition.log_dir(),
            path,
            since: monotonic(),
        };
        self.unsaved.lock().insert(partition.id(), log(None));
        let renamed = LogDir::quarantine(path, now_ms());
        let mut unsaved = self.unsaved.lock();
        unsaved.remove(&partition.id());
        unsaved.insert(partition.id(), log(Some(renamed?)));
        Ok(())
    }

    /// Whether a restore point may need a directory that was set aside. Blocks.
    pub(super) fn may_be_unsaved(&self, path: &Path) -> bool {
        // The first image tells which of an earlier process's logs are unsaved.
        if self.applied_index() == 0 {
            return true;
        }
        let is_in = |log_dir: usize| {
            let dir = self.log_dirs.dirs.get(log_dir);
            dir.is_some_and(|dir| path.starts_with(&dir.path))
        };
        self.unsaved.lock().values().any(|log| match &log.path {
            Some(known) => known == path,
            None => is_in(log.log_dir),
        })
    }

    /// Finds the logs that an earlier process or this start has set aside. Blocks.
    pub(super) fn find_unsaved(&self, image: &ClusterImage) {
        let mut found = Vec::new();
        for (log_dir, dir) in self.log_dirs.usable() {
            match dir.stray_logs() {
                Ok(logs) => found.extend(logs.into_iter().map(|log| (log, log_dir))),
                Err(error) => {
                    tracing::warn!(directory = %dir.path.display(), %error, "the logs of deleted topics cannot be listed");
                }
            }
        }
        // An older log is of an earlier assignment.
        found.sort();
        for ((_, id, path), log_dir) in found {
            let is_deleted = image.topic_by_id(id.topic_id).is_none()
                && path.join(LogDir::TOPIC_DELETED).exists();
            if is_deleted || image.unsaved_topic(id.topic_id).is_some() {
                let log = UnsavedLog {
                    log_dir,
                    path: Some(path),
                    since: monotonic(),
                };
                self.unsaved.lock().insert(id, log);
            }
        }
    }

    /// `None` if this broker has not kept the log.
    #[doc(hidden)]
    pub fn log_dir_of_unsaved(&self, id: TopicIdPartition) -> Option<usize> {
        Some(self.unsaved.lock().get(&id)?.log_dir)
    }

    /// `None` if this broker has not kept the log. `saved` are the offsets that the bucket has.
    /// Blocks.
    pub fn open_unsaved(
        &self,
        id: TopicIdPartition,
        saved: std::ops::Range<Offset>,
        image: &ClusterImage,
        broker: &BrokerConfig,
    ) -> Option<Result<PartitionLog, LogError>> {
        let topic = image.unsaved_topic(id.topic_id)?;
        let path = self.unsaved.lock().get(&id)?.path.clone()?;
        let remote = || {
            image
                .remote_log(id)
                .into_iter()
                .flat_map(|log| log.readable())
        };
        let epochs = remote().flat_map(|entry| entry.segment_leader_epochs.iter().copied());
        let config = log_config(&TopicConfig::resolve(&topic.configs, broker), broker);
        let options = OpenOptions {
            recovery_point: saved.end,
            log_start_offset: saved.start,
            first_remote_offset: remote().next().map(|entry| entry.base_offset),
            remote_epochs: epochs.collect(),
            ..OpenOptions::new(config)
        };
        let name = TopicPartition::new(topic.name.as_str(), id.partition);
        // Opening would create a directory that has just been removed.
        path.exists().then(|| {
            let mut log = PartitionLog::open_cleaned(name, &path, options, Offset::MAX)?;
            // The file of the epochs is only as new as the replica's own recovery point was. An error
            // in records that the bucket has must not cost the later ones.
            if let Err(error) = log.correct_epochs() {
                tracing::warn!(%error, "the leader epochs of a deleted topic's log cannot be checked");
            }
            // The topic may have been deleted before this replica learnt of a repair.
            if let Some(offset) = void_offset(&log, image.links(), id, LeaderEpoch(i32::MAX))? {
                log.truncate(offset)?;
            }
            Ok(log)
        })
    }

    fn remove_saved(&self, current: impl FnOnce() -> Arc<ClusterImage>, broker: &BrokerConfig) {
        let mut unsaved = self.unsaved.lock();
        // An image from before the lock may not know of the newest deletion.
        let image = current();
        let is_enabled = takes_restore_points(broker);
        let is_over = |id: &TopicIdPartition, log: &UnsavedLog| {
            image.unsaved_topic(id.topic_id).is_none()
                || !is_enabled
                || monotonic().ms_since(log.since) > UNSAVED_LIMIT_MS
                || self.log_dirs.health.is_full(log.log_dir)
        };
        for (_, log) in unsaved.extract_if(|id, log| log.path.is_some() && is_over(id, log)) {
            if let Some(path) = log.path {
                self.unlinker.retire(log.log_dir, path);
            }
        }
    }
}

/// Removes the logs that are saved, too old, or on a full disk.
pub struct UnsavedLogRemoval(pub Arc<PartitionManager>);

impl Task for UnsavedLogRemoval {
    const NAME: &str = "deleted-topic-logs";
    const DELAYS_STOP: bool = true;
    type Error = tokio::task::JoinError;

    fn is_due(&mut self, _: &Node) -> bool {
        !self.0.unsaved.lock().is_empty()
    }

    async fn run(&mut self, node: &Node) -> Result<(), Self::Error> {
        let (partitions, quorum, broker) = (self.0.clone(), node.quorum.clone(), node.config());
        tokio::task::spawn_blocking(move || partitions.remove_saved(|| quorum.image(), &broker))
            .await
    }
}
