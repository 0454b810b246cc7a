//! Large compressed batches are checked on blocking threads, a few at a time: a few bytes can come out as hundreds of megabytes,
//! and a decoder may hold a window of that size. Batches of ordinary size are checked where they arrive, because two changes of
//! threads cost more than the check. While all turns of large batches are taken, batches of a few megabytes have their own.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_replica::partition::Partition;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, DecompressionLimits};
use strandline_wire::compression::Compression;
use strandline_wire::produce::ProducePartitionResponse;
use tokio::sync::Semaphore;
use tokio::task::JoinError;

use super::Call;
use super::validation::{Validated, decompression_limits, validate, validate_small};

/// Bytes that may come out of a compressed batch that is checked where it arrived: a millisecond's work for the slowest codec.
const MOST_PLAIN_BYTES: u64 = 512 << 10;

/// The same for a batch that overtakes large ones. The clients' default limits keep a batch below this.
const MEDIUM_PLAIN_BYTES: u64 = 4 << 20;
/// The time of a check that counts as one of the 128 operations after which Tokio runs other tasks.
const OPERATION: Duration = Duration::from_micros(20);

/// Checks a batch against its topic's rules. Large compressed ones wait for a turn.
pub(crate) async fn validated(
    call: &Call,
    partition: &Arc<Partition>,
    records: Bytes,
) -> Validated {
    let is_compressed = !is_plain(&records);
    let limits = if is_compressed {
        decompression_limits(call, partition)
    } else {
        DecompressionLimits::WIDEST
    };
    if !is_recompressed(partition, &records) {
        let began = is_compressed.then(Instant::now);
        if let Some(checked) = validate_small(partition, &records, limits, MOST_PLAIN_BYTES) {
            if let Some(began) = began {
                count_as_operations(began.elapsed()).await;
            }
            return checked;
        }
    }
    // Boxed: every produce request would otherwise carry the state of this wait.
    let checked = Box::pin(validated_in_turn(call, partition.clone(), records, limits)).await;
    checked.unwrap_or_else(|error| {
        let code = ErrorCode::UnknownServerError;
        let failed = ProducePartitionResponse::error(0, code, Some(error.to_string()));
        Err(Box::new(failed))
    })
}

/// One request can have thousands of small batches, and nothing else makes it yield between them.
async fn count_as_operations(mut spent: Duration) {
    for _ in 0..128 {
        tokio::task::coop::consume_budget().await;
        spent = spent.saturating_sub(OPERATION);
        if spent.is_zero() {
            return;
        }
    }
}

async fn validated_in_turn(
    call: &Call,
    partition: Arc<Partition>,
    records: Bytes,
    limits: DecompressionLimits,
) -> Result<Validated, JoinError> {
    let lanes = call.lanes();
    if !lanes.large_batches.has_free_turn() && records.len() as u64 <= MEDIUM_PLAIN_BYTES {
        let partition = partition.clone();
        let records = records.clone();
        let check = move || validate_small(&partition, &records, limits, MEDIUM_PLAIN_BYTES);
        if let Some(checked) = lanes.medium_batches.run(&call.peer, check).await? {
            return Ok(checked);
        }
    }
    let turn = lanes.large_batches.take(&call.peer).await;
    let check = move || {
        let _turn = turn;
        validate(&partition, &records, limits)
    };
    // Dead letters are built within the same turns.
    in_turn(&call.services.memory.codecs, check).await
}

/// Runs `work` on a blocking thread when one of the `turns` is free.
pub(crate) async fn in_turn<T: Send + 'static>(
    turns: &Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    // Never closed, so a turn always comes.
    let _turn = turns.acquire().await;
    tokio::task::spawn_blocking(work).await
}

fn is_plain(records: &[u8]) -> bool {
    BatchHeader::decode(records).is_ok_and(|header| {
        let codec = Compression::from_attributes(header.attributes);
        matches!(codec, Ok(Compression::None))
    })
}

/// Whether the topic may want another codec than the batch has.
fn is_recompressed(partition: &Partition, records: &[u8]) -> bool {
    match partition.config().compression_type.as_str() {
        "producer" => false,
        "uncompressed" => !is_plain(records),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn compressed_batches_are_checked_in_turns() {
        let turns = Semaphore::new(2);
        let (now, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let work = |number: usize| {
            let (now, most) = (now.clone(), most.clone());
            move || {
                most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                std::thread::yield_now();
                now.fetch_sub(1, Ordering::SeqCst);
                number
            }
        };
        let all = join_all((0..200).map(|number| in_turn(&turns, work(number)))).await;
        let all: Vec<usize> = all.into_iter().map(Result::unwrap).collect();
        assert_eq!(all, (0..200).collect::<Vec<_>>());
        assert!(most.load(Ordering::SeqCst) <= 2);
    }
}
