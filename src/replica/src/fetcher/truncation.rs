//! Truncates a log that has diverged from its leader's, by leader epoch.

use strandline_replication::fetch::{
    LogRange, TruncatingFollower, Truncation, TruncationPoint, plan_truncation,
};
use strandline_types::{BrokerId, Offset};

use super::error::FollowError;
use super::response::RequestedPartition;
use super::resync::Resynchroniser;
use crate::partition::{CleaningScope, OwnedPartition, Partition};

pub(super) enum Truncated {
    Done,
    /// Truncation would remove all local records, and the leader has earlier ones: the log must
    /// begin where the leader's does. Also where the log may lack records that the truncated ones
    /// have replaced.
    MustRestart,
}

/// The end of the records that may have replaced others in this log.
fn compacted_end(partition: &Partition) -> Offset {
    if !partition.is_or_was_compacted() {
        return 0;
    }
    let cleaned = partition
        .cleaned
        .get(CleaningScope::BehindCopies)
        .unwrap_or(0);
    partition.view().high_watermark.max(cleaned)
}

impl Resynchroniser {
    pub(super) async fn truncate(
        &self,
        requested: &RequestedPartition,
        point: TruncationPoint,
        leaders_log_start: Offset,
    ) -> Result<Truncated, FollowError> {
        let node = self.parts.node.clone();
        let epoch = requested.leader_epoch;
        let truncate = move |owned: &mut OwnedPartition| {
            if owned.handle.leader_epoch() != epoch || owned.handle.is_leader() {
                return Ok(Truncated::Done);
            }
            let own = BrokerId(node.id());
            let image = node.quorum.image();
            let state = image.partition(owned.handle.id());
            let log = owned.log();
            let end = log.log_end_offset();
            let follower = TruncatingFollower {
                log: LogRange {
                    log_start_offset: log.log_start_offset(),
                    local_log_start_offset: log.local_log_start_offset(),
                    log_end_offset: end,
                },
                is_in_sync: state.is_some_and(|state| state.isr.contains(&own)),
                is_eligible: state.is_some_and(|s| s.eligible_leader_replicas.contains(&own)),
                compacted_end: compacted_end(&owned.handle),
            };
            let epoch_end = |epoch| log.epochs().end_offset_for(epoch, end);
            let truncation = plan_truncation(follower, point, leaders_log_start, epoch_end);
            if let Some(state) = state {
                let partition = &owned.handle;
                partition.note_truncation(state.partition_epoch, follower, truncation);
            }
            let Truncation::To(to) = truncation else {
                return Ok(Truncated::MustRestart);
            };
            if owned.change_log(|log| log.truncate(to))? {
                let partition = &owned.handle.topic_partition;
                tracing::info!(%partition, from = end, to, "the log was truncated to the leader's");
            }
            Ok(Truncated::Done)
        };
        let partitions = &self.parts.partitions;
        partitions.uncommit_void_records(&requested.partition).await;
        partitions
            .run_and_checkpoint(&requested.partition, truncate)
            .await?
    }
}
