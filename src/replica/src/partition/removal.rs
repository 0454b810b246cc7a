//! Removing partitions that this broker has no replica of any more.
//!
//! A partition is closed first: its owner drops the log, and the directory is renamed, so that its
//! name is free. Files are unlinked later (`unlinker.rs`). Crash consistency: a renamed directory
//! is found at the next start and put into the queue again.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;

use strandline_log::{LogDir, flush_logs};
use strandline_node::runtime::clock::now_ms;

use super::handle::Partition;
use super::table::PartitionManager;

/// The fate of the directory of a partition that is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposal {
    /// The controller has committed the removal of the replica.
    Delete,
    /// The replica may have been removed and added again.
    SetAside,
    /// The topic is deleted, and no restore point has its last records yet.
    KeepUnsaved,
}

impl PartitionManager {
    /// Closes partitions and takes their directories out of use. When this returns, their names are
    /// free; where a rename failed, the name stays taken, and no other directory is created under
    /// it.
    pub(super) async fn close_all(self: &Arc<Self>, gone: Vec<(Arc<Partition>, Disposal)>) {
        let mut closed = Vec::new();
        for (partition, disposal) in gone {
            let is_deleted = disposal == Disposal::Delete;
            if let Some(path) = self.shards.close(&partition, is_deleted).await {
                closed.push((partition, path, disposal));
            }
        }
        if closed.is_empty() {
            return;
        }
        let manager = self.clone();
        let retiring = tokio::task::spawn_blocking(move || manager.retire_all(closed));
        if let Err(error) = retiring.await {
            tracing::error!(%error, "directories of removed replicas could not be renamed");
        }
    }

    fn retire_all(&self, closed: Vec<(Arc<Partition>, PathBuf, Disposal)>) {
        // A start takes a checkpoint without a directory for a loss.
        let names: HashSet<_> = closed
            .iter()
            .map(|(p, ..)| p.topic_partition.clone())
            .collect();
        if let Err(error) = self.forget_checkpoints(&names) {
            tracing::error!(%error, "the checkpoints still name removed replicas");
        }
        // The journal replays nothing into a directory that was renamed.
        let mut flushed = HashSet::new();
        let log_dirs: HashSet<_> = closed.iter().map(|(p, ..)| p.log_dir()).collect();
        for (index, _) in self
            .log_dirs
            .usable()
            .filter(|(index, _)| log_dirs.contains(index))
        {
            let kept = closed.iter().filter(|(partition, _, disposal)| {
                *disposal == Disposal::KeepUnsaved && partition.log_dir() == index
            });
            let logs: Vec<_> = kept.map(|(partition, ..)| partition.view()).collect();
            match flush_logs(&logs) {
                Ok(()) => flushed.extend([index]),
                Err(error) if error.is_not_found() => {}
                Err(error) => self.log_dirs.health.flush_failed(index, &error),
            }
        }
        let mut retired = Vec::new();
        for (partition, path, disposal) in closed {
            partition.close_lineage();
            if partition.is_on_failed_directory() {
                // The next start finds that nobody wants it.
                continue;
            }
            let renamed = match disposal {
                Disposal::KeepUnsaved if flushed.contains(&partition.log_dir()) => self.keep_unsaved(&partition, &path),
                Disposal::Delete | Disposal::KeepUnsaved => LogDir::retire(&path).map(|path| retired.push((partition.log_dir(), path))),
                Disposal::SetAside => LogDir::quarantine(&path, now_ms()).map(|aside| {
                    tracing::warn!(path = %aside.display(), "the replica may have been removed and added again; its directory is set aside");
                }),
            };
            if let Err(error) = renamed {
                tracing::error!(path = %path.display(), %error, "the directory of a removed replica could not be renamed");
            }
        }
        if let Err(error) = self.sync_names(|index| log_dirs.contains(&index)) {
            tracing::error!(%error, "renames of partition directories may not be durable");
        }
        for (log_dir, path) in retired {
            self.unlinker.push(log_dir, path);
        }
    }
}
