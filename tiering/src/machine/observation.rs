//! The inputs of the machine, and the offsets that follow from them.

use std::collections::HashSet;
use std::sync::Arc;

use strandline_metadata::controller::{TierAction, tier_command};
use strandline_metadata::features::STRANDLINE_VERSION;
use strandline_metadata::{ClusterImage, RemoteLogImage, TieringState};
use strandline_types::{
    BrokerId, EpochStart, LeaderEpoch, Offset, RemoteLogSegmentId, RemoteLogSegmentState,
    TimestampMs, TopicIdPartition,
};

use super::takeover::start_after_disabling;
use super::{Action, LogChange};
use crate::bundle::BundleRules;
use crate::lineage::{LocalLog, agreed_end_offset};
use crate::planner::{CleaningProgress, LocalSegment, TierRules, bytes_from, distinct_bytes};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    /// Named the leader, but the log and the remote segments are not reconciled yet.
    TakingOver,
}

/// A sealed local segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sealed {
    pub segment: LocalSegment,
    pub max_timestamp_ms: TimestampMs,
    /// The broker's clock at the last append.
    pub last_append_ms: TimestampMs,
}

/// A replica's log at one instant.
#[derive(Clone, Debug)]
pub struct LocalReplica {
    pub role: Role,
    pub leader_epoch: LeaderEpoch,
    pub lineage: Vec<EpochStart>,
    pub log_start_offset: Offset,
    pub local_start_offset: Offset,
    pub high_watermark: Offset,
    /// Records below are committed, and their transactions are decided.
    pub stable_offset: Offset,
    pub end_offset: Offset,
    pub sealed: Vec<Sealed>,
    pub active_base_offset: Offset,
    pub active_bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Observation {
    pub image: Arc<ClusterImage>,
    pub partition: TopicIdPartition,
    pub broker_id: BrokerId,
    pub replica: LocalReplica,
    pub rules: TierRules,
    /// The bucket prefix is known to belong to this quorum.
    pub owns_prefix: bool,
    /// The store that uploads go to.
    pub store_id: Option<String>,
    /// The log cleaner is at work on this log.
    pub is_being_cleaned: bool,
    /// Remote compaction or a merge is at work, and may have announced a segment. Must be newer than `image`.
    pub is_being_rewritten: bool,
    /// `None` if the broker leads too few partitions that could share a bundle with this one.
    pub bundling: Option<BundleRules>,
    /// Of a compacted topic.
    pub cleaning: Option<CleaningProgress>,
    /// Manifest pages that readers have found missing or corrupt.
    pub lost_pages: HashSet<RemoteLogSegmentId>,
}

/// Whether a leader has work that should not wait for the next interval: its earliest offset cannot be fetched, or a released
/// page keeps objects from the collector.
pub fn is_urgent(
    image: &ClusterImage,
    partition: TopicIdPartition,
    log_start_offset: Offset,
    local_start_offset: Offset,
) -> bool {
    let Some(log) = image.remote_log(partition) else {
        return log_start_offset < local_start_offset;
    };
    let mut pages = log.segments().filter(|entry| entry.page().is_some());
    log.covered_until(log_start_offset) < local_start_offset
        || pages.any(|page| page.state == RemoteLogSegmentState::DeleteSegmentStarted)
}

impl Observation {
    pub(super) fn remote(&self) -> Arc<RemoteLogImage> {
        let known = self.image.remote_state(self.partition);
        known.cloned().unwrap_or_default()
    }

    fn tiering(&self) -> TieringState {
        self.remote().tiering().unwrap_or_default()
    }

    pub(super) fn level(&self) -> i16 {
        self.image.feature_level(STRANDLINE_VERSION)
    }

    pub(super) fn is_tiered(&self) -> bool {
        self.image.is_tiered(self.partition.topic_id)
    }

    /// The image and the replica agree that this broker leads, and in which epoch.
    pub(super) fn leads(&self) -> bool {
        let state = self.image.partition(self.partition);
        let named = state.map(|state| (state.leader, state.leader_epoch));
        self.replica.role == Role::Leader
            && named == Some((Some(self.broker_id), self.replica.leader_epoch))
    }

    /// Whether this broker may upload and apply retention.
    pub(super) fn manages_tier(&self) -> bool {
        self.leads() && self.owns_prefix && self.is_tiered()
    }

    pub(super) fn local_log(&self) -> LocalLog<'_> {
        LocalLog {
            lineage: &self.replica.lineage,
            log_start_offset: self.replica.log_start_offset,
            local_start_offset: self.replica.local_start_offset,
            end_offset: self.replica.end_offset,
        }
    }

    pub(super) fn segments(&self) -> Vec<LocalSegment> {
        self.replica.sealed.iter().map(|s| s.segment).collect()
    }

    /// The bytes of the local log from `offset` on.
    pub(super) fn local_bytes_from(&self, offset: Offset) -> u64 {
        let replica = &self.replica;
        let sealed = replica.sealed.iter().map(|sealed| sealed.segment);
        let sealed = sealed.map(|s| bytes_from(s.bytes, s.base_offset..s.end_offset, offset));
        let active = replica.active_base_offset..replica.end_offset;
        let active_bytes = bytes_from(replica.active_bytes, active, offset);
        sealed.fold(active_bytes, u64::saturating_add)
    }

    /// The bytes that count against `retention.bytes`.
    #[doc(hidden)]
    pub fn retained_bytes(&self) -> u64 {
        let remote = self.remote();
        let log_start = self.replica.log_start_offset;
        let end = remote.covered_until(log_start);
        let entries = remote.readable().take_while(|e| e.base_offset < end);
        distinct_bytes(entries, log_start).saturating_add(self.local_bytes_from(end))
    }

    /// The end of the remote segments that have this log's history.
    pub(super) fn agreed_end_offset(&self) -> Offset {
        agreed_end_offset(self.remote().readable(), &self.local_log())
    }

    /// The first local offset that has no copy.
    pub(super) fn first_uncopied_offset(&self) -> Offset {
        let start = self.replica.local_start_offset;
        let covered = self.remote().covered_until(start);
        covered.min(self.agreed_end_offset()).max(start)
    }

    /// `None` where the finalised level has no record of the action.
    pub(super) fn commit(&self, action: TierAction) -> Option<Action> {
        let leader = (self.broker_id, self.replica.leader_epoch);
        let command = tier_command(&self.image, self.partition, leader, action)?;
        Some(Action::Commit(Box::new(command)))
    }

    pub(super) fn change(&self, change: LogChange) -> Action {
        Action::ChangeLog(self.replica.leader_epoch, change)
    }

    /// The next action that raises a leader's log start to `offset`: the quorum commits first, and the log follows.
    pub(super) fn advance_log_start(&self, offset: Offset) -> Option<Action> {
        let offset = offset.min(self.replica.high_watermark);
        if offset > self.tiering().log_start_offset
            && let Some(commit) = self.commit(TierAction::AdvanceLogStart(offset))
        {
            return Some(commit);
        }
        let is_behind = offset > self.replica.log_start_offset;
        is_behind.then(|| self.change(LogChange::AdvanceLogStart(offset)))
    }

    /// The log start that committed decisions require of this leader, if its own is lower.
    pub(super) fn required_log_start(&self) -> Option<Offset> {
        let after_disabling =
            start_after_disabling(&self.remote(), &self.local_log(), self.is_tiered());
        // A leader had no hole at its takeover, and has since deleted only segments with a copy. If no copy
        // is left, a disabling has released them, even one below level 3 that has no record.
        let is_released = self.leads()
            && self.tiering().epoch > 0
            && self.tiering().released_end_offset == 0
            && self.remote().readable().next().is_none();
        let after_disabling =
            after_disabling.or(is_released.then_some(self.replica.local_start_offset));
        let required = after_disabling.max(Some(self.tiering().log_start_offset));
        required.filter(|offset| *offset > self.replica.log_start_offset)
    }

    /// The next action that makes the leader's log start and the committed one equal. `DeleteRecords` raises only the former.
    pub(super) fn settle_log_start(&self) -> Option<Action> {
        let own = self.replica.log_start_offset;
        self.advance_log_start(self.required_log_start().unwrap_or(own))
    }
}
