//! Lookup of the offset for a timestamp over both tiers: the remote segments up to where the local log
//! begins, then the local log.
//!
//! The result is the record that a scan from the log start would find first. The log start may lie inside a batch, in
//! either tier. Read next: `remote.rs`, and `src/remote/src/time_lookup` for the search within a segment.

mod remote;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_log::{FoundTimestamp, LogError, LogView};
use strandline_metadata::RemoteLogImage;
use strandline_metadata::config::keys;
use strandline_replica::partition::Partition;
use strandline_types::{NO_TIMESTAMP, Offset, RemoteLogSegmentMetadata, TimestampMs};
use strandline_wire::ErrorCode;

use super::Call;
use remote::RemoteSearch;

/// Offset, timestamp and the epoch that wrote the record.
pub type OffsetAndTimestamp = (i64, i64, i32);
pub const NOTHING: OffsetAndTimestamp = (-1, -1, -1);
/// A response leaves a tenth of the timeout early, and at most so much.
const MAX_TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// The places in which a lookup may search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The local log, the metadata, and the results of earlier lookups.
    Broker,
    /// Also the object store.
    Store,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LookupError {
    Failed(ErrorCode),
    /// The lookup must be repeated with [`Reach::Store`].
    NeedsStore,
}

impl LookupError {
    /// A lookup that still needs the store at its response has run out of time.
    pub(crate) fn code(self) -> ErrorCode {
        match self {
            Self::Failed(code) => code,
            Self::NeedsStore => ErrorCode::RequestTimedOut,
        }
    }
}

impl From<ErrorCode> for LookupError {
    fn from(code: ErrorCode) -> Self {
        Self::Failed(code)
    }
}

/// Runs lookups for a request that `began` then, until its timeout or until its client leaves. A
/// `timeout_ms` of 0 names none. Dropping the lookups ends their GETs.
pub(crate) async fn within_timeout<T>(
    call: &Call,
    timeout_ms: i32,
    began: Instant,
    lookups: impl Future<Output = T>,
) -> Option<T> {
    let key = keys::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS;
    let default_ms = call.services.node.config().number_of(key);
    let wait = store_wait(timeout_ms, default_ms).saturating_sub(began.elapsed());
    let lookups = call.peer.ended().run_until_cancelled(lookups);
    tokio::time::timeout(wait, lookups).await.ok().flatten()
}

/// Kafka uses the request's timeout, which versions before 10 lack, or else the setting. Java's
/// consumer names its own `request.timeout.ms`, and would miss a response at the end of that time.
fn store_wait(timeout_ms: i32, default_ms: i64) -> Duration {
    let ms = if timeout_ms > 0 {
        i64::from(timeout_ms)
    } else {
        default_ms
    };
    let timeout = Duration::from_millis(ms.max(0) as u64);
    timeout.saturating_sub((timeout / 10).min(MAX_TIMEOUT_MARGIN))
}

/// The first record at or above a timestamp, below `limit`.
pub async fn find_timestamp(
    call: &Call,
    partition: &Arc<Partition>,
    view: &Arc<LogView>,
    at: TimestampMs,
    limit: Offset,
    reach: Reach,
) -> Result<OffsetAndTimestamp, LookupError> {
    let log = call.image().remote_log(partition.id()).cloned();
    if let Some((tier, log)) = call.services.tier.as_ref().zip(log) {
        let mut search = RemoteSearch::new(call, tier, view, reach);
        let mut earlier_ms = NO_TIMESTAMP;
        for entry in remote_entries(&log, view) {
            if !is_older(entry, at)
                && let Some(found) = search.first_from(entry, at, earlier_ms).await?
            {
                return Ok(found);
            }
            earlier_ms = entry.max_timestamp_ms;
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
    reach: Reach,
) -> Result<OffsetAndTimestamp, LookupError> {
    let (searching, start) = (view.clone(), view.local_log_start_offset);
    let local = off_reactor(call, partition, move || {
        searching.find_max_timestamp(start, limit)
    })
    .await?;
    let mut best = found_locally(view, local);
    let log = call.image().remote_log(partition.id()).cloned();
    let Some((tier, log)) = call.services.tier.as_ref().zip(log) else {
        return Ok(best);
    };
    let mut search = RemoteSearch::new(call, tier, view, reach);
    let mut entries = remote_entries(&log, view);
    entries.sort_by_key(|s| Reverse(s.max_timestamp_ms));
    for entry in entries {
        if !is_beaten(entry, best) {
            best = later_of(best, search.largest(entry).await?);
        }
    }
    Ok(best)
}

/// Of equal timestamps the lower offset wins, so an entry behind the best record must exceed it.
fn is_beaten(entry: &RemoteLogSegmentMetadata, best: OffsetAndTimestamp) -> bool {
    let is_behind = entry.base_offset > best.0;
    is_older(entry, best.1.saturating_add(i64::from(is_behind)))
}

fn later_of(best: OffsetAndTimestamp, found: Option<OffsetAndTimestamp>) -> OffsetAndTimestamp {
    let later = found.filter(|found| (found.1, Reverse(found.0)) > (best.1, Reverse(best.0)));
    later.unwrap_or(best)
}

/// Whether all records of an entry are older than `at`. Where the largest timestamp is not known, the entry is searched.
fn is_older(entry: &RemoteLogSegmentMetadata, at: TimestampMs) -> bool {
    entry.is_gap() || (0..at).contains(&entry.max_timestamp_ms)
}

/// The entries with records between the log start and the local log, in order.
fn remote_entries<'a>(
    log: &'a RemoteLogImage,
    view: &LogView,
) -> Vec<&'a RemoteLogSegmentMetadata> {
    let remote = view.log_start_offset..view.local_log_start_offset;
    log.readable()
        .filter(|s| !remote.is_empty() && s.end_offset > remote.start && s.base_offset < remote.end)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_the_store_ends_before_the_timeout_of_the_request_or_of_the_broker() {
        for (timeout_ms, default_ms, wait_ms) in [
            (30_000, 5, 29_000),
            (1000, 30_000, 900),
            (0, 2000, 1800),
            (-1, 30_000, 29_000),
            (0, i64::MAX, i64::MAX as u64 - 1000),
        ] {
            let wait = store_wait(timeout_ms, default_ms);
            assert_eq!(wait, Duration::from_millis(wait_ms));
        }
    }
}
