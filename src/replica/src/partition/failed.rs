//! Replicas that failed to open. Such a replica stays offline until the next start: if it were
//! opened again with other offsets, its log could be truncated below acknowledged records. Its
//! directory and its checkpoints stay as they are.
//!
//! A new replica has no log to lose. If it found no space or no file descriptor, or its log
//! directory failed, its creation is postponed, and tried again with each image.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use strandline_log::LogDir;
use strandline_metadata::ClusterImage;
use strandline_node::runtime::clock::now_ms;
use strandline_types::{TopicIdPartition, TopicPartition};

use super::table::PartitionManager;

/// A replica that is offline, and its directories with the indexes of their log directories.
pub(super) struct FailedReplica {
    pub topic_partition: TopicPartition,
    pub directories: Vec<(usize, PathBuf)>,
}

impl PartitionManager {
    pub(super) fn fail(&self, id: TopicIdPartition, replica: FailedReplica) {
        self.postponed.lock().remove(&id);
        self.failed.lock().insert(id, replica);
    }

    /// Whether the current image should be applied again in a while.
    pub fn has_postponed(&self) -> bool {
        !(self.updates.is_empty() && self.late_jobs.is_empty() && self.postponed.lock().is_empty())
    }

    pub(super) fn has_failed(&self, id: &TopicIdPartition) -> bool {
        self.failed.lock().contains_key(id)
    }

    /// How many replicas failed to open, or wait to be created.
    pub fn failed_count(&self) -> usize {
        let postponed = self.postponed.lock().len();
        postponed + self.failed.lock().len()
    }

    /// The directories of failed replicas, with the indexes of their log directories.
    pub(super) fn failed_directories(&self) -> Vec<(usize, PathBuf)> {
        let failed = self.failed.lock();
        let all = failed.values().flat_map(|f| f.directories.iter());
        all.cloned().collect()
    }

    /// Sets the directories of failed replicas aside that the metadata does not want here any more,
    /// so that their names are free.
    pub(super) async fn release_failed(self: &Arc<Self>, image: &ClusterImage) {
        let wanted = |id: &TopicIdPartition| {
            let state = image.partition(*id);
            state.is_some_and(|s| s.replicas.contains(&self.node_id))
        };
        self.postponed.lock().retain(wanted);
        let unwanted: Vec<_> = self.failed.lock().extract_if(|id, _| !wanted(id)).collect();
        for (id, replica) in unwanted {
            for (log_dir, path) in replica.directories {
                let manager = self.clone();
                let job = async move {
                    let _ = tokio::task::spawn_blocking(move || {
                        manager.set_aside_failed(id, log_dir, &path);
                    })
                    .await;
                    Vec::new()
                };
                self.run_job(
                    log_dir,
                    [replica.topic_partition.clone()].into(),
                    Box::pin(job),
                )
                .await;
            }
        }
    }

    fn set_aside_failed(&self, id: TopicIdPartition, log_dir: usize, path: &Path) {
        if self.log_dirs.is_failed(log_dir) {
            return;
        }
        let renamed = LogDir::quarantine(path, now_ms())
            .and_then(|aside| self.sync_names(|index| index == log_dir).map(|()| aside));
        match renamed {
            Ok(aside) => {
                tracing::warn!(partition = %id, path = %aside.display(), "the directory of a failed replica is set aside");
            }
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "the directory of a failed replica could not be renamed");
            }
        }
    }
}
