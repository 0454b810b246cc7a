//! Opening logs: where a partition's log lies, from which offsets it opens, and the threads that
//! open many.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::io::Errno;
use strandline_log::{
    LogConfig, LogDir, LogError, OffsetCheckpoint, OpenOptions, PartitionLog, RemovedSegments,
    Segment, flush_segments,
};
use strandline_metadata::config::keys;
use strandline_metadata::config::{BrokerConfig, TopicConfig, topic_value};
use strandline_metadata::{ClusterImage, PartitionImage, RemoteLogImage, TopicImage};
use strandline_types::{Offset, TopicId, TopicIdPartition, TopicPartition};

use super::checkpoints::DirectoryCheckpoints;
use super::failed::FailedReplica;
use super::handle::Partition;
use super::health::{errno_of, is_shortage};
use super::owned::OwnedPartition;
use super::producer_pool::ProducerAccount;
use super::table::PartitionManager;

/// A partition to be opened, and how.
pub(super) struct ToOpen {
    pub topic_partition: TopicPartition,
    pub topic_id: TopicId,
    pub state: Arc<PartitionImage>,
    pub config: TopicConfig,
    pub log_dir: usize,
    /// `None` until the directory of a new replica is created.
    pub path: Option<PathBuf>,
    /// No directory of the replica was found.
    pub is_new: bool,
    pub options: OpenOptions,
    /// The first dirty offset of the log cleaner.
    pub cleaned_offset: Option<Offset>,
    /// See [`PartitionLog::open_cleaned`].
    cleaned_below: Offset,
    /// The offset at which the log must still begin, because other replicas would follow a higher
    /// one. Protects a log that has no marker of its first segment yet.
    exact_log_start: Option<Offset>,
    remote: Option<Arc<RemoteLogImage>>,
    /// Readers stop at a gap between two segments until it is compared with the other copies. The
    /// cleaner of level 2 left gaps, so a compacted log without another copy is not held up.
    distrusts_gaps: bool,
    /// The high watermark that the last process has checkpointed, also where the directory is gone.
    pub committed_end: Offset,
    /// The log may have lost records in a corrupt flush journal.
    is_suspect: bool,
    segment_jitter_ms: i64,
}

impl ToOpen {
    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.topic_id,
            partition: self.topic_partition.partition,
        }
    }

    /// Fails if first segments were removed by hand, unless their records are uploaded or no other
    /// replica can have them. A replica outside the ISR counts too: after a crash of all brokers,
    /// it may have the only copy.
    fn check_first_segments(&self) -> Result<(), LogError> {
        let Some(directory) = &self.path else {
            return Ok(());
        };
        let removed = RemovedSegments::find(directory, self.options.log_start_offset)?;
        let Some(RemovedSegments { offsets, marker }) = removed else {
            return Ok(());
        };
        let from = self.remote.as_ref().map_or(offsets.start, |remote| {
            let deleted_below = remote.tiering().unwrap_or_default().log_start_offset;
            remote.covered_until(offsets.start.max(deleted_below))
        });
        let to = offsets.end;
        if from >= to {
            return Ok(());
        }
        if self.state.replicas.len() == 1 {
            tracing::warn!(partition = %self.topic_partition, from, to, "the first segments of the only replica were removed; the log continues without their records");
            return Ok(());
        }
        Err(LogError::Damaged {
            path: directory.clone(),
            reason: format!(
                "the segments from offset {from} to {to} were removed; if another replica has them, move this \
                 directory elsewhere; to delete these records on all replicas, remove {}",
                marker.display()
            ),
        })
    }
}

struct Opened {
    wanted: ToOpen,
    log: PartitionLog,
    account: ProducerAccount,
}

impl PartitionManager {
    /// `None` for a replica that failed to open before.
    pub(super) fn plan_open(
        &self,
        topic_partition: TopicPartition,
        topic: &TopicImage,
        state: &Arc<PartitionImage>,
        config: TopicConfig,
        image: &ClusterImage,
        broker: &BrokerConfig,
    ) -> Option<ToOpen> {
        let id = TopicIdPartition {
            topic_id: topic.id,
            partition: topic_partition.partition,
        };
        if self.has_failed(&id) {
            self.postponed.lock().remove(&id);
            return None;
        }
        let (found, missing) = {
            let mut claimed = self.claimed.lock();
            let missing = claimed.missing.remove(&topic_partition);
            (claimed.to_open.remove(&id), missing)
        };
        // A later image can mark a replica that this broker does not know yet.
        let is_missed = self.applied_index() == 0
            && state.offline_replicas.contains(&self.node_id)
            && !self.postponed.lock().contains(&id);
        if found.is_none() && is_missed {
            tracing::error!(partition = %topic_partition, "the replica's log directory is missing; the replica is offline until that directory is in log.dirs again, or is replaced");
            let directories = Vec::new();
            self.fail(
                id,
                FailedReplica {
                    topic_partition,
                    directories,
                },
            );
            return None;
        }
        let (log_dir, path) = if let Some((log_dir, path)) = found {
            (log_dir, Some(path))
        } else {
            let mut preferred = self.preferred.lock();
            let wanted = preferred.remove(&topic_partition);
            let wanted = wanted.filter(|index| {
                !self.log_dirs.is_failed(*index) && !self.log_dirs.health.disks.is_hung(*index)
            });
            (wanted.unwrap_or_else(|| self.next_directory(broker)), None)
        };
        let checkpoints = &self.checkpoints[log_dir];
        let known = path.is_some();
        let point = |map: &OffsetCheckpoint| map.get(&topic_partition).copied().filter(|_| known);
        // A replica that has just moved has them in the checkpoints of the directory that it came
        // from.
        let point_anywhere = |which: fn(&DirectoryCheckpoints) -> &OffsetCheckpoint| {
            let others = self.checkpoints.iter().map(which);
            point(which(checkpoints)).or_else(|| others.filter_map(point).max())
        };
        // A lost checkpoint must not hide remote records: the log then begins where the first
        // remote segment does. A follower without a log learns from its leader where to begin.
        let is_leader = state.leader == Some(self.node_id);
        let remote = image.remote_log(id).filter(|_| known || is_leader);
        let first_remote = remote.and_then(|log| log.readable().next().map(|s| s.base_offset));
        let remote_epochs = remote.into_iter().flat_map(|log| log.readable());
        let remote_epochs = remote_epochs.flat_map(|s| s.segment_leader_epochs.iter().copied());
        let recovery_point = if known {
            checkpoints.recovery_point(&topic_partition)
        } else {
            0
        };
        let log_start = point_anywhere(|c| &c.log_starts).or(first_remote);
        let options = OpenOptions {
            config: log_config(&config, broker),
            recovery_point,
            log_start_offset: log_start.unwrap_or(0),
            first_remote_offset: first_remote,
            remote_epochs: remote_epochs.collect(),
            high_watermark: point_anywhere(|c| &c.high_watermarks).unwrap_or(0),
            clean: known && self.log_dirs.dirs[log_dir].clean,
        };
        let cleaned_offset = point_anywhere(|c| &c.cleaned);
        // The cleaner of level 2 ran ahead of both checkpoints. At level 3, a known recovery point
        // covers its work.
        let is_covered =
            self.log_dirs.has_level_3() && recovery_point != OpenOptions::NOTHING_MAY_BE_CUT;
        let cleaned_below = if is_covered {
            cleaned_offset.unwrap_or(0)
        } else if config.cleanup_policy.compact || cleaned_offset.is_some() {
            Offset::MAX
        } else {
            0
        };
        let has_other_copy = state.isr.iter().any(|id| *id != self.node_id);
        // After a crash, retention may be ahead of the checkpoint. A disabling of tiered storage
        // moves the start too.
        let exact_log_start = point(&checkpoints.log_starts).filter(|_| {
            options.clean
                && has_other_copy
                && self.log_dirs.has_level_3()
                && image.remote_state(id).is_none()
        });
        Some(ToOpen {
            cleaned_offset,
            cleaned_below,
            exact_log_start,
            remote: image.remote_state(id).cloned(),
            distrusts_gaps: has_other_copy
                || !config.cleanup_policy.compact && cleaned_offset.is_none(),
            is_suspect: point_anywhere(|c| &c.suspects).is_some(),
            segment_jitter_ms: segment_jitter_ms(image, &topic.name, broker),
            committed_end: missing.unwrap_or(options.high_watermark),
            topic_partition,
            topic_id: topic.id,
            state: state.clone(),
            config,
            log_dir,
            path,
            is_new: !known,
            options,
        })
    }

    /// Opens logs on `num.recovery.threads.per.data.dir` blocking threads for each directory,
    /// flushes once per directory, and hands them to shards.
    pub(super) async fn open_all(
        self: &Arc<Self>,
        to_open: Vec<ToOpen>,
        broker: &BrokerConfig,
    ) -> Vec<(Arc<Partition>, Arc<PartitionImage>)> {
        if to_open.is_empty() {
            return Vec::new();
        }
        let manager = self.clone();
        let threads = broker
            .number_of(keys::NUM_RECOVERY_THREADS_PER_DATA_DIR)
            .max(1) as usize;
        let opening = tokio::task::spawn_blocking(move || manager.open_blocking(to_open, threads));
        let opened = opening.await.expect("opening logs does not panic");
        let mut partitions = Vec::with_capacity(opened.len());
        for Opened {
            wanted,
            log,
            account,
        } in opened
        {
            let key = self.next_key.fetch_add(1, Ordering::Relaxed);
            let partition = Arc::new(Partition::new(
                wanted.topic_partition,
                wanted.topic_id,
                wanted.log_dir,
                key,
                log.view(),
                wanted.config,
                &self.shards,
                self.log_dirs.health.clone(),
                self.read_threads.clone(),
            ));
            let (committed_end, log_end_offset) = (wanted.committed_end, log.log_end_offset());
            if partition.lost_records.detect(committed_end, log_end_offset) {
                tracing::warn!(partition = %partition.topic_partition, log_end_offset, committed_end, "the log ends below its checkpointed high watermark");
            }
            if wanted.is_suspect {
                partition.lost_records.suspect();
                tracing::warn!(partition = %partition.topic_partition, log_end_offset, "the log may have lost its last records in a corrupt flush journal");
            }
            for error in log
                .view()
                .segments
                .iter()
                .filter_map(|segment| segment.check_complete().err())
            {
                partition.report(&error);
            }
            if let Some(offset) = wanted.cleaned_offset {
                partition.restore_cleaner_checkpoint(offset);
            }
            // No flusher: the broker is stopping.
            let flusher = self.log_dirs.flusher(wanted.log_dir);
            let Some((flusher, shard)) = flusher.zip(self.shards.of(wanted.log_dir)) else {
                continue;
            };
            let requests = self.isr_requests.clone();
            let owned = OwnedPartition::new(
                log,
                account,
                partition.clone(),
                self.node_id,
                requests,
                flusher,
                shard,
            );
            if self.shards.add(owned) {
                partitions.push((partition, wanted.state));
            }
        }
        partitions
    }

    /// Moves that the last stop interrupted begin again.
    pub(super) fn resume_moves(self: &Arc<Self>, opened: &[Arc<Partition>]) {
        for partition in opened {
            let target = {
                let mut claimed = self.claimed.lock();
                claimed.moves.remove(&partition.id())
            };
            if let Some(target) = target
                && let Err(error) = self.move_replica(partition, target)
            {
                tracing::warn!(partition = %partition.topic_partition, %error, "an interrupted move could not be resumed");
            }
        }
    }

    fn open_blocking(&self, to_open: Vec<ToOpen>, threads_per_directory: usize) -> Vec<Opened> {
        let new = to_open.iter().filter(|wanted| wanted.is_new);
        let new: HashSet<_> = new.map(|wanted| wanted.topic_partition.clone()).collect();
        if new.len() < to_open.len() {
            tracing::info!(
                logs = to_open.len() - new.len(),
                threads_per_directory,
                "opening existing logs"
            );
        }
        let mut by_directory: Vec<Vec<ToOpen>> = Vec::new();
        by_directory.resize_with(self.log_dirs.dirs.len(), Vec::new);
        let forgotten = self.forget_checkpoints(&new);
        for wanted in to_open {
            match &forgotten {
                Err(error) if wanted.is_new => self.fail_to_create(&wanted, error),
                _ => by_directory[wanted.log_dir].push(wanted),
            }
        }
        let mut opened: Vec<Opened> = std::thread::scope(|scope| {
            let mut running = Vec::new();
            for mut here in by_directory {
                let share = here.len().div_ceil(threads_per_directory);
                while !here.is_empty() {
                    let part = here.split_off(here.len().saturating_sub(share));
                    running.push(scope.spawn(move || {
                        part.into_iter()
                            .filter_map(|wanted| self.open_one(wanted))
                            .collect::<Vec<_>>()
                    }));
                }
            }
            running
                .into_iter()
                .flat_map(|t| t.join().expect("opening logs does not panic"))
                .collect()
        });
        for (index, dir) in self.log_dirs.dirs.iter().enumerate() {
            let here = opened.iter().filter(|o| o.wanted.log_dir == index);
            let here: Vec<_> = here.collect();
            if here.is_empty() {
                continue;
            }
            let Err(error) = flush_opened(dir, &here) else {
                continue;
            };
            // Without a file descriptor, no flush was attempted, so the kernel has dropped no page.
            if !is_out_of_descriptors(&error) {
                self.log_dirs.health.flush_failed(index, &error);
            }
            let failed = opened.extract_if(.., |o| o.wanted.log_dir == index);
            // Closes the logs first: the removal of a directory needs a file descriptor.
            let failed: Vec<ToOpen> = failed.map(|o| o.wanted).collect();
            for wanted in &failed {
                self.fail_with(wanted, &error);
            }
        }
        for opened in &mut opened {
            let end = opened.log.log_end_offset();
            opened.log.mark_flushed(end);
        }
        opened
    }

    fn open_one(&self, mut wanted: ToOpen) -> Option<Opened> {
        let error = match self.open_whole(&mut wanted) {
            Ok(mut log) => {
                log.segment_jitter_ms = wanted.segment_jitter_ms;
                for segment in log.view().short_segments() {
                    tracing::warn!(path = %segment.log_path.display(), "records are missing between this segment and the next");
                    if wanted.distrusts_gaps {
                        segment.mark_short();
                    }
                }
                let topic = wanted.topic_partition.topic.clone();
                let mut account = self.producer_pool.account(topic);
                account.settle(&mut log);
                return Some(Opened {
                    wanted,
                    log,
                    account,
                });
            }
            Err(error) => error,
        };
        self.log_dirs.health.report(&error);
        self.fail_with(&wanted, &error);
        None
    }

    fn fail_with(&self, wanted: &ToOpen, error: &LogError) {
        match error {
            LogError::Io { source, .. } if wanted.is_new => self.fail_to_create(wanted, source),
            _ => self.fail_to_open(wanted, error),
        }
    }

    /// Postpones a new replica where a later attempt may succeed: after a shortage, or in another
    /// log directory.
    fn fail_to_create(&self, wanted: &ToOpen, error: &std::io::Error) {
        // A missing path alone does not fail a log directory that was unmounted.
        if let Some(dir) = self.log_dirs.dirs.get(wanted.log_dir) {
            self.log_dirs.health.check_directory(wanted.log_dir, dir);
        }
        let is_gone = wanted
            .path
            .as_ref()
            .is_none_or(|path| self.discard(wanted.log_dir, path));
        // A directory that stays on a failed disk has no records, so the next start sets it aside.
        let may_succeed = if self.log_dirs.is_failed(wanted.log_dir) {
            self.log_dirs.usable().next().is_some()
        } else {
            is_shortage(error) && is_gone
        };
        if !may_succeed {
            self.fail_to_open(wanted, error);
        } else if self.postponed.lock().insert(wanted.id()) {
            tracing::error!(partition = %wanted.topic_partition, %error, "the replica cannot be created; it is offline until it can");
        }
    }

    /// Frees the name of a new replica's directory. A removal needs a file descriptor, and a rename
    /// may need space.
    fn discard(&self, log_dir: usize, path: &Path) -> bool {
        let retire = || LogDir::retire(path).map(|retired| self.unlinker.push(log_dir, retired));
        std::fs::remove_dir_all(path).is_ok() || retire().is_ok()
    }

    fn fail_to_open(&self, wanted: &ToOpen, error: &dyn std::fmt::Display) {
        let partition = &wanted.topic_partition;
        tracing::error!(%partition, %error, "the log cannot be opened; the replica is offline until the next start");
        let path = wanted.path.clone();
        self.fail(
            wanted.id(),
            FailedReplica {
                topic_partition: partition.clone(),
                directories: path.into_iter().map(|p| (wanted.log_dir, p)).collect(),
            },
        );
    }

    /// Rejects a log whose first segments were removed with their indexes. If only the checkpoint
    /// shows the removal, an empty index marks the place, so that recovery rejects the log at every
    /// start, as it does for a removed `.log` file.
    fn open_whole(&self, wanted: &mut ToOpen) -> Result<PartitionLog, LogError> {
        wanted.check_first_segments()?;
        let log = self.try_open(wanted)?;
        let lost_start = wanted
            .exact_log_start
            .filter(|start| *start < log.log_start_offset());
        let Some((start, directory)) = lost_start.zip(wanted.path.as_ref()) else {
            return Ok(log);
        };
        drop(log);
        let path = directory.join(format!("{start:020}.index"));
        std::fs::write(&path, []).map_err(|source| LogError::Io { path, source })?;
        self.try_open(wanted)
    }

    fn try_open(&self, wanted: &mut ToOpen) -> Result<PartitionLog, LogError> {
        let dir = &self.log_dirs.dirs[wanted.log_dir];
        let assignment_epoch = wanted.state.assignment_epoch(self.node_id);
        let path = match &wanted.path {
            Some(path) => path.clone(),
            None => dir
                .create_replica(&wanted.topic_partition, wanted.topic_id, assignment_epoch)
                .map_err(|source| LogError::Io {
                    path: dir.partition_path(&wanted.topic_partition),
                    source,
                })?,
        };
        wanted.path = Some(path.clone());
        PartitionLog::open_cleaned(
            wanted.topic_partition.clone(),
            &path,
            wanted.options.clone(),
            wanted.cleaned_below,
        )
    }
}

/// Flushes the logs that were opened in a log directory, and the directories of new replicas.
fn flush_opened(dir: &LogDir, opened: &[&Opened]) -> Result<(), LogError> {
    let segments: Vec<Arc<Segment>> = opened.iter().flat_map(|o| o.log.to_flush().0).collect();
    flush_segments(&dir.path, &segments)?;
    if !opened.iter().any(|o| o.wanted.is_new) {
        return Ok(());
    }
    dir.sync_new_partitions().map_err(|source| LogError::Io {
        path: dir.path.clone(),
        source,
    })
}

fn is_out_of_descriptors(error: &LogError) -> bool {
    let LogError::Io { source, .. } = error else {
        return false;
    };
    matches!(errno_of(source), Some(Errno::MFILE | Errno::NFILE))
}

pub(super) fn log_config(topic: &TopicConfig, broker: &BrokerConfig) -> LogConfig {
    let longest_ms = topic.max_segment_ms().unwrap_or(i64::MAX);
    LogConfig {
        segment_bytes: topic.segment_bytes.max(1) as u64,
        segment_ms: topic.segment_ms.min(longest_ms),
        segment_index_bytes: topic.segment_index_bytes.max(1) as u32,
        index_interval_bytes: topic.index_interval_bytes.max(0) as u32,
        flush_messages: topic.flush_messages,
        flush_ms: topic.flush_ms,
        producer_id_expiration_ms: broker.number_of(keys::PRODUCER_ID_EXPIRATION_MS),
    }
}

pub(super) fn segment_jitter_ms(image: &ClusterImage, topic: &str, broker: &BrokerConfig) -> i64 {
    let value = topic_value("segment.jitter.ms", image.topic_configs(topic), broker);
    value.and_then(|ms| ms.trim().parse().ok()).unwrap_or(0)
}
