//! Restarts a follower's log, empty: after the uploaded segments that the store confirms (KIP-1023),
//! or else at the leader's local log start offset. If earlier records are remote, the leader epochs
//! and the producers come from the store.

use std::sync::Arc;

use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_metadata::config::keys;
use strandline_replication::fetch::Restart;
use strandline_tiering::bootstrap::{LeaderLog, skippable_log};
use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::special_timestamp::EARLIEST_LOCAL;
use strandline_wire::{ApiKey, text};

use super::FetcherParts;
use super::error::FollowError;
use super::response::RequestedPartition;
use super::resync::Resynchroniser;
use crate::partition::Partition;
use crate::partition::PartitionManager;
use crate::{RemoteState, RemoteStateError, Skipped};

/// First version that knows the special timestamp −4.
const LIST_OFFSETS_VERSION: i16 = 8;

pub(super) struct LogStart {
    local_start: Offset,
    log_start: Offset,
    state: RemoteState,
}

impl LogStart {
    pub async fn restart(
        self,
        requested: &RequestedPartition,
        partitions: &Arc<PartitionManager>,
    ) -> Result<(), FollowError> {
        let Self {
            local_start: start,
            log_start,
            state: (epochs, mut producers),
        } = self;
        if start > log_start {
            producers.note_foreign();
        }
        let epoch = requested.leader_epoch;
        let restarted = partitions.run_and_checkpoint(&requested.partition, move |owned| {
            if owned.handle.leader_epoch() != epoch || owned.handle.is_leader() {
                return Ok(());
            }
            owned.change_log(|log| log.start_behind_cold_tier(start, log_start.min(start), epochs, producers))?;
            tracing::info!(partition = %owned.handle.topic_partition, start, log_start, "truncated the whole log; replication restarts at a new local log start offset");
            Ok(())
        });
        restarted.await?
    }
}

/// The end of the remote segments that a follower of `leader_epoch` may try to skip.
pub(super) fn skippable_end(
    parts: &FetcherParts,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
) -> Option<Offset> {
    parts.remote.as_ref()?;
    let image = parts.node.quorum.image();
    let log = skippable_log(&image, partition.id(), leader_epoch)?;
    let config = parts.node.config();
    config
        .is_on(keys::FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE)
        .then(|| log.highest_remote_offset().saturating_add(1))
}

impl Resynchroniser {
    /// `None` if the log stays as it is. Changes no log, and so is cancel safe.
    pub(super) async fn find_start(
        &self,
        requested: &RequestedPartition,
        reason: Restart,
        log_start: Offset,
    ) -> Result<Option<LogStart>, FollowError> {
        let start_at = |local_start, state| {
            reason.moves_to(local_start).then_some(LogStart {
                local_start,
                log_start,
                state,
            })
        };
        let local_start = self.leaders_local_start(requested).await?;
        let leader = LeaderLog {
            partition: requested.partition.id(),
            leader_epoch: requested.leader_epoch,
            log_start_offset: log_start,
            local_start_offset: local_start,
        };
        match self.skip_uploaded(requested, reason, leader).await {
            Skipped::To(offset, state) => return Ok(start_at(offset, state)),
            Skipped::Undecided => return Err(FollowError::StartUndecided),
            Skipped::Nothing => {}
        }
        if local_start <= log_start || !reason.moves_to(local_start) {
            return Ok(start_at(local_start, RemoteState::default()));
        }
        let _turn = self.remote_turn(&requested.partition).await;
        // Local retention has moved the leader's start during the waits.
        let local_start = self.leaders_local_start(requested).await?;
        let state = self.remote_state(&requested.partition, local_start).await?;
        Ok(start_at(local_start, state))
    }

    async fn skip_uploaded(
        &self,
        requested: &RequestedPartition,
        reason: Restart,
        leader: LeaderLog,
    ) -> Skipped {
        let partition = &requested.partition;
        let end = skippable_end(&self.parts, partition, requested.leader_epoch);
        match &self.parts.remote {
            Some(remote) if reason.may_skip() && end.is_some() => {
                remote.skip_uploaded(partition, leader).await
            }
            _ => Skipped::Nothing,
        }
    }

    async fn leaders_local_start(
        &self,
        requested: &RequestedPartition,
    ) -> Result<Offset, FollowError> {
        let tp = &requested.partition.topic_partition;
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(tp.partition)
            .with_current_leader_epoch(requested.leader_epoch.0)
            .with_timestamp(EARLIEST_LOCAL);
        let topic = ListOffsetsTopic::default()
            .with_name(m::TopicName(text(tp.topic.to_string())))
            .with_partitions(vec![wanted]);
        let request = m::ListOffsetsRequest::default()
            .with_replica_id(m::BrokerId(self.parts.node.id()))
            .with_topics(vec![topic]);
        let response: m::ListOffsetsResponse = self
            .call((ApiKey::ListOffsets, LIST_OFFSETS_VERSION), &request)
            .await?;
        match response.topics.iter().flat_map(|t| &t.partitions).next() {
            Some(found) if found.error_code == 0 => Ok(found.offset),
            Some(failed) => Err(FollowError::LocalStart(failed.error_code)),
            None => Err(FollowError::NoPartition),
        }
    }

    /// Reads the side object of the segment that holds the offset before `offset`.
    async fn remote_state(
        &self,
        partition: &Partition,
        offset: Offset,
    ) -> Result<RemoteState, FollowError> {
        let tier = self
            .parts
            .remote
            .as_ref()
            .ok_or(RemoteStateError::Disabled)?;
        let log = self
            .parts
            .node
            .quorum
            .image()
            .remote_log(partition.id())
            .cloned();
        Ok(tier.state_at(&log.unwrap_or_default(), offset).await?)
    }
}
