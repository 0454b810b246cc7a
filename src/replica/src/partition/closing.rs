//! Closing all logs at a clean stop: each is completed by its owner, then a directory is flushed
//! once for all of its logs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::future::join_all;
use strandline_log::{LogError, Segment, flush_segments};
use strandline_types::Offset;
use thiserror::Error;
use tokio::task::JoinError;

use super::handle::Partition;
use super::table::PartitionManager;

/// A log that is ready to be closed as soon as these segments are on disk.
struct Closing {
    partition: Arc<Partition>,
    segments: Vec<Arc<Segment>>,
    end_offset: Offset,
}

/// Why the logs of a directory were not flushed.
#[derive(Debug, Error)]
enum FlushError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Task(JoinError),
}

impl PartitionManager {
    /// Completes every log and flushes all logs of a directory at once. Returns the directories in
    /// which a log was not closed cleanly.
    pub(super) async fn complete_all(&self) -> HashSet<usize> {
        let (offline, serving): (Vec<_>, Vec<_>) =
            self.all().into_iter().partition(|p| p.is_offline());
        let has_level_3 = self.log_dirs.has_level_3();
        let closing = join_all(serving.into_iter().map(|partition| async move {
            let prepared = partition.run(move |owned| {
                if has_level_3 {
                    owned.checkpoint_transaction_indexes();
                }
                owned.change_log(|log| {
                    log.end_recycling()?;
                    log.prepare_to_close()?;
                    Ok(log.to_flush())
                })
            });
            match prepared.await {
                Ok(Ok((segments, end_offset))) => Ok(Closing {
                    partition,
                    segments,
                    end_offset,
                }),
                _ => Err(partition),
            }
        }));
        let mut failed: HashSet<_> = offline.iter().map(|p| p.log_dir()).collect();
        let mut by_directory: HashMap<usize, Vec<Closing>> = HashMap::new();
        for prepared in closing.await {
            match prepared {
                Ok(closing) => {
                    let here = by_directory.entry(closing.partition.log_dir()).or_default();
                    here.push(closing);
                }
                Err(partition) => {
                    tracing::error!(%partition.topic_partition, "the log was not closed cleanly");
                    failed.insert(partition.log_dir());
                }
            }
        }
        for (index, closing) in by_directory {
            let Some(path) = self.log_dirs.dirs.get(index).map(|dir| dir.path.clone()) else {
                continue;
            };
            let segments: Vec<_> = closing.iter().flat_map(|c| c.segments.clone()).collect();
            let flushing = tokio::task::spawn_blocking(move || flush_segments(&path, &segments));
            let flushed = flushing.await;
            if let Ok(Err(error)) = &flushed {
                // The journal must stay: a later flush may succeed without writing the pages.
                self.log_dirs.health.flush_failed(index, error);
            }
            let flushed = flushed.map_err(FlushError::Task);
            if let Err(error) = flushed.and_then(|result| Ok(result?)) {
                tracing::error!(%error, "the logs of a directory were not closed cleanly");
                failed.insert(index);
                continue;
            }
            let marking = closing.into_iter().map(|closing| async move {
                let end_offset = closing.end_offset;
                let marked = closing
                    .partition
                    .run(move |owned| owned.log.mark_flushed(end_offset));
                marked.await
            });
            join_all(marking).await;
        }
        failed
    }
}
