//! Restarts a follower's log, empty, at the leader's local log start offset. If earlier records are
//! remote, the leader epochs and the producers come from the store.

use std::sync::Arc;

use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_types::Offset;
use strandline_wire::special_timestamp::EARLIEST_LOCAL;
use strandline_wire::{ApiKey, text};

use super::error::FollowError;
use super::response::RequestedPartition;
use super::resync::Resynchroniser;
use crate::partition::Partition;
use crate::partition::PartitionManager;
use crate::{RemoteState, RemoteStateError};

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
            state: (epochs, producers),
        } = self;
        let epoch = requested.leader_epoch;
        let restarted = partitions.run_and_checkpoint(&requested.partition, move |owned| {
            if owned.handle.leader_epoch() != epoch || owned.handle.is_leader() {
                return Ok(());
            }
            owned.change_log(|log| log.start_behind_cold_tier(start, log_start.min(start), epochs, producers))?;
            tracing::info!(partition = %owned.handle.topic_partition, start, log_start, "truncated the whole log; replication restarts at the leader's local log start offset");
            Ok(())
        });
        restarted.await?
    }
}

impl Resynchroniser {
    /// Changes nothing, and so is cancel safe.
    pub(super) async fn find_start(
        &self,
        requested: &RequestedPartition,
        log_start: Offset,
    ) -> Result<LogStart, FollowError> {
        // First, because local retention moves the leader's start during the wait.
        let _turn = self.remote_turn(&requested.partition).await;
        let local_start = self.leaders_local_start(requested).await?;
        let state = if local_start > log_start {
            self.remote_state(&requested.partition, local_start).await?
        } else {
            RemoteState::default()
        };
        Ok(LogStart {
            local_start,
            log_start,
            state,
        })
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
        let (epochs, mut producers) = tier.state_at(&log.unwrap_or_default(), offset).await?;
        producers.note_foreign();
        Ok((epochs, producers))
    }
}
