//! The append step of a round.

use std::future::Future;

use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_types::EpochStart;

use super::answer::RequestedPartition;
use crate::partition::{FetchedRecords, PartitionError};

/// Appends one answer. Completes when the records are durable.
pub(super) fn append(
    one: RequestedPartition,
    answer: PartitionData,
    leader_epochs: Vec<EpochStart>,
) -> impl Future<Output = (RequestedPartition, Result<(), PartitionError>)> {
    let records = answer.records.unwrap_or_default();
    let view = one.partition.view();
    let news = !records.is_empty()
        || answer.high_watermark.min(view.log_end_offset) > view.high_watermark
        || answer.log_start_offset > view.log_start_offset;
    async move {
        if !news {
            return (one, Ok(()));
        }
        let fetched = FetchedRecords {
            leader_epoch: one.leader_epoch,
            records,
            leader_epochs,
            high_watermark: answer.high_watermark,
            log_start_offset: answer.log_start_offset,
        };
        let appended = one.partition.append_fetched(fetched).await;
        (one, appended)
    }
}
