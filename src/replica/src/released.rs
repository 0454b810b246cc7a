//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::sync::Arc;

use strandline_node::Node;
use strandline_node::tasks::{Task, repeat};
use tokio_util::sync::CancellationToken;

use crate::partition::PartitionManager;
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
