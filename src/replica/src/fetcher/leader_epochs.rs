//! The leader epochs of fetched batches: which ones a follower accepts, and which ones it must ask
//! its leader for.
//!
//! Compaction may have removed the first batches of an epoch, or all of them. The follower then
//! requests the starts of those epochs with `OffsetForLeaderEpoch`, so that every replica and every
//! remote segment has the same lineage.

use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use strandline_client::Connection;
use strandline_types::{EpochStart, LeaderEpoch, Offset};
use strandline_wire::batch::split_batches;
use strandline_wire::{ApiKey, text};

use super::error::FollowError;
use super::response::RequestedPartition;
use super::round::Fetcher;

/// First flexible version of `OffsetForLeaderEpoch`.
pub(super) const EPOCH_END_API: (ApiKey, i16) = (ApiKey::OffsetForLeaderEpoch, 4);

impl Fetcher {
    /// The leader's epochs from this log's end to the last gap of `records` in which an epoch
    /// began, ascending. Empty where the batches show every start.
    pub(super) async fn leader_epochs_for(
        &self,
        requested: &RequestedPartition,
        records: &[u8],
        connection: &mut Connection,
    ) -> Result<Vec<EpochStart>, FollowError> {
        let view = requested.partition.view();
        let log_end = view.log_end_offset;
        let own = view.epochs.epoch_of(log_end.saturating_sub(1));
        let mut epochs: Vec<EpochStart> = Vec::new();
        let mut next = last_epoch_behind_gap(records, (own, log_end), requested.leader_epoch)?;
        // Each response tells where an epoch starts, and which epoch comes before it.
        while let Some(epoch) = next.filter(|epoch| Some(*epoch) > own) {
            let (before, start_offset) = if epoch.0 > 0 {
                let previous = LeaderEpoch(epoch.0.saturating_sub(1));
                let request = epoch_end_request(self.parts.node.id(), requested, previous);
                let (key, version) = EPOCH_END_API;
                epoch_end_in(&connection.call(key, version, &request).await?, previous)?
            } else {
                (epoch, log_end)
            };
            if epochs
                .last()
                .is_some_and(|e| e.start_offset <= start_offset)
            {
                // The leader's lineage reaches no further.
                break;
            }
            epochs.push(EpochStart {
                epoch,
                start_offset,
            });
            next = (before < epoch && start_offset > log_end).then_some(before);
        }
        epochs.reverse();
        Ok(epochs)
    }
}

pub(super) fn epoch_end_request(
    replica_id: i32,
    requested: &RequestedPartition,
    epoch: LeaderEpoch,
) -> m::OffsetForLeaderEpochRequest {
    let tp = &requested.partition.topic_partition;
    let wanted = OffsetForLeaderPartition::default()
        .with_partition(tp.partition)
        .with_current_leader_epoch(requested.leader_epoch.0)
        .with_leader_epoch(epoch.0);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(m::TopicName(text(tp.topic.to_string())))
        .with_partitions(vec![wanted]);
    m::OffsetForLeaderEpochRequest::default()
        .with_replica_id(m::BrokerId(replica_id))
        .with_topics(vec![topic])
}

/// The leader's largest epoch at or below `epoch`, and where it ends (exclusive).
pub(super) fn epoch_end_in(
    response: &m::OffsetForLeaderEpochResponse,
    epoch: LeaderEpoch,
) -> Result<(LeaderEpoch, Offset), FollowError> {
    match response.topics.iter().flat_map(|t| &t.partitions).next() {
        Some(found) if found.error_code == 0 && found.end_offset >= 0 => {
            Ok((LeaderEpoch(found.leader_epoch), found.end_offset))
        }
        Some(found) => Err(FollowError::EpochEnd {
            epoch,
            code: found.error_code,
            end_offset: found.end_offset,
        }),
        None => Err(FollowError::NoPartition),
    }
}

/// The last epoch of `records` whose first batch follows a gap. The log has its last record in
/// `epoch`, and ends at `end`.
///
/// # Errors
/// An epoch is newer than the leader's, or older than the one before it. The CRC does not cover the
/// epoch. A replaced leader may have truncated its log and appended other batches while this
/// response was still in its socket (KAFKA-18723).
fn last_epoch_behind_gap(
    records: &[u8],
    (mut epoch, mut end): (Option<LeaderEpoch>, Offset),
    leader_epoch: LeaderEpoch,
) -> Result<Option<LeaderEpoch>, FollowError> {
    let mut found = None;
    for (_, header) in split_batches(records).map_while(Result::ok) {
        let next = LeaderEpoch(header.partition_leader_epoch);
        if next > leader_epoch || Some(next) < epoch {
            let offset = header.base_offset;
            return Err(FollowError::EpochOrder {
                offset,
                epoch: next,
                leader_epoch,
            });
        }
        if header.base_offset > end && Some(next) != epoch {
            found = Some(next);
        }
        (epoch, end) = (Some(next), header.end_offset());
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use strandline_wire::batch::{BatchBuilder, RecordToWrite, patch_for_append};
    use strandline_wire::compression::Compression;

    use super::*;

    /// The result for batches of one record, by offset and epoch, behind a log that ends at 10 in
    /// epoch 2. Epoch 5 leads.
    fn scan(batches: &[(Offset, i32)]) -> Result<Option<i32>, FollowError> {
        let mut records = Vec::new();
        for (offset, epoch) in batches {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&RecordToWrite::default());
            let (batch, header) = builder.build_with_header();
            records.extend(patch_for_append(&header, *offset, *epoch));
            records.extend(&batch[16..]);
        }
        let found = last_epoch_behind_gap(&records, (Some(LeaderEpoch(2)), 10), LeaderEpoch(5));
        found.map(|epoch| epoch.map(|epoch| epoch.0))
    }

    #[test]
    fn the_leader_is_asked_only_where_an_epoch_began_in_a_gap() {
        assert_eq!(scan(&[]).unwrap(), None);
        assert_eq!(scan(&[(10, 2), (11, 3), (12, 5)]).unwrap(), None);
        assert_eq!(scan(&[(15, 2), (16, 3), (30, 3)]).unwrap(), None);
        assert_eq!(scan(&[(11, 3)]).unwrap(), Some(3));
        assert_eq!(scan(&[(11, 3), (20, 4), (21, 5)]).unwrap(), Some(4));
    }

    #[test]
    fn batches_that_a_replaced_leader_wrote_over_its_response_are_rejected() {
        assert!(scan(&[(10, 2), (11, 6)]).is_err());
        assert!(scan(&[(10, 1)]).is_err());
        assert!(scan(&[(10, 5), (11, 4)]).is_err());
    }
}
