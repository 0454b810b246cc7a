//! Runs a command on the share coordinator of a key, wherever that is.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use strandline_coordinator::GroupMemory;
use strandline_coordinator::share::{
    ShareCommand, ShareCoordinator, ShareKey, ShareSnapshot, StateCommand, StateResult,
};
use strandline_metadata::config::keys;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_net::Backoff;
use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::Partition;
use strandline_types::{BrokerId, SHARE_GROUPS_TOPIC, SharedLogWindow};
use strandline_wire::ErrorCode;

use super::remote::RemoteCoordinators;
use crate::runtime::{Coordinators, partition_for};
use strandline_cluster::membership::TopicCreator;

const FIRST_BACK_OFF: Duration = Duration::from_millis(10);
const LAST_BACK_OFF: Duration = Duration::from_millis(500);
/// The runtime needs an interval, although this machine has no periodic work.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(3600);

pub struct ShareStates {
    pub running: Coordinators<ShareCoordinator>,
    pub(super) node: Arc<Node>,
    topics: Arc<TopicCreator>,
    pub(super) connections: Arc<BrokerConnections>,
    remote: RemoteCoordinators,
    /// `share.coordinator.snapshot.update.records.per.snapshot`
    max_updates: i16,
    /// `share.coordinator.write.timeout.ms`
    pub timeout: Duration,
    failures: SharedLogWindow,
}

/// The key of FindCoordinator, whose hash chooses the partition of `__share_group_state`.
fn coordinator_key(key: &ShareKey) -> String {
    let topic_id = BASE64_URL_SAFE_NO_PAD.encode(key.partition.topic_id.0);
    format!("{}:{topic_id}:{}", key.group, key.partition.partition)
}

impl ShareStates {
    pub fn new(
        node: Arc<Node>,
        topics: Arc<TopicCreator>,
        connections: Arc<BrokerConnections>,
    ) -> Self {
        let file = node.settings.file();
        let timeout_ms = file.number_of(keys::SHARE_COORDINATOR_WRITE_TIMEOUT_MS);
        let timeout = Duration::from_millis(timeout_ms.max(1) as u64);
        let max_updates =
            file.number_of(keys::SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT);
        Self {
            running: Coordinators::default(),
            node,
            topics,
            remote: RemoteCoordinators::new(connections.clone(), timeout),
            connections,
            max_updates: max_updates as i16,
            timeout,
            failures: SharedLogWindow::new(1, Duration::from_secs(60)),
        }
    }

    /// Starts and stops coordinators for the partitions that this broker leads. Does not wait.
    pub fn follow(&self, led: &[Arc<Partition>], memory: &Arc<GroupMemory>) {
        let memory = memory.clone();
        self.running.follow(led, UPKEEP_INTERVAL, move |_| {
            ShareCoordinator::new(memory.clone())
        });
    }

    /// Retries while the coordinator moves or loads. After the timeout the error is
    /// `COORDINATOR_NOT_AVAILABLE`, and the command may or may not have taken effect.
    pub async fn execute(&self, key: &ShareKey, command: impl Into<ShareCommand>) -> StateResult {
        let command = command.into();
        let mut last = ErrorCode::RequestTimedOut;
        let attempts = async {
            let mut backoff = Backoff::new(FIRST_BACK_OFF, LAST_BACK_OFF);
            loop {
                match self.attempt(key, command.clone()).await {
                    Err(
                        error @ (ErrorCode::NotCoordinator
                        | ErrorCode::CoordinatorNotAvailable
                        | ErrorCode::CoordinatorLoadInProgress),
                    ) => {
                        last = error;
                    }
                    result => return result,
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        };
        let result = tokio::time::timeout(self.timeout, attempts).await;
        let failure = match result {
            Err(_) => Some(last),
            Ok(Err(error @ ErrorCode::ClusterAuthorizationFailed)) => Some(error),
            Ok(_) => None,
        };
        if let Some(error) = failure
            && self.failures.admit().is_some()
        {
            tracing::warn!(group = key.group, partition = %key.partition, %error, "a share coordinator is not available");
        }
        result.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    /// Runs the command only if this broker is the key's coordinator.
    pub async fn execute_locally(
        &self,
        key: ShareKey,
        command: impl Into<ShareCommand>,
    ) -> StateResult {
        let command = command.into();
        let level = self.node.quorum.image().feature_level(STRANDLINE_VERSION);
        let max_updates = if level < LEVEL_4 { 0 } else { self.max_updates };
        let (partition, _) = self
            .find_coordinator(&key)
            .ok_or(ErrorCode::NotCoordinator)?;
        let run = move |coordinator: &mut ShareCoordinator, token, now| {
            coordinator.limit_updates(max_updates);
            coordinator.execute(token, key, command, now).into()
        };
        self.running.command(partition, run).await?
    }

    async fn attempt(&self, key: &ShareKey, command: ShareCommand) -> StateResult {
        match self.find_coordinator(key) {
            Some((_, Some(leader))) if leader.0 == self.node.id() => {
                self.execute_locally(key.clone(), command).await
            }
            Some((_, Some(leader))) => self.execute_remotely(leader, key, command).await,
            Some((_, None)) => Err(ErrorCode::CoordinatorNotAvailable),
            None => {
                // The topic creator logs its own failure.
                let _ = self.topics.ensure_share_state_topic().await;
                Err(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }

    async fn execute_remotely(
        &self,
        leader: BrokerId,
        key: &ShareKey,
        command: ShareCommand,
    ) -> StateResult {
        let allows_missing = matches!(
            command.command,
            StateCommand::Delete | StateCommand::Summary
        );
        let exists = || self.node.quorum.image().partition(key.partition).is_some();
        match self.remote.execute(leader, key.clone(), command).await {
            // The metadata of one of the two brokers lags, so the caller retries.
            Err(ErrorCode::UnknownTopicOrPartition) if exists() => {
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            // The coordinator removes the state of a deleted topic by itself.
            Err(ErrorCode::UnknownTopicOrPartition) if allows_missing => {
                Ok(ShareSnapshot::default())
            }
            result => result,
        }
    }

    /// The key's partition and its leader; `None` while the topic is missing.
    fn find_coordinator(&self, key: &ShareKey) -> Option<(i32, Option<BrokerId>)> {
        let image = self.node.quorum.image();
        let partitions = &image.topic(SHARE_GROUPS_TOPIC)?.partitions;
        let number = partition_for(&coordinator_key(key), partitions.len() as i32);
        Some((number, partitions.get(&number)?.leader))
    }
}
