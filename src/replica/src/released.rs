//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::sync::Arc;

use strandline_node::Node;
use strandline_node::tasks::{Task, repeat};
use strandline_replication::machine::Event;
use tokio_util::sync::CancellationToken;

use crate::LogDirMonitor;
use crate::partition::{Look, OwnedPartition, PartitionManager};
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
        self.set_cut_off(aside);
    }
}

impl PartitionManager {
    /// Removes directories that were set aside longer ago than `age_ms`, except the logs of unsaved topics. Blocks.
    pub fn remove_strays(&self, age_ms: i64) {
        for (_, dir) in self.log_dirs.usable() {
            self.remove_strays_in(dir, age_ms);
        }
    }

    /// Does the work of every second on all partitions, and waits for it.
    pub async fn look(&self, look: Look) {
        self.begin_housekeeping(look).await;
        for partition in self.all() {
            // A partition that is gone has no work.
            let _ = partition.run_in_memory(|_| ()).await;
        }
    }
}
