//! Handles a fetch response: each partition appends, truncates, restarts its log, or backs off.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_client::Connection;
use strandline_replication::fetch::{FetchTarget, Mismatch, Restart};
use strandline_types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use strandline_wire::ErrorCode;

use super::append::{MAX_DISK_WAIT, MAX_FLUSH_WAIT, PendingAppend};
use super::error::FollowError;
use super::missing_marker::transaction_without_marker;
use super::positions::{pauses_for_hang, throttle_of};
use super::round::{BACKOFF, Fetcher};
use super::tasks::Outcome;
use crate::RemoteStateError;
use crate::partition::{Partition, has_gaps};

/// A partition of a fetch request, with the leader epoch that the request named.
#[derive(Clone)]
pub(super) struct RequestedPartition {
    pub partition: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
}

impl Fetcher {
    pub(super) async fn handle_response(
        &mut self,
        response: m::FetchResponse,
        connection: &mut Connection,
    ) {
        let mut partitions = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let id = TopicIdPartition {
                    topic_id: TopicId(topic.topic_id),
                    partition: data.partition_index,
                };
                let (Some(partition), Some(position)) =
                    (self.followed.get(&id), self.session.sent.get(&id))
                else {
                    continue;
                };
                if self.tasks.has(id) {
                    continue;
                }
                self.session.changed.insert(id);
                let requested = RequestedPartition {
                    partition: partition.clone(),
                    leader_epoch: position.leader_epoch,
                };
                partitions.push((requested, position.is_probe(), data));
            }
        }
        let mut appends = Vec::new();
        let mut response_bytes = 0;
        let checks_end = tokio::time::Instant::now() + MAX_FLUSH_WAIT;
        for (requested, is_probe, mut data) in partitions {
            let bytes = data.records.as_ref().map_or(0, Bytes::len);
            data.records = data
                .records
                .map(|records| self.relayed.resolve(self.leader, records));
            response_bytes += bytes.max(data.records.as_ref().map_or(0, Bytes::len));
            let log_start = data.log_start_offset;
            let code =
                ErrorCode::from_code(data.error_code).unwrap_or(ErrorCode::UnknownServerError);
            let Some(target) = target_of(code, &data) else {
                // If the leader epoch changed since the request was sent, the error is obsolete.
                if requested.partition.role().leader_epoch == requested.leader_epoch {
                    self.back_off(&requested, &code.to_string());
                }
                continue;
            };
            if requested.partition.is_offline() {
                requested.partition.note_serving_leader();
                continue;
            }
            if code == ErrorCode::None
                && pauses_for_hang(&self.parts, &self.tasks, &requested.partition)
            {
                self.back_off(&requested, "the replica's disk hangs");
                continue;
            }
            let log_end_offset = requested.partition.view().log_end_offset;
            if is_probe {
                let reason = Restart::Empty(log_end_offset);
                self.resync(requested, Mismatch::Behind, reason, log_start);
                continue;
            }
            if let Some(mismatch) = Mismatch::of(target, log_end_offset, log_start) {
                self.resync(requested, mismatch, Restart::Mismatch, log_start);
                continue;
            }
            let deadline = checks_end.max(tokio::time::Instant::now() + MAX_DISK_WAIT);
            let check = transaction_without_marker(&requested.partition, &data);
            let Ok(unfinished) = tokio::time::timeout_at(deadline, check).await else {
                self.back_off(&requested, "the replica waits for its disk");
                continue;
            };
            if let Some(first_offset) = unfinished {
                self.copy_again(requested, first_offset, log_start);
                continue;
            }
            let counter = &self.parts.node.metrics.replication_bytes_in;
            counter.fetch_add(bytes as u64, Ordering::Relaxed);
            if bytes > 0
                && let Some(throttle) = throttle_of(&self.parts, &requested.partition)
            {
                throttle.spend(bytes);
            }
            let records = data.records.as_deref().unwrap_or_default();
            let epochs = self.leader_epochs_for(&requested, records, connection);
            match epochs.await {
                Ok(leader_epochs) => {
                    let has_new_gaps = note_gaps(&requested.partition, &data);
                    let mut append = PendingAppend::of(requested, data, leader_epochs);
                    if let Some(append) = append.as_mut().filter(|_| has_new_gaps) {
                        // After a kill, the gaps must still be known.
                        append.after_checkpoint(self.parts.partitions.clone());
                    }
                    appends.extend(append);
                }
                Err(error) => self.report_follow_error(&requested, &error),
            }
        }
        self.append_all(appends, response_bytes).await;
    }

    fn resync(
        &mut self,
        requested: RequestedPartition,
        mismatch: Mismatch,
        reason: Restart,
        log_start: Offset,
    ) {
        self.resynchronised
            .insert(requested.partition.id(), requested.leader_epoch);
        let resynchroniser = self.resynchroniser.clone();
        self.tasks
            .spawn(requested.partition.id(), |obsolete| async move {
                let result = resynchroniser
                    .run(&requested, mismatch, reason, log_start, &obsolete)
                    .await;
                (requested, result)
            });
    }

    /// Drops a log that lacks the marker of the transaction at `first_offset`. The replica is not
    /// in sync.
    fn copy_again(
        &mut self,
        requested: RequestedPartition,
        first_offset: Offset,
        log_start: Offset,
    ) {
        tracing::warn!(partition = %requested.partition.topic_partition, first_offset, "the leader has compacted away a transaction that is open on this replica; the log is copied again");
        self.resync(
            requested,
            Mismatch::Behind,
            Restart::MissingMarker,
            log_start,
        );
    }

    pub(super) fn note_outcome(&mut self, (requested, result): Outcome) {
        let id = requested.partition.id();
        if result.is_err() {
            self.resynchronised.remove(&id);
        }
        match result {
            Ok(()) => self.error_log.note_success(id),
            Err(error @ FollowError::StartUndecided) => {
                self.back_off(&requested, &error.to_string());
            }
            // A change of the leader is not a failure, so it is not logged.
            Err(FollowError::Partition(error))
                if error.code() == ErrorCode::NotLeaderOrFollower =>
            {
                self.back_off(&requested, &error.to_string());
            }
            // This broker's metadata, or the log start in the response, may be a moment too old.
            Err(error @ FollowError::RemoteState(RemoteStateError::NoSegment(_)))
                if !self.error_log.lasts(id, Instant::now()) =>
            {
                self.back_off(&requested, &error.to_string());
            }
            Err(error) => self.report_follow_error(&requested, &error),
        }
    }

    /// A replica that cannot append its leader's records never joins the ISR, so the error is
    /// logged.
    fn report_follow_error(&mut self, requested: &RequestedPartition, reason: &FollowError) {
        if let Some(suppressed) = self
            .error_log
            .note(requested.partition.id(), Instant::now())
        {
            tracing::warn!(partition = %requested.partition.topic_partition, leader = %self.leader, %reason, suppressed, "a replica cannot follow its leader");
        }
        self.back_off(requested, &reason.to_string());
    }

    fn back_off(&mut self, requested: &RequestedPartition, reason: &str) {
        tracing::debug!(partition = %requested.partition.topic_partition, %reason, "the partition is fetched again after a back-off");
        self.backoff
            .insert(requested.partition.id(), Instant::now() + BACKOFF);
    }
}

/// Notes what the leader's log cleaner had removed; returns whether these are the first gaps of the
/// replica.
fn note_gaps(partition: &Partition, data: &PartitionData) -> bool {
    if !partition.config().cleanup_policy.compact {
        return false;
    }
    let records = data.records.as_deref().unwrap_or_default();
    let is_new = has_gaps(records, partition.view().log_end_offset) && partition.gaps.open();
    partition.gaps.leader_has(data.high_watermark);
    is_new
}

/// `None` for an error that says nothing about the fetch offset.
fn target_of(code: ErrorCode, data: &PartitionData) -> Option<FetchTarget> {
    let diverging = &data.diverging_epoch;
    match code {
        ErrorCode::None if diverging.epoch >= 0 => Some(FetchTarget::Diverging(
            LeaderEpoch(diverging.epoch),
            diverging.end_offset,
        )),
        ErrorCode::None => Some(FetchTarget::Local),
        ErrorCode::OffsetMovedToTieredStorage => Some(FetchTarget::Remote),
        ErrorCode::OffsetOutOfRange => Some(FetchTarget::OutOfRange),
        _ => None,
    }
}
