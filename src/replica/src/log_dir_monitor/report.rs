//! Tells the controller which replicas cannot serve, cannot append, or can again.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use strandline_metadata::controller::Command;
use strandline_metadata::{ClusterImage, PartitionImage};
use strandline_replication::DiskState;
use strandline_types::{BrokerId, TopicIdPartition};
use tokio::sync::Notify;

use super::{LogDirMonitor, SlowReplicas};
use crate::partition::{
    LastVisit, Partition, ReplicaHealth, ReplicaReport, hung_replica_resigns, may_return,
    metadata_disk, report_for,
};

const REPLICAS_PER_COMMAND: usize = 10_000;
/// The pause after a report that the controller has not committed.
const RETRY: Duration = Duration::from_millis(100);
/// Between two comparisons with the metadata, unless a disk has changed its state.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same while a disk is slow, because the report then depends on other replicas.
const SLOW_DISK_INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

impl LogDirMonitor {
    pub(super) async fn report_replicas(&self, changed: &Notify) {
        let mut last_report = LastVisit::default();
        loop {
            let is_healthy = self.partitions.log_dirs.health.disks.worst() == DiskState::Healthy
                && metadata_disk(&self.node) == DiskState::Healthy;
            let interval = if is_healthy {
                INTERVAL
            } else {
                SLOW_DISK_INTERVAL
            };
            let has_changed = tokio::time::timeout(interval, changed.notified())
                .await
                .is_ok();
            let changes = self.partitions.changes();
            if is_healthy && !has_changed && last_report.is_current(changes) {
                continue;
            }
            // The controller acts for a broker whose metadata log hangs.
            while metadata_disk(&self.node) != DiskState::Hung && !self.report().await {
                tokio::time::sleep(RETRY).await;
            }
            last_report.note(changes);
        }
    }

    /// Returns whether the controller has committed everything.
    async fn report(&self) -> bool {
        let image = self.node.quorum.image();
        if self.partitions.applied_index() < image.applied_index {
            return false;
        }
        let slow = match &self.peers {
            Some(peers) if self.partitions.log_dirs.health.disks.worst() == DiskState::Hung => {
                SlowReplicas::of_cluster(peers).await
            }
            _ => HashSet::new(),
        };
        let image = self.node.quorum.image();
        if self.partitions.applied_index() < image.applied_index {
            return false;
        }
        let mut is_complete = true;
        for (state, replicas) in self.differences(&image, &slow) {
            for part in replicas.chunks(REPLICAS_PER_COMMAND) {
                is_complete &= self.submit(state, part.to_vec()).await;
            }
        }
        is_complete
    }

    async fn submit(&self, state: ReplicaReport, partitions: Vec<TopicIdPartition>) -> bool {
        let id = BrokerId(self.node.id());
        let epoch = self.node.broker_epoch();
        let count = partitions.len();
        let command = match state {
            ReplicaReport::Failed => Command::ReplicasFailed {
                id,
                epoch,
                partitions,
            },
            ReplicaReport::Full => Command::ReplicasFull {
                id,
                epoch,
                partitions,
            },
            ReplicaReport::Usable => Command::ReplicasUsable {
                id,
                epoch,
                partitions,
            },
        };
        let state_name = match state {
            ReplicaReport::Failed => "Failed",
            ReplicaReport::Full => "Full or hung",
            ReplicaReport::Usable => "Usable",
        };
        let error = match tokio::time::timeout(RESPONSE_TIMEOUT, self.node.quorum.submit(command))
            .await
        {
            Ok(Ok(_)) => {
                tracing::info!(state = %state_name, count, "reported the log directory state of replicas to the controller");
                return true;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        };
        tracing::debug!(state = %state_name, count, %error, "the log directory state of replicas was not reported to the controller");
        false
    }

    /// The replicas that have another state here than in the metadata.
    fn differences(
        &self,
        image: &ClusterImage,
        slow: &HashSet<(BrokerId, TopicIdPartition)>,
    ) -> BTreeMap<ReplicaReport, Vec<TopicIdPartition>> {
        let own = BrokerId(self.node.id());
        let table = self.partitions.table();
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for topic in image.topics() {
            for (number, state) in topic
                .partitions
                .iter()
                .filter(|(_, state)| state.replicas.contains(&own))
            {
                let id = TopicIdPartition {
                    topic_id: topic.id,
                    partition: *number,
                };
                let is_healthy = |other| image.is_active(other) && !slow.contains(&(other, id));
                let difference = match table.get(&topic.name, *number) {
                    Some(replica) => self.difference(replica, state, is_healthy),
                    None if self.partitions.is_being_created(id) => None,
                    None if self.partitions.get(&topic.name, *number).is_some() => None,
                    None => report_for(own, state, ReplicaHealth::Offline),
                };
                if let Some(difference) = difference {
                    all.entry(difference).or_default().push(id);
                }
            }
        }
        all
    }

    fn difference(
        &self,
        replica: &Partition,
        state: &PartitionImage,
        is_healthy: impl Fn(BrokerId) -> bool,
    ) -> Option<ReplicaReport> {
        let own = BrokerId(self.node.id());
        let min_isr = || replica.min_insync_replicas();
        if replica.is_offline() || replica.is_on_failed_directory() {
            report_for(own, state, ReplicaHealth::Offline)
        } else if !replica.has_space() {
            report_for(own, state, ReplicaHealth::Full)
        } else if replica.is_on_hung_disk()
            && hung_replica_resigns(own, state, min_isr(), is_healthy)
        {
            // The controller treats a replica that cannot append alike, whatever the reason.
            Some(ReplicaReport::Full)
        } else {
            let disk = || replica.disk_state().max(metadata_disk(&self.node));
            report_for(own, state, ReplicaHealth::Healthy)
                .filter(|_| may_return(disk(), state, min_isr()))
        }
    }
}
