//! A shard is the threads that work for the replicas of one log directory. `mailbox.rs` chooses
//! the thread for each message.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use strandline_types::sync::Mutex;
use tokio::sync::oneshot;

use super::deadlines::Deadlines;
use super::gate::AppendGate;
use super::handle::Partition;
use super::housekeeping::{CheckInputs, PeriodicCheck};
use super::mailbox::{take_disk_turn, take_turn};
use super::message::Message;
use super::owned::OwnedPartition;
use super::thread_pool::{PoolSize, ThreadPool};

/// The partitions of a topic often roll together, and must leave threads for the others.
const DISK_THREADS: PoolSize = PoolSize {
    initial: 1,
    max: 16,
    max_per_topic: 12,
};

pub(super) struct Shard {
    /// These write to active segments, and never flush.
    pub append_threads: Arc<ThreadPool<Box<OwnedPartition>>>,
    pub disk_threads: Arc<ThreadPool<Box<OwnedPartition>>>,
}

/// The shards of a process, and their open replicas.
pub struct ShardPool {
    /// In the order of `log.dirs`.
    shards: Vec<Arc<Shard>>,
    /// There are several, so that not all appends contend for one lock.
    pub(super) gates: Vec<Arc<AppendGate>>,
    pub(super) deadlines: Arc<Deadlines>,
    /// The inputs of the last check.
    checked_with: Mutex<Option<CheckInputs>>,
    /// By [`Partition::key`]. `None` after the stop.
    open: Mutex<Option<BTreeMap<u64, Arc<Partition>>>>,
}

impl ShardPool {
    pub fn start(log_dirs: usize, append_threads: usize) -> std::io::Result<Self> {
        let size = PoolSize::fixed(append_threads.max(1));
        let mut shards = Vec::new();
        for _ in 0..log_dirs {
            shards.push(Arc::new(Shard {
                append_threads: ThreadPool::start("shard", size, take_turn)?,
                disk_threads: ThreadPool::start("disk", DISK_THREADS, take_disk_turn)?,
            }));
        }
        Ok(Self {
            shards,
            gates: (0..size.max).map(|_| Arc::default()).collect(),
            deadlines: Arc::default(),
            checked_with: Mutex::default(),
            open: Mutex::new(Some(BTreeMap::new())),
        })
    }

    pub(super) fn of(&self, log_dir: usize) -> Option<Arc<Shard>> {
        self.shards.get(log_dir).cloned()
    }

    pub(super) fn gate_of(&self, key: u64) -> Arc<AppendGate> {
        self.gates[(key % self.gates.len() as u64) as usize].clone()
    }

    /// Lets a replica handle its messages. Returns `false` after the stop.
    pub(super) fn add(&self, replica: OwnedPartition) -> bool {
        let Some(open) = &mut *self.open.lock() else {
            return false;
        };
        let partition = replica.handle.clone();
        partition.mailbox.release(Box::new(replica));
        open.insert(partition.key(), partition);
        true
    }

    /// Closes a log, and returns its directory. `None` after the stop.
    pub(super) async fn close(&self, partition: &Partition, is_deleted: bool) -> Option<PathBuf> {
        let (reply, directory) = oneshot::channel();
        partition
            .mailbox
            .deliver(Message::Remove { is_deleted, reply });
        let directory = directory.await.ok()?;
        self.deadlines.remove(partition.key());
        self.open.lock().as_mut()?.remove(&partition.key());
        Some(directory)
    }

    pub(super) fn is_running(&self) -> bool {
        self.open.lock().is_some()
    }

    pub(super) fn partitions(&self) -> Option<Vec<Arc<Partition>>> {
        Some(self.open.lock().as_ref()?.values().cloned().collect())
    }

    /// The replicas whose check is due. They leave the queue of deadlines.
    pub(super) fn take_due(&self, check: &PeriodicCheck) -> Vec<Arc<Partition>> {
        let due = self.deadlines.take_due(check.now.monotonic);
        let inputs = Some(check.inputs());
        if std::mem::replace(&mut *self.checked_with.lock(), inputs) != inputs {
            return self.partitions().unwrap_or_default();
        }
        let open = self.open.lock();
        let replica = |key| open.as_ref()?.get(key).cloned();
        due.iter().filter_map(replica).collect()
    }

    /// Checks the replicas that are due, and waits for none that is busy or needs the disk.
    pub(crate) async fn begin_check(&self, check: PeriodicCheck) {
        let partitions = self.take_due(&check);
        if partitions.is_empty() {
            return;
        }
        let delivery = tokio::task::spawn_blocking(move || {
            for partition in partitions {
                partition.mailbox.deliver(Message::PeriodicCheck(check));
            }
        });
        let _ = delivery.await;
    }

    /// Closes each log after its earlier messages, and ends the threads. Blocks.
    pub fn stop(&self) {
        let open = self.open.lock().take().unwrap_or_default();
        let mut replies = Vec::new();
        for partition in open.into_values() {
            let (reply, stopped) = oneshot::channel();
            partition.mailbox.deliver(Message::Stop(reply));
            replies.push(stopped);
        }
        for stopped in replies {
            let _ = stopped.blocking_recv();
        }
        for shard in &self.shards {
            shard.append_threads.stop();
            shard.disk_threads.stop();
        }
    }
}
