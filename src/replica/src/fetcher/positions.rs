//! Chooses the partitions of the next request to the leader: positions that have changed, and
//! partitions to leave out.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_node::limits::throttle::Throttle;
use strandline_replication::durable_end;
use strandline_replication::fetch::FetchPosition;
use strandline_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use super::FetcherParts;
use super::bootstrap::skippable_end;
use super::round::{BACKOFF, Fetcher};
use super::session::SessionUpdate;
use super::tasks::PartitionTasks;
use crate::partition::{Partition, Wait, log_range};

/// The back-off of a partition whose disk is full or hangs.
const FULL_BACKOFF: Duration = Duration::from_millis(250);

impl Fetcher {
    /// Positions that the leader does not know yet, and partitions that the leader must leave out
    /// for now.
    pub(super) fn next_session_update(&mut self) -> SessionUpdate {
        let now = Instant::now();
        let session = &mut self.session;
        self.backoff.retain(|id, until| {
            let waits = *until > now;
            if !waits {
                session.changed.insert(*id);
            }
            waits
        });
        let mut update = SessionUpdate::default();
        let candidates: Vec<TopicIdPartition> = if session.all_changed {
            let known = session
                .sent
                .keys()
                .filter(|id| !self.followed.contains_key(id));
            update.forgotten.extend(known);
            self.followed.keys().copied().collect()
        } else {
            session.changed.iter().copied().collect()
        };
        session.all_changed = false;
        session.changed.clear();
        for id in candidates {
            let partition = self
                .followed
                .get(&id)
                .filter(|p| p.fetches() && !self.tasks.has(id));
            let Some(partition) = partition.filter(|_| !self.backoff.contains_key(&id)) else {
                session.plan(id, None, &mut update);
                continue;
            };
            let wait = must_wait(&self.parts, &self.tasks, partition, now).or_else(|| {
                let comparisons = &mut self.comparisons;
                comparisons
                    .must_wait(&self.parts, self.leader, partition)
                    .then_some(BACKOFF)
            });
            if let Some(wait) = wait {
                self.backoff.insert(id, now + wait);
                session.plan(id, None, &mut update);
                continue;
            }
            let resynchronised = self.resynchronised.get(&id).copied();
            let position = position(&self.parts, partition, self.leader, resynchronised);
            if position.is_none() {
                session.changed.insert(id);
            }
            session.plan(id, position, &mut update);
        }
        update
    }
}

/// An in-sync follower that need not flush can still replicate on a hung disk.
pub(super) fn pauses_for_hang(
    parts: &FetcherParts,
    tasks: &PartitionTasks,
    partition: &Partition,
) -> bool {
    partition.is_on_hung_disk()
        && (tasks.is_overdrawn()
            || partition.config().flush_messages <= 1
            || !parts
                .node
                .is_in_sync(partition.id(), BrokerId(parts.node.id())))
}

/// How long a partition is left out of the requests: its disk is full or hangs, its rate is
/// limited, or its log has gaps to close.
fn must_wait(
    parts: &FetcherParts,
    tasks: &PartitionTasks,
    partition: &Arc<Partition>,
    now: Instant,
) -> Option<Duration> {
    if !partition.has_space() || pauses_for_hang(parts, tasks, partition) {
        return Some(FULL_BACKOFF);
    }
    if let Some(wait) = throttle_of(parts, partition).and_then(|throttle| throttle.wait(now)) {
        return Some(wait);
    }
    let is_in_sync = || {
        parts
            .node
            .is_in_sync(partition.id(), BrokerId(parts.node.id()))
    };
    let log_end_offset = partition.view().log_end_offset;
    match partition.gaps.wait(log_end_offset, is_in_sync, now) {
        Wait::No => None,
        Wait::ForCleaner => {
            parts.cleaner.close_gaps(partition);
            Some(BACKOFF)
        }
        Wait::TooLong => {
            tracing::warn!(partition = %partition.topic_partition, "a replica gets in sync before the log cleaner has cleaned it: it still has older values of some keys");
            None
        }
    }
}

/// The throttle of a replica that is not in sync, and that
/// `follower.replication.throttled.replicas` names or the balancer adds.
pub(super) fn throttle_of<'a>(
    parts: &'a FetcherParts,
    partition: &Partition,
) -> Option<&'a Throttle> {
    let (own, id) = (BrokerId(parts.node.id()), partition.id());
    let config = partition.config();
    let named = &config.follower_replication_throttled_replicas;
    let image = parts.node.quorum.image();
    let is_added = || {
        image
            .partition(id)
            .is_some_and(|p| p.adding_replicas.contains(&own))
    };
    let throttle = if named.contains(id.partition, own) && parts.throttle.has_rate() {
        &parts.throttle
    } else if image.balancing().moves.contains_key(&id) && is_added() {
        &parts.balance_throttle
    } else {
        return None;
    };
    (!parts.node.is_in_sync(id, own)).then_some(throttle)
}

/// The replica's position. `None` while its end is not yet on disk, or another broker leads.
/// `resynchronised` is the leader epoch in which the replica has chosen its start.
fn position(
    parts: &FetcherParts,
    partition: &Partition,
    leader: BrokerId,
    resynchronised: Option<LeaderEpoch>,
) -> Option<FetchPosition> {
    let role = partition.role();
    let view = partition.view();
    let flush_messages = partition.config().flush_messages;
    let durable_end = durable_end(flush_messages, view.flushed_offset, view.log_end_offset);
    let epoch_of = |offset| view.epochs.epoch_of(offset);
    let log = log_range(&view);
    let position = FetchPosition::of(role.leader_epoch, log, durable_end, epoch_of)
        .filter(|_| role.leader == Some(leader))?;
    let probes = resynchronised != Some(role.leader_epoch)
        && log.may_skip(|| skippable_end(parts, partition, role.leader_epoch));
    Some(if probes { position.probe() } else { position })
}
