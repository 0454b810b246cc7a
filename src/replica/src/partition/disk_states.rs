//! Tells which log directories hang, and lets shared work stop waiting for them (ADR 85).

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::Duration;

use strandline_node::Node;
use strandline_replication::DiskState;
use strandline_types::is_internal_topic;
use strandline_wire::ErrorCode;
use tokio::sync::watch;
use tokio::time::Instant;

use super::handle::{Partition, PartitionError};
use super::log_dirs::LogDirs;

/// On a hung disk, a replica that does not wait for it handles a task within this time.
const TASK_GRACE: Duration = Duration::from_millis(200);

/// The end of a request's one wait for replicas on hung disks, however many partitions it names.
#[derive(Default)]
#[doc(hidden)]
pub struct TaskGrace(Option<Instant>);

/// In the order of `log.dirs`. The released [`LogDirs`] must stay unwind safe.
#[derive(Debug, Default)]
pub(crate) struct DiskStates(AssertUnwindSafe<watch::Sender<Vec<DiskState>>>);

impl DiskStates {
    pub fn of(&self, log_dir: usize) -> DiskState {
        self.0.borrow().get(log_dir).copied().unwrap_or_default()
    }

    pub fn is_hung(&self, log_dir: usize) -> bool {
        self.of(log_dir) == DiskState::Hung
    }

    pub fn worst(&self) -> DiskState {
        self.0.borrow().iter().copied().max().unwrap_or_default()
    }

    /// Returns whether a state has changed.
    pub fn set(&self, states: Vec<DiskState>) -> bool {
        self.0
            .send_if_modified(|known| std::mem::replace(known, states) != *known)
    }

    /// `None` as soon as one of the directories hangs. `work` does not begin if one already does.
    pub async fn unless_hung<T>(
        &self,
        log_dirs: &[usize],
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait_for(|states| any_hangs(states, log_dirs)) => None,
            result = work => Some(result),
        }
    }

    pub async fn until_hung(&self, log_dir: usize) {
        self.wait_for(|states| any_hangs(states, &[log_dir])).await;
    }

    pub async fn until_none_hangs(&self, log_dirs: &[usize]) {
        self.wait_for(|states| !any_hangs(states, log_dirs)).await;
    }

    async fn wait_for(&self, condition: impl Fn(&[DiskState]) -> bool) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self
            .0
            .subscribe()
            .wait_for(|states| condition(states))
            .await;
    }
}

fn any_hangs(states: &[DiskState], log_dirs: &[usize]) -> bool {
    log_dirs
        .iter()
        .any(|index| states.get(*index) == Some(&DiskState::Hung))
}

fn hung_directory() -> PartitionError {
    PartitionError::Refused {
        code: ErrorCode::KafkaStorageError,
        message: "the log directory of this partition hangs".into(),
    }
}

/// The state of the disk with the metadata log.
pub(crate) fn metadata_disk(node: &Node) -> DiskState {
    match node.quorum.slow_disk() {
        None => DiskState::Healthy,
        Some(disk) if disk.is_hung => DiskState::Hung,
        Some(_) => DiskState::Slow,
    }
}

impl LogDirs {
    #[doc(hidden)]
    pub fn is_hung(&self, log_dir: usize) -> bool {
        self.health.disks.is_hung(log_dir)
    }

    /// `None` as soon as the directory hangs. `work` does not begin if it already does.
    #[doc(hidden)]
    pub async fn unless_hung<T>(&self, log_dir: usize, work: impl Future<Output = T>) -> Option<T> {
        self.health.disks.unless_hung(&[log_dir], work).await
    }

    /// The directories that hang, with that of the metadata log.
    #[doc(hidden)]
    pub fn hung_paths(&self, node: &Node) -> Vec<PathBuf> {
        self.paths_in(DiskState::Hung, node)
    }

    /// The same for the directories that are slow, or have hung recently.
    #[doc(hidden)]
    pub fn slow_paths(&self, node: &Node) -> Vec<PathBuf> {
        let mut paths = self.paths_in(DiskState::Slow, node);
        let hung = self.hung_paths(node);
        paths.retain(|path| !hung.iter().any(|hung| path.starts_with(hung)));
        paths
    }

    fn paths_in(&self, state: DiskState, node: &Node) -> Vec<PathBuf> {
        let dirs = self
            .usable()
            .filter(|(index, _)| self.health.disks.of(*index) == state);
        let mut paths: Vec<_> = dirs.map(|(_, dir)| dir.path.clone()).collect();
        let metadata = &node.settings.metadata_dir;
        if metadata_disk(node) == state && !paths.iter().any(|path| metadata.starts_with(path)) {
            paths.push(metadata.clone());
        }
        paths
    }
}

impl Partition {
    /// The directories for which this replica may wait.
    fn awaited_dirs(&self) -> [usize; 2] {
        let own = self.log_dir();
        [own, self.switching_to.lock().unwrap_or(own)]
    }

    /// While `switch` runs, the replica counts as being in its own directory and in `target`.
    pub(super) fn while_switching_to<T>(&self, target: usize, switch: impl FnOnce() -> T) -> T {
        *self.switching_to.lock() = Some(target);
        // The target may hang already, and then no state changes that would end the waits.
        self.health.disks.0.send_modify(|_| {});
        let result = switch();
        *self.switching_to.lock() = None;
        result
    }

    /// `None` as soon as a directory of this replica hangs. `work` does not begin if one already does.
    #[doc(hidden)]
    pub async fn unless_hung<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.health.disks.wait_for(|states| any_hangs(states, &self.awaited_dirs())) => None,
            result = work => Some(result),
        }
    }

    /// Waits for a `task` of this replica on behalf of a client. The client gets a retriable error if
    /// the replica waits for a disk that hangs, and the task may then still run later.
    #[doc(hidden)]
    pub async fn for_client<T>(
        &self,
        grace: &mut TaskGrace,
        task: impl Future<Output = Result<T, PartitionError>>,
    ) -> Result<T, PartitionError> {
        let stuck = async {
            self.unless_hung(std::future::pending::<()>()).await;
            let end = *grace.0.get_or_insert_with(|| Instant::now() + TASK_GRACE);
            if end > Instant::now() {
                tokio::time::sleep_until(end).await;
            }
        };
        tokio::select! {
            biased;
            result = task => result,
            () = stuck => Err(hung_directory()),
        }
    }

    pub(crate) fn disk_state(&self) -> DiskState {
        let [own, target] = self
            .awaited_dirs()
            .map(|log_dir| self.health.disks.of(log_dir));
        own.max(target)
    }

    pub(crate) fn is_on_hung_disk(&self) -> bool {
        self.disk_state() == DiskState::Hung
    }

    /// Rejects the appends that have not begun, because they hold memory that all clients share.
    /// A coordinator's appends stay, because each builds on the one before it.
    pub(crate) fn reject_queued_appends(&self) {
        if is_internal_topic(&self.topic_partition.topic) {
            return;
        }
        let error = hung_directory();
        self.mailbox.reject_appends(|appends| {
            for (batch, connection) in appends.with_connections() {
                self.rejected_batches()
                    .note_unknown(&batch.header, error.code(), connection);
            }
            appends.fail(&error);
        });
    }
}
