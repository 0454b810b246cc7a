//! Reads batches for a share group or for the broker itself from either tier, and tells which of them can be delivered.

use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use strandline_coordinator::share::{BatchSpan, ReadBatches};
use strandline_log::{
    AbortedTransaction, LogView, ReadError, decode_transaction_index, read_exact_at,
    without_disk_wait,
};
use strandline_node::limits::memory::Held;
use strandline_replica::partition::Partition;
use strandline_tiering::reader::RemoteRecords;
use strandline_types::{FileRange, Offset, Piece};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, split_batches};

use crate::Call;
use crate::fetch::RemoteReads;
use strandline_remote::Tier;

/// The size of a remote read. The number of records in it is not known beforehand.
pub(crate) const REMOTE_BYTES: usize = 1 << 20;
/// With smaller batches, a copy of the records costs less than a read of each header.
const MIN_BYTES_PER_HEADER: usize = 4 << 10;
/// The first records of a response wait this long for memory before the fetch looks again.
const MEMORY_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct ReadRequest {
    /// From the first available record to the high watermark or the last stable offset.
    pub offsets: Range<Offset>,
    pub max_records: i64,
    pub max_bytes: usize,
    /// The first batch of a response may exceed `max_bytes`.
    pub is_first: bool,
    pub is_read_committed: bool,
    /// The members of a group share their remote streams.
    pub remote_reader: u64,
}

impl ReadRequest {
    /// The first batch is wanted even behind a gap.
    fn wants(&self, position: usize, header: &BatchHeader) -> bool {
        let wanted_end = self.offsets.start.saturating_add(self.max_records);
        header.base_offset < self.offsets.end && (position == 0 || header.base_offset < wanted_end)
    }
}

pub(crate) struct Read {
    records: Piece,
    pub batches: ReadBatches,
    /// The position in `records` at which each batch ends.
    ends: Vec<usize>,
}

impl Read {
    pub fn into_records(self) -> Piece {
        self.records
    }

    /// The batches that have any of these offsets.
    pub fn into_batches_of(self, offsets: RangeInclusive<Offset>) -> Piece {
        let spans = || self.batches.batches.iter().zip(&self.ends);
        let before = spans().take_while(|(batch, _)| batch.offsets.end <= *offsets.start());
        let start = before.last().map_or(0, |(_, end)| *end);
        let last = spans().find(|(batch, _)| batch.offsets.end > *offsets.end());
        let end = last.map_or(self.records.len(), |(_, end)| *end);
        match self.records {
            Piece::Bytes(bytes) => bytes.slice(start..end).into(),
            Piece::File(range) => Piece::File(FileRange {
                position: range.position + start as u64,
                length: end - start,
                ..range
            }),
        }
    }
}

/// Waits for remote records, and returns at least the first offset.
pub(crate) async fn read_now(
    call: &Call,
    partition: &Partition,
    request: ReadRequest,
) -> Result<Read, &'static str> {
    let mut remote = RemoteReads::default();
    loop {
        let result = read(
            call,
            partition,
            &partition.view(),
            request.clone(),
            &mut remote,
        )
        .await;
        remote.start_downloads();
        match result {
            Poll::Pending => remote.arrival().await,
            Poll::Ready(Ok(Some(read))) if read.batches.offsets.end > request.offsets.start => {
                return Ok(read);
            }
            Poll::Ready(Ok(_)) => return Err("no memory is free, or the log has just changed"),
            Poll::Ready(Err(error)) => return Err(error.message()),
        }
    }
}

/// Blocks.
pub(crate) fn into_bytes(piece: Piece) -> std::io::Result<Bytes> {
    match piece {
        Piece::Bytes(bytes) => Ok(bytes),
        Piece::File(range) => {
            let mut bytes = vec![0; range.length];
            range.file.read_exact_at(&mut bytes, range.position)?;
            Ok(bytes.into())
        }
    }
}

/// `None` means that this attempt has nothing, and another one may. Remote records can be pending.
pub(super) async fn read(
    call: &Call,
    partition: &Partition,
    view: &Arc<LogView>,
    request: ReadRequest,
    remote: &mut RemoteReads,
) -> Poll<Result<Option<Read>, ErrorCode>> {
    if request.offsets.start < view.local_log_start_offset {
        return read_remote(call, partition, view, &request, remote).await;
    }
    Poll::Ready(match read_local(call, partition, view, &request).await {
        Ok(read) => Ok(read),
        Err(ReadError::OffsetOutOfRange { .. }) => Ok(None),
        Err(ReadError::Log(error)) => partition
            .report_read("a share fetch", &error)
            .map_or(Ok(None), Err),
    })
}

async fn read_local(
    call: &Call,
    partition: &Partition,
    view: &Arc<LogView>,
    request: &ReadRequest,
) -> Result<Option<Read>, ReadError> {
    let Range { start, end } = request.offsets;
    let Some(mut slice) = partition.slice(view, start, request.max_bytes, end).await? else {
        return Ok(Some(without_batches(start..end)));
    };
    let last_wanted = start.saturating_add(request.max_records - 1);
    if last_wanted < end
        && let Some(last) = partition.slice(view, last_wanted, 1, end).await?
        && Arc::ptr_eq(&last.segment, &slice.segment)
    {
        slice.length = slice
            .length
            .min(last.position.saturating_sub(slice.position) as usize + last.length);
    }
    if slice.length == 0 {
        return Ok(Some(without_batches(start..start)));
    }
    let fits = request.is_first || slice.length <= request.max_bytes;
    let cached = without_disk_wait(|| slice.checked_in_cache()).unwrap_or(Ok(None))?;
    let cached = cached.filter(|_| fits);
    let (records, headers) = if let Some(found) =
        cached.and_then(|range| without_disk_wait(|| cached_batches(range, request))?)
    {
        found
    } else {
        let Some(held) = take_memory(call, request, slice.length).await else {
            return Ok(None);
        };
        let bytes = held.until_dropped(partition.read_batches(slice).await?);
        let headers = headers(&bytes, request);
        (bytes.into(), headers)
    };
    let mut aborted = Vec::new();
    if request.is_read_committed && view.has_aborted_transactions() {
        let view = view.clone();
        let until = end_offset(&headers, start);
        let read = move || view.aborted_transactions(start, until);
        aborted = partition.on_read_thread(read).await??;
    }
    Ok(Some(classify(records, &headers, start, &aborted)))
}

/// Reads only the headers of batches that are in the page cache. `None` if the records should be copied.
fn cached_batches(
    range: FileRange,
    request: &ReadRequest,
) -> Option<(Piece, Vec<(usize, BatchHeader)>)> {
    let (mut headers, mut at, mut bytes) = (Vec::new(), 0, [0; BATCH_HEADER_BYTES]);
    while at < range.length {
        read_exact_at(&range.file, &mut bytes, range.position + at as u64).ok()?;
        let header = BatchHeader::decode(&bytes).ok()?;
        if !request.wants(at, &header) {
            break;
        }
        headers.push((at, header));
        at += header.size();
        // A few small batches, such as transaction markers, may come first.
        if at > range.length || headers.len() > 4 + at / MIN_BYTES_PER_HEADER {
            return None;
        }
    }
    Some((Piece::File(range), headers))
}

pub(super) fn remote_records(
    call: &Call,
    partition: &Partition,
    offset: Offset,
    max_bytes: usize,
    reader: u64,
    remote: &mut RemoteReads,
) -> Poll<Result<Option<RemoteRecords>, ErrorCode>> {
    let node = &call.services.node;
    remote.read(
        call,
        &node.quorum.image(),
        partition,
        offset,
        max_bytes,
        (reader, &node.stopping),
    )
}

async fn read_remote(
    call: &Call,
    partition: &Partition,
    view: &LogView,
    request: &ReadRequest,
    remote: &mut RemoteReads,
) -> Poll<Result<Option<Read>, ErrorCode>> {
    let image = call.image();
    let start = request.offsets.start;
    let max_bytes = request.max_bytes.min(REMOTE_BYTES);
    let Some(records) = ready!(remote_records(
        call,
        partition,
        start,
        max_bytes,
        request.remote_reader,
        remote
    ))?
    else {
        // Remote storage may end in offsets that no replica has, as after compaction. Any other
        // missing offset is an error, and is never skipped.
        let end = Tier::end_of_remote_range(&image, partition.id(), view.epochs.entries(), start);
        let is_gap = remote.has_begun() && end > start && end >= view.local_log_start_offset;
        return Poll::Ready(
            is_gap
                .then(|| Some(without_batches(start..view.local_log_start_offset)))
                .ok_or(ErrorCode::KafkaStorageError),
        );
    };
    let Some(held) = take_memory(call, request, records.bytes).await else {
        return Poll::Ready(Ok(None));
    };
    let bytes = held.until_dropped(match records.slices.as_slice() {
        [whole] => whole.clone(),
        parts => parts.concat().into(),
    });
    let aborted = request
        .is_read_committed
        .then(|| decode_transaction_index(&records.aborted_transactions));
    let aborted = aborted
        .unwrap_or(Some(Vec::new()))
        .ok_or(ErrorCode::CorruptMessage)?;
    let headers = headers(&bytes, request);
    Poll::Ready(Ok(Some(classify(bytes.into(), &headers, start, &aborted))))
}

async fn take_memory(call: &Call, request: &ReadRequest, bytes: usize) -> Option<Held> {
    let budget = &call.services.memory.answers.records;
    let holder = call.peer.holder();
    if request.is_first {
        tokio::time::timeout(MEMORY_WAIT, budget.take_for(holder, bytes))
            .await
            .ok()
    } else {
        (bytes <= request.max_bytes).then(|| budget.try_take_for(holder, bytes))?
    }
}

fn without_batches(offsets: Range<Offset>) -> Read {
    Read {
        records: Bytes::new().into(),
        batches: ReadBatches {
            offsets,
            batches: Vec::new(),
        },
        ends: Vec::new(),
    }
}

/// The wanted batches, each with its position.
fn headers(bytes: &[u8], request: &ReadRequest) -> Vec<(usize, BatchHeader)> {
    let all = split_batches(bytes).map_while(Result::ok);
    all.take_while(|(at, header)| request.wants(*at, header))
        .collect()
}

/// The end of the last batch; `start` if there is none.
fn end_offset(headers: &[(usize, BatchHeader)], start: Offset) -> Offset {
    headers.last().map_or(start, |(_, last)| last.end_offset())
}

fn classify(
    records: Piece,
    headers: &[(usize, BatchHeader)],
    start: Offset,
    aborted: &[AbortedTransaction],
) -> Read {
    let end = end_offset(headers, start);
    let aborted: Vec<_> = aborted
        .iter()
        .filter(|each| each.overlaps(start, end))
        .collect();
    let is_aborted = |header: &BatchHeader| {
        let holds = |each: &&AbortedTransaction| {
            each.producer_id == header.producer_id
                && (each.first_offset..=each.last_offset).contains(&header.base_offset)
        };
        header.is_transactional() && aborted.iter().any(holds)
    };
    let batches = headers.iter().map(|(_, header)| BatchSpan {
        offsets: header.base_offset..header.end_offset(),
        is_deliverable: !header.is_control() && header.record_count > 0 && !is_aborted(header),
    });
    Read {
        records,
        batches: ReadBatches {
            offsets: start..end,
            batches: batches.collect(),
        },
        ends: headers
            .iter()
            .map(|(at, header)| at + header.size())
            .collect(),
    }
}
