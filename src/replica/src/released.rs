//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::sync::Arc;

use strandline_metadata::PartitionImage;
use strandline_node::Node;
use strandline_node::runtime::clock::monotonic;
use strandline_node::tasks::{Task, repeat};
use strandline_replication::machine::Event;
use strandline_types::BrokerId;
use tokio_util::sync::CancellationToken;

use crate::LogDirMonitor;
pub use crate::partition::{
    CleaningScope as Reach, PeriodicCheck as Look, ReplicaReport as Statement,
    ReservedSpace as SetApart, TransactionTrust as Trust,
};
use crate::partition::{
    Health, LogDirs, OwnedPartition, Partition, PartitionManager, PeriodicCheck, ReplicaHealth,
    report_for,
};
use crate::retention::LocalRetention;
use crate::timers::{Checkpoints, Housekeeping};

#[deprecated(note = "schedule `LocalRetention`")]
pub async fn retention(
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    stop: CancellationToken,
) {
    repeat(LocalRetention(partitions), &node, &stop).await;
}

#[deprecated(note = "schedule `Housekeeping`")]
pub async fn housekeeping(
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    stop: CancellationToken,
) {
    repeat(Housekeeping(partitions), &node, &stop).await;
}

#[deprecated(note = "schedule `Checkpoints`")]
pub async fn checkpoints(partitions: Arc<PartitionManager>, stop: CancellationToken) {
    let pause = || stop.run_until_cancelled(tokio::time::sleep(Checkpoints::INTERVAL));
    while pause().await.is_some() {
        let partitions = partitions.clone();
        let _ = tokio::task::spawn_blocking(move || partitions.write_checkpoints()).await;
    }
}

/// Watches the log directories and reports the state of their replicas, until `stop`.
pub async fn monitor_log_dirs(
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    stop: CancellationToken,
) {
    let monitor = LogDirMonitor {
        node,
        partitions,
        peers: None,
    };
    monitor.run(stop).await;
}

impl OwnedPartition {
    /// Requests another ISR if followers lag by more than `max_lag_ms`, or have caught up.
    pub fn review_isr(&mut self, max_lag_ms: i64) {
        self.step(Event::CheckIsr { max_lag_ms });
    }

    /// The controller has rejected an AlterPartition request.
    pub fn isr_wish_refused(&mut self, partition_epoch: i32) {
        self.step(Event::AlterPartitionRejected(partition_epoch));
    }

    /// The response to an AlterPartition request is lost, so the request is sent again.
    pub fn isr_wish_unanswered(&mut self, partition_epoch: i32) {
        self.step(Event::AlterPartitionLost(partition_epoch));
    }

    /// Stops or resumes serving as the leader, without waiting for the metadata.
    pub fn step_aside(&mut self, aside: bool) {
        self.step(Event::Isolated(aside));
        self.step(Event::Changed);
    }

    /// Whether every in-sync follower has fetched within `max_silence_ms`; then no other broker can
    /// be leading.
    pub fn hears_from_followers(&self, max_silence_ms: i64) -> bool {
        self.machine
            .leader()
            .is_none_or(|state| state.hears_from_followers(monotonic(), max_silence_ms))
    }
}

impl PartitionManager {
    /// Removes directories that were set aside longer ago than `age_ms`, except the logs of unsaved
    /// topics. Blocks.
    pub fn remove_strays(&self, age_ms: i64) {
        for (_, dir) in self.log_dirs.usable() {
            self.remove_strays_in(dir, age_ms);
        }
    }

    /// Checks the replicas that are due, and waits for them.
    pub async fn look(&self, look: PeriodicCheck) {
        self.begin_housekeeping(look).await;
        for partition in self.all() {
            // A partition that is gone has no work.
            let _ = partition.run_in_memory(|_| ()).await;
        }
    }
}

/// The state of a replica's storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Well,
    /// Nothing can be appended until the disk has space.
    Full,
    /// The replica cannot be read or written: its log has failed, or is not created yet.
    Offline,
}

/// The report about the replica of `own`; `None` where the metadata agrees with `standing`.
pub fn statement(own: BrokerId, state: &PartitionImage, standing: Standing) -> Option<Statement> {
    let health = match standing {
        Standing::Well => ReplicaHealth::Healthy,
        Standing::Full => ReplicaHealth::Full,
        Standing::Offline => ReplicaHealth::Offline,
    };
    report_for(own, state, health)
}

impl Partition {
    /// Whether records may be appended without touching the reserve of the disk.
    pub fn has_room(&self) -> bool {
        self.has_space()
    }

    /// Whether `bytes` may be appended without touching the reserve; counts them as used.
    pub fn take_room(&self, bytes: u64) -> bool {
        self.try_take_space(bytes)
    }

    /// Whether the log cleaner may write to the disk.
    pub fn has_room_to_clean(&self) -> bool {
        self.has_space_to_clean()
    }
}

impl Health {
    /// Whether the log cleaner may write to a directory.
    pub fn has_room_to_clean(&self, index: usize) -> bool {
        self.has_space_to_clean(index)
    }
}

impl LogDirs {
    /// Checks that the directories are still there, and measures their free space. Blocks.
    pub fn look(&self) {
        for (index, dir) in self.dirs.iter().enumerate() {
            self.health.check_directory(index, dir);
        }
    }
}
