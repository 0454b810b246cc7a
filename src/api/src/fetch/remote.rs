//! Adds the remote records that have arrived to a response. Nothing here waits for the store.
//! Read next: `tiering/src/read`, which downloads the records.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::task::Poll;

use bytes::Bytes;
use strandline_coordinator::family_of;
use strandline_metadata::ClusterImage;
use strandline_node::limits::memory::Held;
use strandline_node::security::peer::ANONYMOUS;
use strandline_replica::partition::Partition;
use strandline_tiering::cache::FetchError;
use strandline_tiering::reader::RemoteRecords;
use strandline_tiering::streams::{PartitionRead, RemoteFetch};
use strandline_types::{EpochStart, NO_TIMESTAMP, Offset, Piece};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, emptied};
use tokio_util::sync::CancellationToken;

use super::aborted::{Aborted, aborted_locally, aborted_remotely};
use super::reader::Reader;
use super::reading::Reading;
use super::response_budget::ResponseBudget;
use crate::{CONSOLE_CLIENT_ID, Call};
use strandline_remote::Tier;

/// The remote reads of a request, once it has any.
#[derive(Default)]
pub(crate) struct RemoteReads(Option<RemoteFetch>);

impl RemoteReads {
    /// The first read names the reader and the token that ends it. A failure is counted and logged.
    pub fn read(
        &mut self,
        call: &Call,
        image: &ClusterImage,
        partition: &Partition,
        offset: Offset,
        max_bytes: usize,
        (reader, ended): (u64, &CancellationToken),
    ) -> Poll<Result<Option<RemoteRecords>, ErrorCode>> {
        let view = partition.view();
        let Some((tier, log)) = call
            .services
            .tier
            .as_ref()
            .zip(image.remote_state(partition.id()))
        else {
            return Poll::Ready(Ok(None));
        };
        let read = PartitionRead::new(
            partition.id(),
            log,
            view.epochs.entries(),
            offset..view.local_log_start_offset,
            max_bytes,
        );
        let tenant = || tenant_name(call, partition);
        let fetch = self
            .0
            .get_or_insert_with(|| tier.streams.fetch_for(reader, ended, tenant));
        fetch.read(&read).map_err(|error| {
            if let Some(suppressed) = tier.note_read_error(partition.id(), offset, &error) {
                let partition = &partition.topic_partition;
                tracing::warn!(%partition, offset, %error, suppressed, "a remote read failed");
            }
            remote_error(&error)
        })
    }

    /// The records below `offset` are delivered.
    pub fn advance(&self, partition: &Partition, offset: Offset) {
        if let Some(fetch) = &self.0 {
            fetch.advance(partition.id(), offset);
        }
    }

    /// Starts the read-ahead. A request calls this after its last read and [`Self::advance`].
    pub fn start_downloads(&self) {
        if let Some(fetch) = &self.0 {
            fetch.start_downloads();
        }
    }

    pub fn has_begun(&self) -> bool {
        self.0.is_some()
    }

    /// Cancel safe.
    pub async fn arrival(&mut self) {
        match &mut self.0 {
            Some(fetch) => fetch.arrival().await,
            None => std::future::pending().await,
        }
    }
}

/// Adds the records that have arrived, and starts the downloads for the next fetch.
pub(super) async fn read_remote(
    call: &Call,
    readings: &mut [Reading],
    reader: &Reader,
    budget: &mut ResponseBudget<'_>,
    remote: &mut RemoteReads,
) {
    add_arrived_records(call, readings, reader, budget, remote).await;
    remote.start_downloads();
}

async fn add_arrived_records(
    call: &Call,
    readings: &mut [Reading],
    reader: &Reader,
    budget: &mut ResponseBudget<'_>,
    remote: &mut RemoteReads,
) {
    if !readings.iter().any(|r| r.remote) {
        return;
    }
    let image = call.image();
    if !remote.has_begun() && call.client_id.as_str() == CONSOLE_CLIENT_ID {
        remote.0 = begin_search(call, readings);
    }
    let mut found = Vec::new();
    let mut bytes = 0;
    let budget_bytes = budget.left();
    // Every partition is read, even behind a full response: the scheduler takes the others for paused.
    for reading in readings.iter_mut().filter(|r| r.remote && !r.is_complete()) {
        let Some(partition) = reading.partition.clone() else {
            reading.response.error = ErrorCode::OffsetOutOfRange;
            continue;
        };
        let offset = reading.visit.request.fetch_offset;
        let left = budget_bytes.saturating_sub(bytes);
        let max_bytes = (reading.visit.request.max_bytes.max(0) as usize).min(budget.limit());
        let connection = (call.peer.connection_id(), call.peer.ended());
        let mut read = remote.read(call, &image, &partition, offset, max_bytes, connection);
        if left > 0 && matches!(&read, Poll::Ready(Ok(Some(records))) if records.bytes > left) {
            read = remote.read(call, &image, &partition, offset, left, connection);
        }
        // Only the first batch of a response may exceed its limit.
        let is_first = bytes == 0 && budget.is_empty();
        let read = match read {
            Poll::Ready(Ok(Some(records))) if reader.is_read_committed() => {
                aborted_remotely(&records.aborted_transactions, offset, records.next_offset)
                    .map(|aborted| (records, aborted))
                    .ok_or(ErrorCode::CorruptMessage)
            }
            Poll::Ready(Ok(Some(records))) => Ok((records, Vec::new())),
            Poll::Ready(Ok(None)) if !remote.has_begun() => Err(ErrorCode::OffsetOutOfRange),
            Poll::Ready(Ok(None)) => {
                let local = behind_gap(&image, reading, reader, max_bytes.min(left)).await;
                local
                    .map(|(bytes, aborted)| {
                        (
                            RemoteRecords {
                                bytes: bytes.len(),
                                slices: vec![bytes],
                                next_offset: offset,
                                ..RemoteRecords::default()
                            },
                            aborted,
                        )
                    })
                    .ok_or(ErrorCode::OffsetOutOfRange)
            }
            Poll::Ready(Err(error)) => Err(error),
            Poll::Pending => continue,
        };
        match read {
            Ok((records, aborted)) if records.bytes > 0 && (is_first || records.bytes <= left) => {
                bytes += records.bytes;
                found.push((&mut reading.response, partition, records, aborted));
            }
            Ok(_) => {}
            Err(error) => reading.response.error = error,
        }
    }
    if bytes == 0 {
        return;
    }
    let Some(held) = budget.take(bytes).await else {
        return;
    };
    budget.add(bytes);
    for (response, partition, records, aborted) in found {
        remote.advance(&partition, records.next_offset);
        call.services
            .traffic
            .count_remote_read(partition.id().topic_id, records.bytes);
        response.records = records.slices.into_iter().map(Piece::Bytes).collect();
        if reader.is_read_committed() {
            response.aborted_transactions = Some(aborted);
        }
    }
    hold_by_last(readings, held);
}

/// The application that shares the read-ahead memory with others. Its readers have many addresses
/// and numbered client ids. Without a principal, only the topic tells librdkafka's clients apart.
fn tenant_name(call: &Call, partition: &Partition) -> String {
    match call.peer.principal.as_str() {
        ANONYMOUS => format!(
            "{ANONYMOUS} with client id \"{}\" on topic {}",
            family_of(call.client_id.as_str()),
            family_of(&partition.topic_partition.topic),
        ),
        principal => principal.to_owned(),
    }
}

/// The fetches of the console have no connection in common, and seldom return to a partition that they have left.
fn begin_search(call: &Call, readings: &[Reading]) -> Option<RemoteFetch> {
    let offsets: HashMap<_, _> = readings
        .iter()
        .filter_map(|reading| {
            Some((
                reading.partition.as_ref()?.id(),
                reading.visit.request.fetch_offset,
            ))
        })
        .collect();
    let search = (
        call.peer.principal.as_str(),
        &call.peer.host,
        offsets.keys().map(|id| id.topic_id).min()?,
    );
    let fetch = call.services.tier.as_ref()?.streams.fetch_for(
        reader_id(search),
        &call.services.node.stopping,
        || format!("{} in the console", call.peer.principal),
    );
    fetch.keep_only(&offsets);
    Some(fetch)
}

/// The id of a reader that is no connection. Two readers with one id would only share their memory.
pub(crate) fn reader_id(name: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}

/// Frees the memory when the last remote slice of the response has been written.
fn hold_by_last(readings: &mut [Reading], held: Held) {
    let slices = readings.iter_mut().filter(|r| r.remote);
    let last = slices.filter_map(|r| r.response.records.last_mut()).last();
    if let Some(Piece::Bytes(last)) = last {
        *last = held.until_dropped(std::mem::take(last));
    }
}

/// The local records after a gap at the end of the remote segments. No replica has the requested
/// offset, as after compaction.
async fn behind_gap(
    image: &ClusterImage,
    reading: &Reading,
    reader: &Reader,
    max_bytes: usize,
) -> Option<(Bytes, Aborted)> {
    let partition = reading.partition.as_ref()?;
    let (view, offset) = (partition.view(), reading.visit.request.fetch_offset);
    let lineage = view.epochs.entries();
    let at = Tier::end_of_remote_range(image, partition.id(), lineage, offset);
    if at <= offset || at < view.local_log_start_offset {
        return None;
    }
    match partition
        .slice(&view, at, max_bytes, reader.limit(&view))
        .await
    {
        Ok(Some(slice)) => {
            let bytes = partition.read_batches(slice.clone()).await.ok()?;
            let aborted = aborted_locally(partition, &view, slice, bytes.len(), at)
                .await
                .ok()?;
            Some((bytes, aborted))
        }
        Ok(None) if at <= reader.limit(&view) => Some((end_of_gap(at, lineage), Vec::new())),
        Ok(None) => Some((Bytes::new(), Vec::new())),
        Err(_) => None,
    }
}

/// An empty batch at the last offset of a gap, as compaction leaves one. Without it, a consumer
/// would never reach the end of a log that has no record behind the gap.
fn end_of_gap(end_offset: Offset, lineage: &[EpochStart]) -> Bytes {
    let base_offset = end_offset.saturating_sub(1);
    let header = BatchHeader {
        base_offset,
        batch_length: 0,
        partition_leader_epoch: EpochStart::epoch_at(lineage, base_offset)
            .map_or(-1, |epoch| epoch.0),
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: NO_TIMESTAMP,
        max_timestamp: NO_TIMESTAMP,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
    };
    emptied(&header).into()
}

/// Corrupt bytes are reported as such. An error of the store makes the client retry.
pub(crate) fn remote_error(error: &FetchError) -> ErrorCode {
    match error {
        // The leader rebuilds a lost page.
        FetchError::Store { .. } | FetchError::Missing { .. } | FetchError::Page { .. } => {
            ErrorCode::KafkaStorageError
        }
        FetchError::Corrupt { .. } | FetchError::Side { .. } | FetchError::OutOfBounds { .. } => {
            ErrorCode::CorruptMessage
        }
    }
}
