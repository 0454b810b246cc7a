//! Deletes the share state of deleted topics.
//!
//! A topic that is missing in this broker's metadata may merely be new. So state is deleted only if
//! its topic is still missing after the broker has caught up with the quorum.

use std::sync::Arc;
use std::time::Duration;

use strandline_coordinator::share::{ShareCoordinator, ShareKey, StateCommand};
use strandline_metadata::config::keys;
use strandline_replica::partition::PartitionManager;
use strandline_replica::wait_until_current;
use tokio_util::sync::CancellationToken;

use super::{ShareService, ShareStates};

/// Checks every `share.coordinator.state.topic.prune.interval.ms`, until `stop`.
pub async fn forget_deleted_topics(
    service: Arc<ShareService>,
    partitions: Arc<PartitionManager>,
    stop: CancellationToken,
) {
    let states = &service.states;
    let interval_ms = states
        .node
        .settings
        .file()
        .number_of(keys::SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS);
    let round = || async {
        tokio::time::sleep(Duration::from_millis(interval_ms.max(1) as u64)).await;
        for partition in states.running.partitions() {
            prune(states, &partitions, partition).await;
        }
    };
    while stop.run_until_cancelled(round()).await.is_some() {}
}

/// The next round repeats what fails.
async fn prune(states: &ShareStates, partitions: &PartitionManager, partition: i32) {
    let image = states.node.quorum.image();
    let orphans = states
        .running
        .query(partition, move |coordinator: &ShareCoordinator| {
            let keys = coordinator.states().map(|(key, _)| key);
            keys.filter(|key| image.topic_by_id(key.partition.topic_id).is_none())
                .cloned()
                .collect()
        });
    let orphans: Vec<ShareKey> = orphans.await.unwrap_or_default();
    if orphans.is_empty() || !wait_until_current(&states.node, partitions).await {
        return;
    }
    let image = states.node.quorum.image();
    for key in orphans {
        if image.topic_by_id(key.partition.topic_id).is_none()
            && states.execute(&key, StateCommand::Delete).await.is_err()
        {
            return;
        }
    }
}
