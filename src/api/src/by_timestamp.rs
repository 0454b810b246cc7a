//! Look-up of the offset for a timestamp over both tiers: the cold one up to where the local log begins, then the local
//! one.
//!
//! The answer is the record that a scan from the log start would find first. The log start may lie inside a batch, in
//! either tier.

use std::cmp::Reverse;
use std::sync::Arc;

use bytes::Bytes;
use strandline_log::{FoundTimestamp, LeaderEpochs, LogError, LogView};
use strandline_replica::partition::Partition;
use strandline_types::{LeaderEpoch, Offset, RemoteLogSegmentMetadata, TimestampMs};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, Records};

use super::Call;
use super::fetch::remote_error;
use strandline_remote::Tier;

/// Offset, timestamp and the epoch that wrote the record.
pub type OffsetAndTimestamp = (i64, i64, i32);
pub const NOTHING: OffsetAndTimestamp = (-1, -1, -1);

/// The first record at or above a timestamp, below `limit`.
pub async fn find_timestamp(
    call: &Call,
    partition: &Arc<Partition>,
    view: &Arc<LogView>,
    at: TimestampMs,
    limit: Offset,
) -> Result<OffsetAndTimestamp, ErrorCode> {
    if let Some(tier) = &call.services.tier {
        // Where the largest timestamp is not known, the segment is searched.
        let is_older = |s: &RemoteLogSegmentMetadata| (0..at).contains(&s.max_timestamp_ms);
        for entry in cold_entries(call, partition, view) {
            if is_older(&entry) {
                continue;
            }
            for segment in segments_of(tier, &entry).await? {
                if is_older(&segment) {
                    continue;
                }
                let cold = ColdSegment::new(call, tier, &segment, view);
                if let Some(found) = cold.first_at_or_above(at).await? {
                    return Ok(found);
                }
            }
        }
    }
    let (searching, start) = (view.clone(), view.local_log_start_offset);
    let found = off_reactor(call, partition, move || {
        searching.find_timestamp(at, start, limit)
    })
    .await?;
    Ok(found_locally(view, found))
}

/// The record with the largest timestamp below `limit`; of several, the first.
pub async fn find_max_timestamp(
    call: &Call,
    partition: &Arc<Partition>,
    view: &Arc<LogView>,
    limit: Offset,
) -> Result<OffsetAndTimestamp, ErrorCode> {
    let (searching, start) = (view.clone(), view.local_log_start_offset);
    let local = off_reactor(call, partition, move || {
        searching.find_max_timestamp(start, limit)
    })
    .await?;
    let mut best = found_locally(view, local);
    let Some(tier) = &call.services.tier else {
        return Ok(best);
    };
    // All cold records come before all local ones, so of equal timestamps the cold one wins.
    let is_older = |s: &RemoteLogSegmentMetadata, best: OffsetAndTimestamp| {
        (0..best.1).contains(&s.max_timestamp_ms)
    };
    let mut entries = cold_entries(call, partition, view);
    entries.sort_by_key(|s| Reverse(s.max_timestamp_ms));
    for entry in entries {
        if is_older(&entry, best) {
            continue;
        }
        let mut segments = segments_of(tier, &entry).await?;
        segments.sort_by_key(|s| Reverse(s.max_timestamp_ms));
        for segment in segments {
            if is_older(&segment, best) {
                continue;
            }
            let found = ColdSegment::new(call, tier, &segment, view)
                .largest()
                .await?;
            if let Some(found) = found
                && (found.1, Reverse(found.0)) > (best.1, Reverse(best.0))
            {
                best = found;
            }
        }
    }
    Ok(best)
}

/// The segments of an entry of the cold tier; those of a page are read.
async fn segments_of(
    tier: &Tier,
    entry: &RemoteLogSegmentMetadata,
) -> Result<Vec<RemoteLogSegmentMetadata>, ErrorCode> {
    let segments = tier.segments_of(entry).await;
    segments.map_err(|error| {
        if let Some(suppressed) = tier.read_failed(entry.partition) {
            tracing::warn!(page = %entry.id, %error, suppressed, "a lookup by timestamp failed in remote storage");
        }
        remote_error(&error)
    })
}

/// The entries of the cold tier with records between the log start and the local log, in order.
fn cold_entries(
    call: &Call,
    partition: &Partition,
    view: &LogView,
) -> Vec<RemoteLogSegmentMetadata> {
    let image = call.image();
    let Some(log) = image.remote_log(partition.id()) else {
        return Vec::new();
    };
    let cold = view.log_start_offset..view.local_log_start_offset;
    log.readable()
        .filter(|s| s.end_offset > cold.start && s.base_offset < cold.end)
        .cloned()
        .collect()
}

/// Runs a search that reads files.
async fn off_reactor<T: Send + 'static>(
    call: &Call,
    partition: &Partition,
    search: impl FnOnce() -> Result<T, LogError> + Send + 'static,
) -> Result<T, ErrorCode> {
    // The turn lasts until the search ends or hangs with its disk, even if the caller is cancelled.
    let turn = call.lanes().timestamp_lookups.take(&call.peer).await;
    let turn = Arc::new(tokio::sync::Mutex::new(Some(turn)));
    let held = turn.clone();
    let searching = partition.on_read_thread(move || {
        let found = search();
        drop(held);
        found
    });
    let found = searching.await.flatten();
    drop(turn.lock().await.take());
    found.map_err(
        |error| match partition.report_read("a lookup by timestamp", &error) {
            Some(_) => ErrorCode::KafkaStorageError,
            // Clients retry it at once.
            None => ErrorCode::NotLeaderOrFollower,
        },
    )
}

fn found_locally(view: &LogView, found: Option<FoundTimestamp>) -> OffsetAndTimestamp {
    found.map_or(NOTHING, |f| {
        let epoch = view.epochs.epoch_of(f.offset).map_or(-1, |e| e.0);
        (f.offset, f.timestamp_ms, epoch)
    })
}

/// A remote segment, as far as it lies between the log start and the local log.
struct ColdSegment<'a> {
    call: &'a Call,
    tier: &'a Tier,
    segment: &'a RemoteLogSegmentMetadata,
    start: Offset,
    end: Offset,
    /// The leader's: records of another history do not count.
    lineage: &'a LeaderEpochs,
}

impl<'a> ColdSegment<'a> {
    fn new(
        call: &'a Call,
        tier: &'a Tier,
        segment: &'a RemoteLogSegmentMetadata,
        view: &'a LogView,
    ) -> Self {
        Self {
            call,
            tier,
            segment,
            start: view.log_start_offset,
            end: view.local_log_start_offset.min(segment.end_offset),
            lineage: &view.epochs,
        }
    }

    async fn first_at_or_above(
        &self,
        at: TimestampMs,
    ) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        let mut from = self.start;
        // A batch may have its timestamp in records below the log start; the search then continues behind the batch.
        while let Some(batch) = self.batch(at, from).await? {
            let is_first = move |record: OffsetAndTimestamp, found: Option<_>| {
                found.is_none() && record.1 >= at
            };
            if let Some(found) = self.choose(batch.clone(), None, is_first).await? {
                return Ok(Some(found));
            }
            from = next_offset(&batch)?;
        }
        Ok(None)
    }

    async fn largest(&self) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        if self.segment.max_timestamp_ms >= 0 {
            let known = self
                .first_at_or_above(self.segment.max_timestamp_ms)
                .await?;
            if known.is_some() {
                return Ok(known);
            }
        }
        // The record with the largest timestamp is below the log start. Look at each batch whose timestamps exceed the
        // best so far.
        let (mut from, mut best) = (self.start, None::<OffsetAndTimestamp>);
        loop {
            let above = best.map_or(0, |b| b.1.saturating_add(1));
            let Some(batch) = self.batch(above, from).await? else {
                return Ok(best);
            };
            let is_later = |record: OffsetAndTimestamp, best: Option<OffsetAndTimestamp>| {
                record.1 >= 0 && best.is_none_or(|b| record.1 > b.1)
            };
            best = self.choose(batch.clone(), best, is_later).await?;
            from = next_offset(&batch)?;
        }
    }

    /// The first batch with records from `from` on that may have one at or above `at`.
    async fn batch(&self, at: TimestampMs, from: Offset) -> Result<Option<Bytes>, ErrorCode> {
        if from >= self.end {
            return Ok(None);
        }
        let batch = self.tier.find_timestamp(self.segment, at, from).await;
        batch.map_err(|error| {
            if let Some(suppressed) = self.tier.read_failed(self.segment.partition) {
                tracing::warn!(segment = %self.segment.id, %error, suppressed, "a lookup by timestamp failed in remote storage");
            }
            remote_error(&error)
        })
    }

    /// Of the records of a batch that count, each one that `is_better` replaces `chosen`.
    async fn choose(
        &self,
        batch: Bytes,
        mut chosen: Option<OffsetAndTimestamp>,
        is_better: impl Fn(OffsetAndTimestamp, Option<OffsetAndTimestamp>) -> bool + Send + 'static,
    ) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        let offsets = self.start..self.end;
        let lineage = self.lineage.clone();
        let walk = move || {
            let header = BatchHeader::decode(&batch).map_err(|_| ErrorCode::CorruptMessage)?;
            let mut records =
                Records::new(header, &batch).map_err(|_| ErrorCode::CorruptMessage)?;
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            while let Some(record) = records.next_view().map_err(|_| ErrorCode::CorruptMessage)? {
                let counts = offsets.contains(&record.offset)
                    && lineage.epoch_of(record.offset) == Some(epoch);
                let found = (record.offset, record.timestamp, epoch.0);
                if counts && is_better(found, chosen) {
                    chosen = Some(found);
                }
            }
            Ok(chosen)
        };
        let lookups = &self.call.lanes().timestamp_lookups;
        let walked = lookups.run(&self.call.peer, walk).await;
        walked.unwrap_or(Err(ErrorCode::UnknownServerError))
    }
}

fn next_offset(batch: &[u8]) -> Result<Offset, ErrorCode> {
    let header = BatchHeader::decode(batch).map_err(|_| ErrorCode::CorruptMessage)?;
    Ok(header.end_offset())
}
