//! Reads local records, in the order of the request.

use std::sync::Arc;

use strandline_log::{LogSlice, LogView, ReadError, without_disk_wait};
use strandline_replica::partition::Partition;
use strandline_types::Piece;

use super::aborted::{Aborted, aborted_locally};
use super::reader::Reader;
use super::reading::{Reading, Throttled};
use super::response_budget::ResponseBudget;
use crate::Call;

/// Adds the local records of each partition to its response.
pub(super) async fn read_local(
    call: &Call,
    readings: &mut [Reading],
    reader: &Reader,
    budget: &mut ResponseBudget<'_>,
) {
    for reading in readings {
        let Some(partition) = reading.partition.clone() else {
            continue;
        };
        let skip = reading.remote || reading.throttle == Throttled::Waits || reading.is_complete();
        let left = budget.left();
        if skip || (left == 0 && !budget.is_empty()) {
            continue;
        }
        let view = partition.view();
        let most = usize::try_from(reading.visit.request.max_bytes).unwrap_or(0);
        let offset = reading.visit.request.fetch_offset;
        if offset > view.log_end_offset && partition.mirror().is_some() {
            continue;
        }
        match read_one(
            call,
            &partition,
            &view,
            offset,
            most.min(left),
            reader,
            budget,
        )
        .await
        {
            Ok(None) => {}
            Ok(Some(found)) => {
                if reader.is_read_committed() {
                    reading.response.aborted_transactions = Some(found.aborted);
                }
                reading.response.records.push(found.records);
            }
            Err(ReadError::OffsetOutOfRange { .. }) => {
                // The local log start offset has passed the offset since the view was taken, so the
                // records are remote now.
                reading.remote = true;
            }
            Err(ReadError::Log(error)) => {
                if let Some(code) = partition.report_read("a fetch", &error) {
                    reading.response.error = code;
                }
            }
        }
    }
}

/// Records, and the aborted transactions among them.
pub(super) struct LocalRecords {
    pub records: Piece,
    pub aborted: Aborted,
}

/// Reads the records of one partition, if the budget allows.
async fn read_one(
    call: &Call,
    partition: &Partition,
    view: &Arc<LogView>,
    offset: i64,
    max_bytes: usize,
    reader: &Reader,
    budget: &mut ResponseBudget<'_>,
) -> Result<Option<LocalRecords>, ReadError> {
    let Some(slice) = partition
        .slice(view, offset, max_bytes, reader.limit(view))
        .await?
    else {
        return Ok(None);
    };
    let aborted = async |slice: LogSlice, length: usize| {
        if reader.is_read_committed() {
            aborted_locally(partition, view, slice, length, offset).await
        } else {
            Ok(Vec::new())
        }
    };
    // Only the first batch of a response may exceed the request's limit.
    if slice.length > max_bytes && !budget.is_empty() {
        if max_bytes == budget.left() {
            budget.fill();
        }
        return Ok(None);
    }
    // A follower rejects corrupt bytes that this process trusts, and asks for them again.
    let is_repeated =
        matches!(reader, Reader::Follower { id, .. } if partition.note_sent(*id, offset));
    let relay = match reader {
        Reader::Follower { id, .. } => call.services.relay.as_deref().zip(Some(*id)),
        Reader::Consumer { .. } => None,
    };
    let referring = relay.filter(|(relay, id)| relay.has_references(*id, partition.id()));
    let count =
        |read, sent| relay.inspect(|(relay, id)| relay.count(*id, partition.id(), read, sent));
    if !is_repeated
        && referring.is_none()
        && let Some(range) = without_disk_wait(|| slice.checked_in_cache()).unwrap_or(Ok(None))?
    {
        let aborted = aborted(slice, range.length).await?;
        budget.add(range.length);
        count(range.length, range.length);
        return Ok(Some(LocalRecords {
            records: Piece::File(range),
            aborted,
        }));
    }
    let Some(held) = budget.take(slice.length).await else {
        return Ok(None);
    };
    let bytes = partition.read_batches(slice.clone()).await?;
    if is_repeated {
        view.check_epochs(&slice, &bytes)?;
    }
    let aborted = aborted(slice, bytes.len()).await?;
    let read = bytes.len();
    budget.add(read);
    let bytes = match referring {
        Some((relay, id)) => relay.refer(id, partition.id(), &bytes),
        None => bytes,
    };
    count(read, bytes.len());
    Ok(Some(LocalRecords {
        records: held.until_dropped(bytes).into(),
        aborted,
    }))
}
