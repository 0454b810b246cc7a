//! Brings roles and configurations to replicas, without waiting for one that is held up by its
//! disk.
//!
//! Such a replica takes its update later, and has no role in the meantime.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use strandline_log::LogConfig;
use strandline_replication::machine::{Event, Rejection};
use strandline_types::LeaderEpoch;
use strandline_types::sync::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::handle::Partition;
use super::leadership::Assignment;
use super::message::Message;
use super::owned::OwnedPartition;

/// The metadata move on when no replica has taken its update for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Update {
    /// With `segment.jitter.ms`.
    config: Option<(LogConfig, i64)>,
    /// With whether the partition has eligible leader replicas.
    assignment: Option<(Assignment, bool)>,
    done: Option<DropGuard>,
}

impl Update {
    pub fn of_config(config: LogConfig, jitter_ms: i64) -> Self {
        Self {
            config: Some((config, jitter_ms)),
            ..Self::default()
        }
    }

    pub fn of_role(assignment: Assignment, has_eligible_replicas: bool) -> Self {
        Self {
            assignment: Some((assignment, has_eligible_replicas)),
            ..Self::default()
        }
    }

    /// Keeps the parts of an earlier update that this one does not replace.
    pub fn absorb(&mut self, earlier: &mut Self) {
        self.config = self.config.take().or(earlier.config.take());
        self.assignment = self.assignment.take().or(earlier.assignment.take());
    }
}

struct PendingUpdate {
    partition: Arc<Partition>,
    leader_epoch: Option<LeaderEpoch>,
    done: CancellationToken,
    is_late: bool,
    is_awaited: bool,
}

/// The last update of each replica, by [`Partition::key`], until it has ended.
#[derive(Default)]
pub(super) struct PendingUpdates(Mutex<HashMap<u64, PendingUpdate>>);

#[derive(Default)]
pub(super) struct EndedUpdates {
    pub partitions: Vec<Arc<Partition>>,
    /// An earlier image was published without one of these.
    pub any_was_late: bool,
}

impl PendingUpdates {
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn has(&self, partition: &Partition) -> bool {
        self.0.lock().contains_key(&partition.key())
    }

    pub fn send(&self, partition: &Arc<Partition>, mut update: Update) {
        let mut all = self.0.lock();
        let late = all.get(&partition.key()).filter(|earlier| earlier.is_late);
        let pending = PendingUpdate {
            partition: partition.clone(),
            leader_epoch: update
                .assignment
                .as_ref()
                .map(|(role, _)| role.leader_epoch()),
            done: CancellationToken::new(),
            is_late: late.is_some(),
            is_awaited: late.is_none_or(|earlier| earlier.done.is_cancelled()),
        };
        update.done = Some(pending.done.clone().drop_guard());
        all.insert(partition.key(), pending);
        partition.mailbox.enqueue(Message::Update(Box::new(update)));
    }

    /// Waits while the updates make progress. At the start, waits for all.
    pub async fn wait(&self, is_first: bool) -> EndedUpdates {
        let mut awaited: FuturesUnordered<_> = self
            .0
            .lock()
            .values()
            .filter(|pending| pending.is_awaited)
            .map(|pending| pending.done.clone().cancelled_owned())
            .collect();
        while !awaited.is_empty() {
            if tokio::time::timeout(PROGRESS_TIMEOUT, awaited.next())
                .await
                .is_err()
                && !is_first
            {
                break;
            }
        }
        let mut ended = EndedUpdates::default();
        let mut all = self.0.lock();
        for (key, mut pending) in std::mem::take(&mut *all) {
            if pending.done.is_cancelled() {
                ended.any_was_late |= pending.is_late;
                ended.partitions.push(pending.partition);
                continue;
            }
            if let Some(epoch) = pending.leader_epoch {
                pending.partition.fence_below(epoch);
            }
            pending.is_late = true;
            pending.is_awaited = false;
            all.insert(key, pending);
        }
        ended
    }
}

impl OwnedPartition {
    /// A new leader may repair its log from its remote segments.
    pub(super) fn update_may_flush(&self, update: &Update) -> bool {
        let Some((Assignment::Lead(leadership, Some(_)), _)) = &update.assignment else {
            return false;
        };
        !self.machine.leads_in(leadership.leader_epoch)
    }

    pub(super) fn update(&mut self, update: Update) {
        if let Some((config, jitter_ms)) = update.config {
            // Appends that wait for their flush are acknowledged now, and must survive a crash of
            // the process.
            if !config.flushes_every_append() && self.change_log(|log| log.write_buffer()).is_err()
            {
                self.step(Event::RejectWaiters(Rejection::NotLeader));
            }
            self.log.config = config;
            self.log.segment_jitter_ms = jitter_ms;
            self.configuration_changed();
        }
        if let Some((assignment, has_eligible_replicas)) = update.assignment {
            self.has_eligible_replicas = has_eligible_replicas;
            self.assign(assignment);
        }
        self.after_change();
        drop(update.done);
    }
}
