//! The append step of a round. The round waits for the flush that its partitions share, but not for
//! a replica that rolls or has other work on its files, nor for one slow disk of several.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_types::EpochStart;

use super::response::RequestedPartition;
use super::round::Fetcher;
use super::tasks::Outcome;
use crate::partition::{FetchedRecords, Partition, PartitionManager};

/// Shorter work on the disk costs less than leaving the fetch session.
pub(super) const MAX_DISK_WAIT: Duration = Duration::from_millis(10);
/// The partitions of one log directory wait this long for the flush of another.
pub(super) const MAX_FLUSH_WAIT: Duration = Duration::from_millis(100);

pub(super) struct PendingAppend {
    partition: Arc<Partition>,
    /// Completes when the records are durable. `None` from then on.
    durable: Option<BoxFuture<'static, Outcome>>,
    needs_checkpoint: bool,
}

impl PendingAppend {
    /// `None` if the response has nothing new.
    pub fn of(
        requested: RequestedPartition,
        response: PartitionData,
        leader_epochs: Vec<EpochStart>,
    ) -> Option<Self> {
        let fetched = FetchedRecords {
            leader_epoch: requested.leader_epoch,
            records: response.records.unwrap_or_default(),
            leader_epochs,
            high_watermark: response.high_watermark,
            log_start_offset: response.log_start_offset,
        };
        let view = requested.partition.view();
        let is_new = !fetched.records.is_empty()
            || fetched.high_watermark.min(view.log_end_offset) > view.high_watermark
            || fetched.log_start_offset > view.log_start_offset;
        let partition = is_new.then(|| requested.partition.clone())?;
        let durable = async move {
            let appended = requested.partition.append_fetched(fetched).await;
            (requested, appended.map_err(Into::into))
        };
        Some(Self {
            partition,
            durable: Some(durable.boxed()),
            needs_checkpoint: false,
        })
    }

    pub fn after_checkpoint(&mut self, partitions: Arc<PartitionManager>) {
        self.needs_checkpoint = true;
        let partition = self.partition.clone();
        let checkpoint = async move { partitions.run_and_checkpoint(&partition, |_| ()).await };
        self.durable = self
            .durable
            .take()
            .map(|durable| checkpoint.then(|_| durable).boxed());
    }

    /// Cancel safe.
    async fn outcome(&mut self) -> Option<Outcome> {
        let outcome = self.durable.as_mut()?.await;
        self.durable = None;
        Some(outcome)
    }
}

impl Fetcher {
    /// The records of all appends lie in one response of `bytes`.
    pub(super) async fn append_all(&mut self, mut appends: Vec<PendingAppend>, bytes: usize) {
        let began = Instant::now();
        let mut memory = None;
        while !appends.is_empty() {
            let waiting = async {
                let mut outcomes: FuturesUnordered<_> =
                    appends.iter_mut().map(PendingAppend::outcome).collect();
                while let Some(Some(outcome)) = outcomes.next().await {
                    self.note_outcome(outcome);
                }
            };
            let _ = tokio::time::timeout(MAX_DISK_WAIT, waiting).await;
            let has_others =
                self.followed.len() > 1 || self.receiver.has_changed().unwrap_or(false);
            let delays_other_disks =
                self.parts.partitions.log_dirs.dirs.len() > 1 && began.elapsed() > MAX_FLUSH_WAIT;
            appends.retain_mut(|append| {
                let partition = &append.partition;
                let has_own_work = append.needs_checkpoint || partition.waits_for_disk();
                let is_slow = has_others && (delays_other_disks || has_own_work);
                if is_slow && memory.is_none() {
                    memory = self.tasks.reserve(bytes).map(Arc::new);
                }
                // Hung disks exceed the limit by one response, after which their partitions pause.
                if (is_slow && memory.is_some() || partition.is_on_hung_disk())
                    && let Some(durable) = append.durable.take()
                {
                    let memory = memory.clone().ok_or_else(|| self.tasks.overdraw());
                    self.tasks
                        .spawn(partition.id(), |_| durable.inspect(|_| drop(memory)));
                }
                append.durable.is_some()
            });
        }
    }
}
