//! Retention of tiered topics: local segments whose copies are committed, and total retention over both tiers.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use strandline_log::LogView;
use strandline_metadata::RemoteLogImage;
use strandline_tiering::lineage::{LocalLog, agreed_end_offset};
use strandline_tiering::planner::{
    LocalSegment, TierRules, plan_local_retention, plan_total_retention,
};
use strandline_tiering::reconciliation::Election;
use strandline_types::{BrokerId, Offset};

use super::deleting::each_of;
use super::passes::{StepError, TierManager};
use crate::clock::now_ms;
use crate::partition::Partition;
use crate::retention::apply_local_retention;

/// The last offset of a log that its cold tier holds, −1 where there is none: segments of another history do not count.
pub fn last_copied_offset(log: &RemoteLogImage, view: &LogView) -> Offset {
    let local = LocalLog {
        lineage: view.epochs.entries(),
        log_start_offset: view.log_start_offset,
        local_start_offset: view.local_log_start_offset,
        end_offset: view.log_end_offset,
    };
    agreed_end_offset(log.readable(), &local) - 1
}

impl TierManager {
    pub(super) fn rules(partition: &Partition) -> TierRules {
        let config = partition.config();
        // Without `delete` in the policy, the total retention has no limit.
        let total = |limit| {
            if config.cleanup_policy.delete {
                limit
            } else {
                -1
            }
        };
        TierRules {
            retention_ms: total(config.retention_ms),
            retention_bytes: total(config.retention_bytes),
            local_retention_ms: config.local_retention_ms,
            local_retention_bytes: config.local_retention_bytes,
            copy_disabled: config.remote_log_copy_disable,
            copy_lag_ms: config.remote_copy_lag_ms,
            copy_lag_bytes: config.remote_copy_lag_bytes,
        }
    }

    /// Sealed segments as plans see them, and the bytes of the active one.
    pub(super) async fn local_segments(
        partition: &Arc<Partition>,
    ) -> Result<(Vec<LocalSegment>, u64), StepError> {
        let ages = partition
            .run(|owned| (owned.log().sealed_ages(), owned.log().active_bytes()))
            .await
            .map_err(|e| e.to_string())?;
        let segments = ages.0.iter().map(|age| LocalSegment {
            base_offset: age.base_offset,
            end_offset: age.end_offset,
            bytes: age.bytes,
            newest_record_ms: age.newest_record_ms(),
        });
        Ok((segments.collect(), ages.1))
    }

    pub(super) fn highest_remote(&self, partition: &Partition) -> Offset {
        let image = self.context.quorum.image();
        let Some(log) = image.remote_log(partition.id()) else {
            return -1;
        };
        last_copied_offset(log, &partition.view())
    }

    /// Lets a follower whose leader epochs differ from the remote ones repair them. A leader has done so at its takeover.
    async fn repair_epochs(&self, partition: &Arc<Partition>) -> Result<(), StepError> {
        let (image, id) = (self.context.quorum.image(), partition.id());
        let Some((log, state)) = image.remote_log(id).cloned().zip(image.partition(id)) else {
            return Ok(());
        };
        if last_copied_offset(&log, &partition.view()) == log.highest_remote_offset() {
            return Ok(());
        }
        let is_in_sync = state.isr.contains(&BrokerId(self.context.node_id()));
        let election = Election {
            // Only a replica that could be elected cleanly is known to have the history of the remote segments.
            is_recovering: state.leader_recovering || !is_in_sync,
            unclean_epoch: log.unclean_election(),
            has_successor: true,
        };
        let leader_epoch = state.leader_epoch;
        let repaired = partition
            .run(move |owned| owned.reconcile_as_follower(leader_epoch, election, &log))
            .await;
        repaired
            .map_err(|e| e.to_string())?
            .map_err(|e| e.to_string())
    }

    pub(super) async fn trim_local(&self, partition: &Arc<Partition>) -> Result<(), StepError> {
        self.repair_epochs(partition).await?;
        let (sealed, active) = Self::local_segments(partition).await?;
        let highest = Some(self.highest_remote(partition));
        let plan =
            plan_local_retention(&sealed, active, highest, &Self::rules(partition), now_ms());
        let Some(start) = plan else { return Ok(()) };
        let deleted = partition
            .run(move |owned| owned.change_log(|log| log.delete_local_below(start)))
            .await;
        deleted
            .map_err(|e| e.to_string())?
            .map_err(|e| e.to_string())
    }

    pub(super) async fn apply_total_retention(
        &self,
        partition: &Arc<Partition>,
    ) -> Result<(), StepError> {
        let image = self.context.quorum.image();
        let Some(log) = image.remote_log(partition.id()).cloned() else {
            return self.retain_without_copies(partition).await;
        };
        let mut readable: Vec<_> = log.readable().map(Cow::Borrowed).collect();
        let (sealed, active) = Self::local_segments(partition).await?;
        let highest = self.highest_remote(partition);
        let local_only = active
            + sealed
                .iter()
                .filter(|s| s.base_offset > highest)
                .map(|s| s.bytes)
                .sum::<u64>();
        let start = partition.view().log_start_offset;
        let (rules, now) = (Self::rules(partition), now_ms());
        // A page of which only a part goes, and where that part ends.
        let mut in_part = None;
        let plan = loop {
            let entries: Vec<_> = readable.iter().map(|entry| &**entry).collect();
            let plan = plan_total_retention(&entries, local_only, start, &rules, now);
            let at = readable.iter().position(|s| Some(s.id) == plan.look_into);
            let Some((at, page)) = at.and_then(|at| Some((at, readable.get(at)?.clone()))) else {
                break plan;
            };
            let segments = self.tier.segments_of(&page).await;
            let segments = segments.map_err(|e| e.to_string())?;
            readable.splice(at..=at, segments.into_iter().map(Cow::Owned));
            in_part = Some(page);
        };
        if let Some(new_start) = plan.new_log_start_offset {
            self.advance_log_start(partition, new_start).await?;
        }
        let deleted: HashSet<_> = plan.delete.iter().collect();
        let expired = log.readable().filter(|s| deleted.contains(&s.id));
        let expired: Vec<_> = expired.cloned().collect();
        each_of(&expired, |segment| self.delete_segment(segment)).await?;
        if let Some(page) = in_part {
            let mut kept = readable.iter().filter(|s| !deleted.contains(&s.id));
            let until = kept.next().map_or(page.end_offset, |s| s.base_offset);
            self.delete_from_page(&page, until).await?;
        }
        if readable.is_empty() {
            self.retain_without_copies(partition).await
        } else {
            Ok(())
        }
    }

    /// A tiered topic of which nothing has been copied obeys total retention like any other.
    pub(super) async fn retain_without_copies(
        &self,
        partition: &Arc<Partition>,
    ) -> Result<(), StepError> {
        apply_local_retention(partition).await
    }

    pub(super) async fn advance_log_start(
        &self,
        partition: &Arc<Partition>,
        to: Offset,
    ) -> Result<(), StepError> {
        let moved = partition
            .run(move |owned| owned.change_log(|log| log.advance_log_start(to)))
            .await;
        moved.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
    }
}
