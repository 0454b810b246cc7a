//! Checks each log directory on a blocking thread, and times these checks and the writes of the
//! metadata log (ADR 85).

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use strandline_log::LogDir;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_quorum::SlowDisk;
use strandline_replication::{DiskState, HangDetector};
use tokio::task::JoinHandle;

use crate::partition::{PartitionManager, metadata_disk};

const FLUSHES_PER_TIMEOUT: u32 = 10;

/// Work on a disk, of which one is in flight at a time.
#[derive(Default)]
struct Probe {
    task: Option<JoinHandle<()>>,
    /// Set by the thread, because the wait for a thread says nothing about the disk.
    began: Arc<OnceLock<Instant>>,
}

impl Probe {
    fn is_idle(&self) -> bool {
        self.task.as_ref().is_none_or(JoinHandle::is_finished)
    }

    fn start_after(&mut self, interval: Duration, work: impl FnOnce() + Send + 'static) {
        if !self.is_idle()
            || self
                .began
                .get()
                .is_some_and(|began| began.elapsed() < interval)
        {
            return;
        }
        self.began = Arc::default();
        let began = self.began.clone();
        self.task = Some(tokio::task::spawn_blocking(move || {
            began.get_or_init(Instant::now);
            work();
        }));
    }

    fn in_flight_since(&self) -> Option<Instant> {
        self.began.get().copied().filter(|_| !self.is_idle())
    }
}

struct DirectoryProbes {
    /// Checks the mount and the free space, also while flushes are slow.
    space: Probe,
    flush: Probe,
    detector: HangDetector,
}

pub(super) struct DiskProbes {
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    timeout: Duration,
    directories: Vec<DirectoryProbes>,
    metadata_log: HangDetector,
}

impl DiskProbes {
    pub fn new(node: Arc<Node>, partitions: Arc<PartitionManager>) -> Self {
        let timeout_ms = node
            .config()
            .number_of(keys::STRANDLINE_LOG_DIR_HANG_TIMEOUT_MS);
        let timeout = Duration::from_millis(timeout_ms.unsigned_abs());
        let directories = partitions.log_dirs.dirs.iter().map(|_| DirectoryProbes {
            space: Probe::default(),
            flush: Probe::default(),
            detector: HangDetector::new(timeout),
        });
        Self {
            directories: directories.collect(),
            metadata_log: HangDetector::new(timeout),
            node,
            partitions,
            timeout,
        }
    }

    /// Returns whether the state of a disk has changed.
    pub fn check(&mut self) -> bool {
        let partitions = &self.partitions;
        let log_dirs = &partitions.log_dirs;
        let mut states = Vec::new();
        for (index, (dir, probes)) in log_dirs.dirs.iter().zip(&mut self.directories).enumerate() {
            let state = probes
                .detector
                .observe(probes.flush.in_flight_since(), Instant::now());
            log_change(&dir.path, log_dirs.health.disks.of(index), state);
            states.push(state);
            let health = log_dirs.health.clone();
            let check_space = on_directory(partitions, index, move |dir| {
                health.check_directory(index, dir);
            });
            probes.space.start_after(Duration::ZERO, check_space);
            if !self.timeout.is_zero() {
                // An error is a response too. Only the errors of logs fail a directory.
                let flush = on_directory(partitions, index, |dir| drop(dir.probe()));
                probes
                    .flush
                    .start_after(self.timeout / FLUSHES_PER_TIMEOUT, flush);
            }
        }
        let has_changed = log_dirs.health.disks.set(states);
        if log_dirs.health.disks.worst() == DiskState::Hung {
            for partition in partitions.table().values().filter(|p| p.is_on_hung_disk()) {
                partition.reject_queued_appends();
            }
        }
        has_changed | self.check_metadata_log()
    }

    fn check_metadata_log(&mut self) -> bool {
        let path = &self.node.settings.metadata_dir;
        let log_dirs = &self.partitions.log_dirs;
        let writing_since = self.node.quorum.writing_since();
        let earlier = metadata_disk(&self.node);
        let mut state = self.metadata_log.observe(writing_since, Instant::now());
        if let Some((index, _)) = log_dirs
            .usable()
            .find(|(_, dir)| path.starts_with(&dir.path))
        {
            // A write to a directory that hangs needs no second timeout.
            let worst = writing_since.map_or(DiskState::Slow, |_| DiskState::Hung);
            state = state.max(log_dirs.health.disks.of(index).min(worst));
        } else {
            log_change(path, earlier, state);
        }
        let is_hung = state == DiskState::Hung;
        self.node
            .quorum
            .set_slow_disk((state != DiskState::Healthy).then_some(SlowDisk { is_hung }));
        state != earlier
    }

    pub async fn join(self) {
        let tasks = self
            .directories
            .into_iter()
            .flat_map(|probes| [probes.space.task, probes.flush.task]);
        futures::future::join_all(tasks.flatten()).await;
    }
}

/// Wraps `work` so that it skips a failed directory.
fn on_directory<F: FnOnce(&LogDir)>(
    partitions: &Arc<PartitionManager>,
    index: usize,
    work: F,
) -> impl FnOnce() + use<F> {
    let partitions = partitions.clone();
    move || {
        if let Some((_, dir)) = partitions
            .log_dirs
            .usable()
            .find(|(other, _)| *other == index)
        {
            work(dir);
        }
    }
}

fn log_change(path: &Path, earlier: DiskState, state: DiskState) {
    let directory = path.display();
    match (earlier, state) {
        _ if earlier == state => {}
        (_, DiskState::Hung) => {
            tracing::warn!(%directory, "the log directory hangs; replicas resign where healthy ones can continue (strandline.log.dir.hang.timeout.ms)");
        }
        (DiskState::Hung, _) => {
            tracing::info!(%directory, "the log directory responds again; replicas return if it stays healthy");
        }
        (_, DiskState::Slow) => {
            tracing::warn!(%directory, "the log directory is slow: a flush has taken half of strandline.log.dir.hang.timeout.ms");
        }
        (_, DiskState::Healthy) => tracing::info!(%directory, "the log directory is healthy again"),
    }
}
