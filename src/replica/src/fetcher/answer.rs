//! Handles the answer to a fetch: each partition appends, truncates, begins its log again, or backs off.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_client::Connection;
use strandline_types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use strandline_wire::ErrorCode;

use super::append::{DISK_PATIENCE, FLUSH_PATIENCE, PendingAppend};
use super::error::FollowError;
use super::missing_marker::transaction_without_marker;
use super::positions::{pauses_for_hang, throttle_of};
use super::resync::Mismatch;
use super::round::{BACKOFF, Fetcher};
use super::tasks::Outcome;
use crate::partition::{Partition, has_gaps};

/// A partition that a round works on, and the leader epoch that its request named.
#[derive(Clone)]
pub(super) struct RequestedPartition {
    pub partition: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
}

impl Fetcher {
    pub(super) async fn take(&mut self, response: m::FetchResponse, open: &mut Connection) {
        let mut asked = Vec::new();
        for topic in response.responses {
            for answer in topic.partitions {
                let id = TopicIdPartition {
                    topic_id: TopicId(topic.topic_id),
                    partition: answer.partition_index,
                };
                let (Some(partition), Some(told)) =
                    (self.followed.get(&id), self.session.told.get(&id))
                else {
                    continue;
                };
                if self.tasks.has(id) {
                    continue;
                }
                self.session.changed.insert(id);
                let one = RequestedPartition {
                    partition: partition.clone(),
                    leader_epoch: told.leader_epoch,
                };
                asked.push((one, answer));
            }
        }
        let mut appends = Vec::new();
        let mut response_bytes = 0;
        let checks_end = tokio::time::Instant::now() + FLUSH_PATIENCE;
        for (one, mut answer) in asked {
            let bytes = answer.records.as_ref().map_or(0, Bytes::len);
            answer.records = answer
                .records
                .map(|records| self.relayed.resolve(self.leader, records));
            response_bytes += bytes.max(answer.records.as_ref().map_or(0, Bytes::len));
            let log_start = answer.log_start_offset;
            let code =
                ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError);
            let diverging = Some(&answer.diverging_epoch).filter(|d| d.epoch >= 0);
            match code {
                ErrorCode::None
                | ErrorCode::OffsetMovedToTieredStorage
                | ErrorCode::OffsetOutOfRange
                    if one.partition.is_offline() =>
                {
                    one.partition.note_serving_leader();
                }
                ErrorCode::None if pauses_for_hang(&self.parts, &self.tasks, &one.partition) => {
                    self.leave_alone(&one, "the replica's disk hangs");
                }
                ErrorCode::None => {
                    if let Some(diverging) = diverging {
                        let epoch = LeaderEpoch(diverging.epoch);
                        self.resync(
                            one,
                            Mismatch::Diverging(epoch, diverging.end_offset),
                            log_start,
                        );
                        continue;
                    }
                    let deadline = checks_end.max(tokio::time::Instant::now() + DISK_PATIENCE);
                    let check = transaction_without_marker(&one.partition, &answer);
                    let Ok(unfinished) = tokio::time::timeout_at(deadline, check).await else {
                        self.leave_alone(&one, "the replica waits for its disk");
                        continue;
                    };
                    if let Some(first_offset) = unfinished {
                        self.copy_again(one, first_offset, log_start);
                    } else {
                        let counter = &self.parts.node.metrics.replication_bytes_in;
                        counter.fetch_add(bytes as u64, Ordering::Relaxed);
                        if bytes > 0
                            && let Some(throttle) = throttle_of(&self.parts, &one.partition)
                        {
                            throttle.spend(bytes);
                        }
                        let records = answer.records.as_deref().unwrap_or_default();
                        match self.leader_epochs_for(&one, records, open).await {
                            Ok(leader_epochs) => {
                                let has_new_gaps = note_gaps(&one.partition, &answer);
                                let mut append = PendingAppend::of(one, answer, leader_epochs);
                                if let Some(append) = append.as_mut().filter(|_| has_new_gaps) {
                                    // After a kill, the gaps must still be known.
                                    append.after_checkpoint(self.parts.partitions.clone());
                                }
                                appends.extend(append);
                            }
                            Err(error) => self.does_not_follow(&one, &error),
                        }
                    }
                }
                ErrorCode::OffsetOutOfRange if one.partition.view().log_end_offset >= log_start => {
                    self.resync(one, Mismatch::Ahead, log_start);
                }
                ErrorCode::OffsetMovedToTieredStorage | ErrorCode::OffsetOutOfRange => {
                    self.resync(one, Mismatch::Behind, log_start);
                }
                // The leader epoch changed since the request was sent; ignore the error.
                _ if one.partition.role().leader_epoch != one.leader_epoch => {}
                code => self.leave_alone(&one, &code.to_string()),
            }
        }
        self.append_all(appends, response_bytes).await;
    }

    fn resync(&mut self, one: RequestedPartition, mismatch: Mismatch, log_start: Offset) {
        let resynchroniser = self.resynchroniser.clone();
        self.tasks.spawn(one.partition.id(), |obsolete| async move {
            let result = resynchroniser
                .run(&one, mismatch, log_start, &obsolete)
                .await;
            (one, result)
        });
    }

    /// Drops a log that lacks the marker of the transaction at `first_offset`. The replica is not in sync.
    fn copy_again(&mut self, one: RequestedPartition, first_offset: Offset, log_start: Offset) {
        tracing::warn!(partition = %one.partition.topic_partition, first_offset, "the leader has compacted away a transaction that is open on this replica; the log is copied again");
        self.resync(one, Mismatch::Behind, log_start);
    }

    pub(super) fn note_outcome(&mut self, (one, result): Outcome) {
        match result {
            Ok(()) => {}
            // A change of roles is no failure.
            Err(FollowError::Partition(error))
                if error.code() == ErrorCode::NotLeaderOrFollower =>
            {
                self.leave_alone(&one, &error.to_string());
            }
            Err(error) => self.does_not_follow(&one, &error),
        }
    }

    /// A replica that cannot take its leader's records never gets in sync, so the log must report it.
    fn does_not_follow(&mut self, one: &RequestedPartition, reason: &FollowError) {
        if let Some(untold) = self.refused.note(one.partition.id(), Instant::now()) {
            tracing::warn!(partition = %one.partition.topic_partition, leader = %self.leader, %reason, untold, "a replica cannot follow its leader");
        }
        self.leave_alone(one, &reason.to_string());
    }

    fn leave_alone(&mut self, one: &RequestedPartition, reason: &str) {
        tracing::debug!(partition = %one.partition.topic_partition, %reason, "the partition is fetched again after a back-off");
        self.backoff
            .insert(one.partition.id(), Instant::now() + BACKOFF);
    }
}

/// Notes what the leader's log cleaner had removed; returns whether these are the first gaps of the replica.
fn note_gaps(partition: &Partition, answer: &PartitionData) -> bool {
    if !partition.config().cleanup_policy.compact {
        return false;
    }
    let records = answer.records.as_deref().unwrap_or_default();
    let is_new = has_gaps(records, partition.view().log_end_offset) && partition.gaps.open();
    partition.gaps.leader_has(answer.high_watermark);
    is_new
}
