//! The local replica as the state machine needs it: its observation, and the changes of its log.

use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_metadata::config::TopicConfig;
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::{CleaningScope, OwnedPartition, Partition, PartitionManager};
use strandline_tiering::machine::{LocalReplica, LogChange, Observation, Role, Sealed};
use strandline_tiering::planner::{CleaningProgress, LocalSegment, TierRules};
use strandline_types::{BrokerId, LeaderEpoch, Mutant, TopicIdPartition, is_mutant};

use super::passes::RemoteLogManager;
use crate::Tier;
use crate::error::RemoteLogError;

/// A log directory with less than this share of its disk free is nearly full.
const NEARLY_FULL_SHARE: u64 = 20;

pub(crate) fn leader_of(image: &ClusterImage, partition: TopicIdPartition) -> Option<BrokerId> {
    image.partition(partition)?.leader
}

fn rules(config: &TopicConfig) -> TierRules {
    // Without `delete` in the policy, the total retention has no limit.
    let deletes = config.cleanup_policy.delete;
    let total = |limit| if deletes { limit } else { -1 };
    // A tombstone must reach the bucket within `max.compaction.lag.ms`.
    let has_deadline = config.cleanup_policy.compact && config.max_compaction_lag_ms < i64::MAX;
    let copy_lag = |lag| if has_deadline { 0 } else { lag };
    TierRules {
        retention_ms: total(config.retention_ms),
        retention_bytes: total(config.retention_bytes),
        local_retention_ms: config.local_retention_ms,
        local_retention_bytes: config.local_retention_bytes,
        copy_disabled: config.remote_log_copy_disable,
        copy_lag_ms: copy_lag(config.remote_copy_lag_ms),
        copy_lag_bytes: copy_lag(config.remote_copy_lag_bytes),
    }
}

fn local_replica(owned: &OwnedPartition) -> LocalReplica {
    let log = owned.log();
    let handle = &owned.handle;
    let view = log.view();
    let sealed = log.sealed_ages().into_iter().map(|age| Sealed {
        segment: LocalSegment {
            base_offset: age.base_offset,
            end_offset: age.end_offset,
            bytes: age.bytes,
            newest_record_ms: age.newest_record_ms(),
        },
        max_timestamp_ms: age.max_timestamp_ms,
        last_append_ms: age.last_append_ms,
    });
    LocalReplica {
        role: if handle.is_taking_over() {
            Role::TakingOver
        } else if handle.is_leader() {
            Role::Leader
        } else {
            Role::Follower
        },
        leader_epoch: handle.leader_epoch(),
        lineage: view.epochs.entries().to_vec(),
        log_start_offset: view.log_start_offset,
        local_start_offset: view.local_log_start_offset,
        high_watermark: view.high_watermark,
        stable_offset: if is_mutant(Mutant::CopyAboveHighWatermark) {
            view.log_end_offset
        } else {
            view.high_watermark.min(view.last_stable_offset)
        },
        end_offset: view.log_end_offset,
        sealed: sealed.collect(),
        active_base_offset: log.active_age().base_offset,
        active_bytes: log.active_bytes(),
    }
}

fn cleaning_progress(partitions: &PartitionManager, partition: &Partition) -> CleaningProgress {
    let directories = &partitions.log_dirs.dirs;
    let space = directories.get(partition.log_dir()).map(|dir| &dir.space);
    CleaningProgress {
        cleaned_offset: partition
            .cleaned
            .get(CleaningScope::BehindCopies)
            .unwrap_or(0),
        disk_is_nearly_full: space.is_some_and(|space| {
            !space.has_room_again()
                || space.available_bytes() < space.total_bytes() / NEARLY_FULL_SHARE
        }),
    }
}

/// An observation without the work in flight. `None` if the replica is gone or offline, or if its
/// log directory hangs.
pub(crate) async fn observe_replica(
    node: &Node,
    partitions: &PartitionManager,
    tier: Option<&Tier>,
    partition: &Partition,
) -> Option<Observation> {
    let reading = partition.run_in_memory(|owned| local_replica(owned));
    let replica = partition.unless_hung(reading).await?.ok()?;
    let config = partition.config();
    let mut seen = Observation {
        image: node.quorum.image(),
        partition: partition.id(),
        broker_id: BrokerId(node.id()),
        replica,
        rules: rules(&config),
        owns_prefix: tier.is_some_and(Tier::is_owned),
        store_id: tier.and_then(|tier| tier.uploader.store_id.clone()),
        is_being_cleaned: false,
        is_being_rewritten: false,
        bundling: None,
        cleaning: (config.cleanup_policy.compact).then(|| cleaning_progress(partitions, partition)),
        lost_pages: tier.map_or_default(|tier| tier.lost_pages().clone()),
    };
    if seen.image.requested_upload(seen.partition).is_some() {
        seen.rules.copy_lag_ms = 0;
        seen.rules.copy_lag_bytes = 0;
        seen.cleaning = None;
    }
    (!partition.is_offline()).then_some(seen)
}

impl RemoteLogManager {
    /// `None` if the replica is gone or offline, or if its log directory hangs.
    pub(crate) async fn observe(
        &self,
        partition: &Partition,
        is_being_cleaned: bool,
    ) -> Option<Observation> {
        let mut seen =
            observe_replica(&self.node, &self.partitions, Some(&self.tier), partition).await?;
        seen.is_being_cleaned = is_being_cleaned;
        seen.is_being_rewritten = self.rewriting.contains(partition);
        if partition.is_leader() {
            seen.bundling = self.bundles.rules_for_uploads(&seen.image, partition);
        }
        Some(seen)
    }

    pub(crate) async fn change_log(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        change: LogChange,
    ) -> Result<(), RemoteLogError> {
        if let LogChange::RollIfExpired { retention_ms } = change
            && !partition.view().active_has_expired(retention_ms, now_ms())
        {
            return Ok(());
        }
        let image = self.node.quorum.image();
        let remote = image.remote_log(partition.id()).cloned();
        let changed = partition.run(move |owned| match change {
            _ if owned.handle.leader_epoch() != leader_epoch => Ok(()),
            LogChange::AdvanceLogStart(to) => owned.change_log(|log| log.advance_log_start(to)),
            LogChange::DeleteLocalSegments { below } => {
                owned.change_log(|log| log.delete_local_below(below))
            }
            LogChange::RollIfExpired { retention_ms } => {
                owned.change_log(|log| log.roll_if_expired(retention_ms, now_ms()).map(drop))
            }
            LogChange::RepairEpochs(election) => {
                owned.reconcile_as_follower(election, &remote.unwrap_or_default())
            }
        });
        Ok(changed.await??)
    }
}
