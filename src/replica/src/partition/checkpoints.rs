//! Checkpoints of the log directories: recovery points, high watermarks, log starts, and the
//! lineage of each partition.
//!
//! Crash consistency: checkpoints lag; recovery reads the batches that they do not cover.
//! Checkpoints know partitions by name, so a name is removed from them, durably, before a directory
//! is created under it. A replica that is offline keeps its entries: without a recovery point, the
//! next start would truncate bytes that this start refused to truncate.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use strandline_log::{LogDir, LogError, LogView, OffsetCheckpoint, OpenOptions, flush_each};
use strandline_types::sync::Mutex;
use strandline_types::{Offset, TopicPartition};

use super::handle::Partition;
use super::table::PartitionManager;

/// The files of leader epochs that one directory writes at the same time.
const EPOCH_THREADS: usize = 16;

/// The checkpoints of one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DirectoryCheckpoints {
    pub recovery_points: OffsetCheckpoint,
    pub high_watermarks: OffsetCheckpoint,
    pub log_starts: OffsetCheckpoint,
    /// The first dirty offsets of the log cleaner.
    pub cleaned: OffsetCheckpoint,
    /// The replicas that may have lost records in a corrupt flush journal. The offsets are 0.
    pub suspects: OffsetCheckpoint,
    /// The recovery points could not be read: those that are not here are not known.
    pub recovery_points_are_lost: bool,
}

impl DirectoryCheckpoints {
    /// Reads the checkpoints of the last process. A lost high watermark is found again among the
    /// replicas, and a lost log start in the partition's own directory; a lost recovery point is
    /// not.
    pub fn read(dir: &LogDir) -> Self {
        let lost = |what: &str, error: &io::Error| {
            tracing::error!(directory = %dir.path.display(), %error, "the checkpoint of {what} cannot be read");
        };
        let points = dir.read_recovery_points();
        if let Err(error) = &points {
            lost("recovery points", error);
        }
        let read = |what, found: io::Result<OffsetCheckpoint>| {
            found.unwrap_or_else(|error| {
                lost(what, &error);
                OffsetCheckpoint::default()
            })
        };
        let suspects = dir.read_suspect_replicas().unwrap_or_else(|error| {
            lost("suspect replicas", &error);
            let all = dir.partitions().unwrap_or_default().partitions.into_iter();
            all.map(|found| (found.topic_partition, 0)).collect()
        });
        Self {
            suspects,
            recovery_points_are_lost: points.is_err(),
            recovery_points: points.unwrap_or_default(),
            high_watermarks: read("high watermarks", dir.read_high_watermarks()),
            log_starts: read("log starts", dir.read_log_starts()),
            cleaned: read("the log cleaner", dir.read_cleaner_checkpoint()),
        }
    }

    /// The recovery point of a log in this directory.
    pub fn recovery_point(&self, tp: &TopicPartition) -> Offset {
        let unknown = if self.recovery_points_are_lost {
            OpenOptions::NOTHING_MAY_BE_CUT
        } else {
            0
        };
        self.recovery_points.get(tp).copied().unwrap_or(unknown)
    }

    fn knows(&self, tp: &TopicPartition) -> bool {
        let all = [
            &self.recovery_points,
            &self.high_watermarks,
            &self.log_starts,
            &self.cleaned,
            &self.suspects,
        ];
        all.iter().any(|map| map.contains_key(tp))
    }

    fn forget(&mut self, tp: &TopicPartition) {
        self.recovery_points.remove(tp);
        self.high_watermarks.remove(tp);
        self.log_starts.remove(tp);
        self.cleaned.remove(tp);
        self.suspects.remove(tp);
    }

    /// Keeps the old entries of a partition that has no new ones.
    fn keep(&mut self, tp: &TopicPartition, before: &Self) {
        self.recovery_points
            .insert(tp.clone(), before.recovery_point(tp));
        if let Some(offset) = before.high_watermarks.get(tp) {
            self.high_watermarks.insert(tp.clone(), *offset);
        }
        if let Some(offset) = before.log_starts.get(tp) {
            self.log_starts.insert(tp.clone(), *offset);
        }
        if let Some(offset) = before.cleaned.get(tp) {
            self.cleaned.insert(tp.clone(), *offset);
        }
        if before.suspects.contains_key(tp) {
            self.suspects.insert(tp.clone(), 0);
        }
    }

    fn note(&mut self, partition: &Partition, view: &LogView) {
        let tp = &partition.topic_partition;
        let committed = view
            .high_watermark
            .max(partition.lost_records.committed_end());
        let committed = partition.without_void_records(view, committed);
        self.recovery_points.insert(tp.clone(), view.flushed_offset);
        self.high_watermarks.insert(tp.clone(), committed);
        self.log_starts.insert(tp.clone(), view.log_start_offset);
        if let Some(offset) = partition.cleaner_checkpoint() {
            self.cleaned.insert(tp.clone(), offset);
        }
        if partition.lost_records.is_suspect() {
            self.suspects.insert(tp.clone(), 0);
        }
    }

    /// Lost recovery points are not overwritten by fewer: the next start must find that they are
    /// lost.
    fn write(&self, dir: &LogDir) -> io::Result<()> {
        if !self.recovery_points_are_lost {
            dir.write_recovery_points(&self.recovery_points)?;
        }
        dir.write_high_watermarks(&self.high_watermarks)?;
        dir.write_suspect_replicas(&self.suspects)?;
        dir.write_log_starts(&self.log_starts)?;
        dir.write_cleaner_checkpoint(&self.cleaned)
    }
}

/// Orders the writes of one directory's checkpoints. No other directory waits for them.
#[derive(Default)]
pub(super) struct CheckpointWriter {
    /// Held during a write.
    turn: Mutex<()>,
    contents: Mutex<Contents>,
    begun: AtomicU64,
    /// The number of the last shared write that has ended, and its failures.
    ended: Arc<tokio::sync::Mutex<(u64, usize)>>,
}

#[derive(Default)]
struct Contents {
    written: Arc<DirectoryCheckpoints>,
    /// The replicas of the write in flight.
    writing: Arc<Vec<Arc<Partition>>>,
    /// The last write has failed, so each file has either its contents or those of `written`.
    is_uncertain: bool,
}

/// The parts of a write of one directory's checkpoints that have failed.
#[derive(Default)]
struct WriteFailures {
    /// The replicas that keep their old entries, by [`Partition::key`].
    replicas: Vec<u64>,
    has_failed_file: bool,
}

impl CheckpointWriter {
    pub fn new(written: DirectoryCheckpoints) -> Self {
        let writer = Self::default();
        writer.contents.lock().written = Arc::new(written);
        writer
    }

    fn names_any(&self, names: &HashSet<TopicPartition>) -> bool {
        let contents = self.contents.lock();
        names.iter().any(|name| contents.written.knows(name))
            || contents
                .writing
                .iter()
                .any(|partition| names.contains(&partition.topic_partition))
    }

    fn written(&self) -> Arc<DirectoryCheckpoints> {
        self.contents.lock().written.clone()
    }

    /// The caller has the turn.
    fn replace(&self, dir: &LogDir, checkpoints: DirectoryCheckpoints) -> io::Result<()> {
        let is_uncertain = self.contents.lock().is_uncertain;
        if is_uncertain || *self.written() != checkpoints {
            self.contents.lock().is_uncertain = true;
            checkpoints.write(dir)?;
            let mut contents = self.contents.lock();
            contents.written = Arc::new(checkpoints);
            contents.is_uncertain = false;
        }
        Ok(())
    }
}

impl PartitionManager {
    /// Waits for a write of a directory's checkpoints that has begun after the call, and returns
    /// its failures. Callers that arrive during a write share the next one.
    #[doc(hidden)]
    pub async fn checkpoint(self: &Arc<Self>, log_dir: usize) -> usize {
        let Some(writer) = self.checkpoint_writers.get(log_dir) else {
            return 0;
        };
        let earlier = writer.begun.load(Ordering::SeqCst);
        let mut ended = writer.ended.clone().lock_owned().await;
        if ended.0 > earlier {
            return ended.1;
        }
        let number = writer.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let manager = self.clone();
        let write = tokio::task::spawn_blocking(move || {
            *ended = (number, manager.write_checkpoints_of(log_dir));
            ended.1
        });
        write.await.unwrap_or(1)
    }

    /// Writes the checkpoints of every directory in which they have changed. Blocks.
    pub fn write_checkpoints(&self) {
        for log_dir in 0..self.log_dirs.dirs.len() {
            self.write_checkpoints_of(log_dir);
        }
    }

    fn usable_writer(&self, log_dir: usize) -> Option<(&LogDir, &CheckpointWriter)> {
        let dir = self
            .log_dirs
            .dirs
            .get(log_dir)
            .filter(|_| !self.log_dirs.is_failed(log_dir));
        dir.zip(self.checkpoint_writers.get(log_dir))
    }

    /// Returns the number of failures, each of which is logged.
    pub(super) fn write_checkpoints_of(&self, log_dir: usize) -> usize {
        self.try_write_checkpoints(log_dir).map_or(0, |failures| {
            failures.replicas.len() + usize::from(failures.has_failed_file)
        })
    }

    /// Writes the checkpoints of a replica's directory. Returns whether they show that replica's
    /// published view, whatever has happened to the entries of other replicas. Blocks.
    pub(super) fn write_checkpoints_for(&self, partition: &Partition) -> bool {
        self.try_write_checkpoints(partition.log_dir())
            .is_some_and(|failures| {
                !failures.has_failed_file && !failures.replicas.contains(&partition.key())
            })
    }

    /// `None` if the directory has failed.
    fn try_write_checkpoints(&self, log_dir: usize) -> Option<WriteFailures> {
        let (dir, writer) = self.usable_writer(log_dir)?;
        let _turn = writer.turn.lock();
        let replicas = {
            let mut contents = writer.contents.lock();
            // Loaded behind the lock: a name that was forgotten is in no table that is loaded
            // later.
            contents.writing = Arc::new(self.in_log_dir(log_dir));
            contents.writing.clone()
        };
        let before = writer.written();
        let mut now = DirectoryCheckpoints::default();
        let mut failures = WriteFailures::default();
        // Recovery does not read batches below a recovery point again, so their epochs must be on
        // disk first.
        for (partition, stored) in store_epochs_of_all(&replicas) {
            let tp = &partition.topic_partition;
            match stored {
                Ok(view) => now.note(partition, &view),
                Err(error) => {
                    partition.report(&error);
                    tracing::error!(partition = %tp, %error, "the leader epochs were not written");
                    now.keep(tp, &before);
                    failures.replicas.push(partition.key());
                }
            }
        }
        for tp in self.failed_in(log_dir) {
            now.keep(&tp, &before);
        }
        for tp in before.recovery_points.keys() {
            if !now.knows(tp) && self.has_moved_without_checkpoint(tp) {
                now.keep(tp, &before);
            }
        }
        if let Err(error) = writer.replace(dir, now) {
            self.log_dirs.health.report_io(&dir.path, &error);
            tracing::error!(directory = %dir.path.display(), %error, "checkpoints were not written");
            failures.has_failed_file = true;
        }
        writer.contents.lock().writing = Arc::default();
        Some(failures)
    }

    /// Writes the checkpoints at once if recovery has left a log shorter than they say. Otherwise,
    /// after a second crash, they would mark the records that are appended next as flushed and
    /// committed.
    pub async fn lower_checkpoints(self: &Arc<Self>) {
        let is_shorter = |partition: &Arc<Partition>| {
            let (tp, end_offset) = (&partition.topic_partition, partition.view().log_end_offset);
            let maps = self.checkpoints.iter();
            let maps = maps.flat_map(|c| [&c.recovery_points, &c.high_watermarks, &c.cleaned]);
            maps.filter_map(|map| map.get(tp))
                .any(|offset| *offset > end_offset)
        };
        if self.all().iter().any(is_shorter) {
            for log_dir in 0..self.log_dirs.dirs.len() {
                self.checkpoint(log_dir).await;
            }
        }
    }

    fn has_moved_without_checkpoint(&self, name: &TopicPartition) -> bool {
        let replica = self.get(&name.topic, name.partition);
        let writer = replica.and_then(|replica| self.checkpoint_writers.get(replica.log_dir()));
        writer.is_some_and(|writer| !writer.written().knows(name))
    }

    fn failed_in(&self, log_dir: usize) -> Vec<TopicPartition> {
        let failed = self.failed.lock();
        let here = failed
            .values()
            .filter(|f| f.directories.iter().any(|(index, _)| *index == log_dir));
        here.map(|f| f.topic_partition.clone()).collect()
    }

    /// Removes these names from the checkpoints of all directories, durably: the entries belong to
    /// directories that are gone. Blocks.
    pub(super) fn forget_checkpoints(&self, names: &HashSet<TopicPartition>) -> io::Result<()> {
        let log_dirs = self.checkpoints_naming(names).into_iter();
        for (dir, writer) in log_dirs.filter_map(|log_dir| self.usable_writer(log_dir)) {
            let _turn = writer.turn.lock();
            let mut now = DirectoryCheckpoints::clone(&writer.written());
            names.iter().for_each(|tp| now.forget(tp));
            writer.replace(dir, now).inspect_err(|error| {
                self.log_dirs.health.report_io(&dir.path, error);
            })?;
        }
        Ok(())
    }

    pub(super) fn is_in_hung_checkpoint(&self, name: &TopicPartition) -> bool {
        let mut writers = self.checkpoint_writers.iter().enumerate();
        writers.any(|(log_dir, writer)| {
            self.log_dirs.health.disks.is_hung(log_dir) && writer.written().knows(name)
        })
    }

    /// The log directories whose checkpoints have one of these names, or are about to.
    pub(super) fn checkpoints_naming(&self, names: &HashSet<TopicPartition>) -> Vec<usize> {
        let names_any = |log_dir: &usize| {
            self.usable_writer(*log_dir)
                .is_some_and(|(_, writer)| writer.names_any(names))
        };
        (0..self.log_dirs.dirs.len()).filter(names_any).collect()
    }
}

/// A changed file takes two flushes, and a failover or a round of retention can change thousands.
fn store_epochs_of_all(
    replicas: &[Arc<Partition>],
) -> impl Iterator<Item = (&Arc<Partition>, Result<Arc<LogView>, LogError>)> {
    let jobs: Vec<_> = replicas.iter().map(|one| (one, OnceLock::new())).collect();
    let outdated = jobs.iter().filter(|(one, _)| one.has_outdated_epochs());
    // Each job keeps its own error.
    let _ = flush_each(&Vec::from_iter(outdated), EPOCH_THREADS, |(one, result)| {
        result.get_or_init(|| one.store_epochs());
        Ok(())
    });
    jobs.into_iter().map(|(one, result)| {
        let stored = result.into_inner();
        (one, stored.unwrap_or_else(|| one.store_epochs()))
    })
}

impl Partition {
    fn has_outdated_epochs(&self) -> bool {
        let checkpoint = self.epoch_checkpoint.get();
        self.view().log_end_offset > 0 && checkpoint.is_some_and(|file| file.is_outdated())
    }

    /// Writes the lineage where it has changed; returns a view whose epochs are on disk.
    fn store_epochs(&self) -> Result<Arc<LogView>, LogError> {
        let view = self.view();
        // A log that never had a record has no epochs to be recovered.
        if let Some(checkpoint) = self.epoch_checkpoint.get()
            && view.log_end_offset > 0
        {
            checkpoint.store()?;
        }
        Ok(view)
    }

    /// Stops all writes into the partition's directory: its name may soon belong to another topic.
    pub(super) fn close_lineage(&self) {
        if let Some(checkpoint) = self.epoch_checkpoint.get() {
            checkpoint.close();
        }
    }
}
