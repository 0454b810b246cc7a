//! The partitions that a fetcher has handed to a task, because they need the store or slow work on
//! the disk. Such a partition leaves the fetch session until its task has ended.

use std::collections::HashMap;
use std::sync::Arc;

use strandline_types::TopicIdPartition;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::error::FollowError;
use super::response::RequestedPartition;

/// Bytes of the fetch responses that the tasks of one fetcher keep.
const RESPONSE_BYTES: usize = 32 << 20;

pub(super) type Outcome = (RequestedPartition, Result<(), FollowError>);

/// Has at most one task for each partition. The tasks end with the fetcher.
pub(super) struct PartitionTasks {
    tasks: JoinSet<Outcome>,
    running: HashMap<TopicIdPartition, CancellationToken>,
    ended: Vec<Outcome>,
    memory: Arc<Semaphore>,
    /// Each task whose response exceeds `memory` has a clone.
    overdraft: Arc<()>,
}

impl Default for PartitionTasks {
    fn default() -> Self {
        Self {
            tasks: JoinSet::new(),
            running: HashMap::new(),
            ended: Vec::new(),
            memory: Arc::new(Semaphore::new(RESPONSE_BYTES)),
            overdraft: Arc::default(),
        }
    }
}

impl PartitionTasks {
    pub fn has(&self, id: TopicIdPartition) -> bool {
        self.running.contains_key(&id)
    }

    /// The task gets the token of [`PartitionTasks::cancel`].
    pub fn spawn<F>(&mut self, id: TopicIdPartition, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let obsolete = CancellationToken::new();
        self.running.insert(id, obsolete.clone());
        self.tasks.spawn(task(obsolete).in_current_span());
    }

    /// Ends a task's wait for the store.
    pub fn cancel(&self, id: TopicIdPartition) {
        if let Some(obsolete) = self.running.get(&id) {
            obsolete.cancel();
        }
    }

    pub fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = bytes.min(RESPONSE_BYTES) as u32;
        self.memory.clone().try_acquire_many_owned(bytes).ok()
    }

    pub fn overdraw(&self) -> Arc<()> {
        self.overdraft.clone()
    }

    pub fn is_overdrawn(&self) -> bool {
        Arc::strong_count(&self.overdraft) > 1
    }

    /// Waits until a task ends. Cancel safe.
    pub async fn wait(&mut self) {
        match self.tasks.join_next().await {
            Some(outcome) => self.ended.extend(outcome.ok()),
            None => std::future::pending().await,
        }
    }

    pub fn take_ended(&mut self) -> Vec<Outcome> {
        let mut ended = std::mem::take(&mut self.ended);
        ended.extend(std::iter::from_fn(|| self.tasks.try_join_next()).flatten());
        for (requested, _) in &ended {
            self.running.remove(&requested.partition.id());
        }
        ended
    }
}
