//! Keeps appends away from a partition that the metadata may have marked as idle (ADR 77).

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use strandline_metadata::CommandExtension;
use strandline_node::Node;
use strandline_node::tasks::Task;
use strandline_quorum::SubmitError;
use strandline_types::TopicPartition;
use strandline_types::sync::Mutex;
use strandline_wire::ErrorCode;
use tokio::sync::Notify;

use super::handle::{Partition, PartitionError};
use super::table::PartitionManager;

const ACTIVE: u64 = 0;
/// Nothing was appended since the last pause. Each mark raises the state above this, so that the
/// removal of one mark does not end a later one.
const QUIET: u64 = 1;

const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(5);
/// After a time-out, appends fail at once for so long, because one request may have many
/// partitions.
const FAILURE_LASTS: Duration = Duration::from_secs(1);
/// A request appends to its partitions one by one. So after several commits in close succession,
/// one commit activates all partitions of the broker.
const CLOSE_SUCCESSION: Duration = Duration::from_millis(100);
const SINGLE_COMMITS: usize = 8;

#[derive(Default)]
pub(super) struct Idleness {
    state: AtomicU64,
    activations: OnceLock<Arc<Activations>>,
}

#[derive(Default)]
pub(super) struct Activations {
    state: Mutex<ActivationState>,
    requested: Notify,
    ended: Notify,
}

#[derive(Default)]
struct ActivationState {
    wanted: HashSet<TopicPartition>,
    timed_out: Option<Instant>,
}

impl Activations {
    /// Returns whether an attempt has ended in time.
    async fn request(&self, partition: TopicPartition, deadline: tokio::time::Instant) -> bool {
        let ended = self.ended.notified();
        self.state.lock().wanted.insert(partition);
        self.requested.notify_one();
        let timed_out = self.state.lock().timed_out;
        if timed_out.is_some_and(|at| at.elapsed() < FAILURE_LASTS) {
            return false;
        }
        let has_ended = tokio::time::timeout_at(deadline, ended).await.is_ok();
        if !has_ended {
            self.state.lock().timed_out = Some(Instant::now());
        }
        has_ended
    }
}

impl Idleness {
    fn change(&self, from: u64, to: u64) -> Result<u64, u64> {
        self.state
            .compare_exchange(from, to, Ordering::SeqCst, Ordering::SeqCst)
    }

    /// Whether the log may change. The caller is inside the append gate.
    pub fn admit(&self) -> bool {
        self.state.load(Ordering::SeqCst) == ACTIVE
            || matches!(self.change(QUIET, ACTIVE), Ok(_) | Err(ACTIVE))
    }
}

impl Partition {
    /// Called while appends are paused.
    pub fn note_pause(&self) {
        // Any other state stays.
        let _ = self.idleness.change(ACTIVE, QUIET);
    }

    /// Returns when the metadata does not mark the partition as idle.
    pub(super) async fn activate(&self) -> Result<(), PartitionError> {
        let deadline = tokio::time::Instant::now() + ACTIVATION_TIMEOUT;
        while !self.idleness.admit()
            && let Some(activations) = self.idleness.activations.get()
        {
            if !activations
                .request(self.topic_partition.clone(), deadline)
                .await
            {
                return Err(PartitionError::Refused {
                    code: ErrorCode::NotEnoughReplicas,
                    message: "no active controller responds. With restore points, the first write to an idle partition with one in-sync replica needs the active controller".into(),
                });
            }
        }
        Ok(())
    }
}

impl PartitionManager {
    /// Must succeed before a leader proposes a mark. Fails if the log has changed since
    /// [`Partition::note_pause`].
    pub fn hold_idle(&self, partition: &Partition) -> bool {
        self.raise(partition, |state| (state >= QUIET).then_some(state + 1))
    }

    /// For a partition that the metadata marks, before it gets its role.
    pub(super) fn note_idle_mark(&self, partition: &Partition) {
        self.raise(partition, |state| Some(state.max(QUIET) + 1));
    }

    fn raise(&self, partition: &Partition, next: impl Fn(u64) -> Option<u64>) -> bool {
        let Idleness { state, activations } = &partition.idleness;
        activations.get_or_init(|| self.activations.clone());
        state
            .try_update(Ordering::SeqCst, Ordering::SeqCst, next)
            .is_ok()
    }
}

/// Removes the marks for which appends wait.
pub struct PartitionActivation {
    partitions: Arc<PartitionManager>,
    successive: usize,
    last_end: Instant,
}

impl PartitionActivation {
    pub fn new(partitions: Arc<PartitionManager>) -> Self {
        Self {
            partitions,
            successive: 0,
            last_end: Instant::now(),
        }
    }

    /// Each partition comes with its state.
    fn take_wanted(&mut self) -> Vec<(Arc<Partition>, u64)> {
        let manager = &self.partitions;
        let wanted = std::mem::take(&mut manager.activations.state.lock().wanted);
        let is_close = self.last_end.elapsed() < CLOSE_SUCCESSION;
        self.successive = if is_close { self.successive + 1 } else { 0 };
        let mut all: Vec<_> = wanted
            .iter()
            .filter_map(|tp| manager.get(&tp.topic, tp.partition))
            .collect();
        if self.successive >= SINGLE_COMMITS {
            self.successive = 0;
            all.extend(manager.all().into_iter().filter(|other| other.is_leader()));
        }
        let marked = all.into_iter().filter_map(|partition| {
            let state = partition.idleness.state.load(Ordering::SeqCst);
            (state > QUIET).then_some((partition, state))
        });
        marked.collect()
    }
}

impl Task for PartitionActivation {
    const NAME: &str = "partition-activation";
    type Error = SubmitError;

    async fn wait(&mut self, _: &Node) {
        self.partitions.activations.requested.notified().await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), SubmitError> {
        let wanted = self.take_wanted();
        let ids: Vec<_> = wanted.iter().map(|(partition, _)| partition.id()).collect();
        let committed = node
            .quorum
            .submit_in_parts(&ids, CommandExtension::MarkActive)
            .await;
        let activations = &self.partitions.activations;
        if committed.is_ok() {
            for (partition, state) in wanted {
                // After a later mark, the append asks again.
                let _ = partition.idleness.change(state, ACTIVE);
            }
            activations.state.lock().timed_out = None;
        }
        self.last_end = Instant::now();
        activations.ended.notify_waiters();
        committed
    }
}
