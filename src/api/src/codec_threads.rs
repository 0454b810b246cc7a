//! Large compressed batches are checked on blocking threads, a few at a time: a few bytes can come out as hundreds of megabytes,
//! and a decoder may hold a window of that size. Batches of ordinary size are checked where they arrive, because two changes of
//! threads cost more than the check.

use std::sync::Arc;

use bytes::Bytes;
use strandline_replica::partition::Partition;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, ValidatedBatch};
use strandline_wire::compression::Compression;
use strandline_wire::produce::ProducePartitionResponse;
use tokio::sync::Semaphore;
use tokio::task::JoinError;

use super::Call;
use super::validation::{validate, validate_small};

/// Bytes that may come out of a compressed batch that is checked where it arrived: a millisecond's work for the slowest codec.
const MOST_PLAIN_BYTES: u64 = 512 << 10;

/// Checks a batch against its topic's rules. Large compressed ones wait for a turn.
pub(crate) async fn validated(
    call: &Call,
    partition: &Arc<Partition>,
    records: Bytes,
) -> Result<ValidatedBatch, Box<ProducePartitionResponse>> {
    if !is_recompressed(partition, &records)
        && let Some(checked) = validate_small(partition, &records, MOST_PLAIN_BYTES)
    {
        return checked;
    }
    let partition = partition.clone();
    let check = move || validate(&partition, &records);
    let checked = in_turn(&call.services.memory.codecs, check).await;
    checked.unwrap_or_else(|error| {
        let code = ErrorCode::UnknownServerError;
        let failed = ProducePartitionResponse::error(0, code, Some(error.to_string()));
        Err(Box::new(failed))
    })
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

/// Whether the topic may want another codec than the batch has.
fn is_recompressed(partition: &Partition, records: &[u8]) -> bool {
    let is_plain = |header: BatchHeader| {
        let codec = Compression::from_attributes(header.attributes);
        matches!(codec, Ok(Compression::None))
    };
    match partition.config().compression_type.as_str() {
        "producer" => false,
        "uncompressed" => !BatchHeader::decode(records).is_ok_and(is_plain),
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
