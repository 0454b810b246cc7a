//! Deletes the share state of deleted topics, and makes new leaders write pending dead letters.
//!
//! A coordinator initializes state only for a topic in its own metadata. So a topic is deleted, and
//! not merely new, if it is missing in an image that was loaded after its state was read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use strandline_coordinator::share::{ShareCoordinator, ShareKey, StateCommand};
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::tasks::Task;
use strandline_replica::partition::PartitionManager;
use strandline_replica::wait_until_current;
use strandline_wire::ErrorCode;
use thiserror::Error;

use super::{ShareService, ShareStates};

pub struct ShareStateCleanup {
    pub service: Arc<ShareService>,
    pub partitions: Arc<PartitionManager>,
}

impl Task for ShareStateCleanup {
    const NAME: &str = "share-state-cleanup";
    type Error = CleanupIncomplete;

    async fn wait(&mut self, node: &Node) {
        let key = keys::SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS;
        let interval_ms = node.settings.file().number_of(key);
        tokio::time::sleep(Duration::from_millis(interval_ms.max(1) as u64)).await;
    }

    async fn run(&mut self, _: &Node) -> Result<(), CleanupIncomplete> {
        let states = &self.service.states;
        let mut result = Ok(());
        for partition in states.running.partitions() {
            result = result.and(prune(states, &self.partitions, partition).await);
            resume_dead_letters(&self.service, partition).await;
        }
        result
    }
}

#[derive(Debug, Error)]
#[error("the share state of a deleted topic is still there: {0:?}")]
pub struct CleanupIncomplete(ErrorCode);

async fn resume_dead_letters(service: &ShareService, partition: i32) {
    let waiting = service
        .states
        .running
        .query(partition, |coordinator: &ShareCoordinator| {
            let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, _) in coordinator
                .states()
                .filter(|(_, state)| state.has_dead_records())
            {
                groups
                    .entry(key.group.clone())
                    .or_default()
                    .push(key.partition);
            }
            groups
        });
    for (group, partitions) in waiting.await.unwrap_or_default() {
        service.request_load(&group, partitions).await;
    }
}

/// The next round repeats what fails.
async fn prune(
    states: &ShareStates,
    partitions: &PartitionManager,
    partition: i32,
) -> Result<(), CleanupIncomplete> {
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
        return Ok(());
    }
    let image = states.node.quorum.image();
    for key in orphans {
        if image.topic_by_id(key.partition.topic_id).is_none() {
            let deleted = states.execute(&key, StateCommand::Delete).await;
            deleted.map_err(CleanupIncomplete)?;
        }
    }
    Ok(())
}
