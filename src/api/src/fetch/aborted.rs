//! The aborted transactions of a response, whose records a `read_committed` consumer skips.

use std::sync::Arc;

use bytes::Bytes;
use strandline_log::{AbortedTransaction, LogError, LogSlice, LogView, decode_transaction_index};
use strandline_replica::partition::Partition;
use strandline_types::Offset;

/// Producer ids and first offsets, as a response has them.
pub(super) type Aborted = Vec<(i64, i64)>;

fn shown(transactions: impl IntoIterator<Item = AbortedTransaction>) -> Aborted {
    let transactions = transactions.into_iter();
    transactions
        .map(|t| (t.producer_id, t.first_offset))
        .collect()
}

/// The transactions in the first `length` bytes of a slice of the local log, which holds the offset `from`.
pub(super) async fn aborted_locally(
    partition: &Partition,
    view: &Arc<LogView>,
    slice: LogSlice,
    length: usize,
    from: Offset,
) -> Result<Aborted, LogError> {
    if !view.has_aborted_transactions() {
        return Ok(Vec::new());
    }
    let view = view.clone();
    let reading = partition.on_read_thread(move || {
        let until = slice.end_offset(length)?.unwrap_or(view.last_stable_offset);
        view.aborted_transactions(from, until)
    });
    reading.await?.map(shown)
}

/// The transactions in `from..until` of a remote segment, whose side object lists them. `None` if
/// the list is corrupt.
pub(super) fn aborted_remotely(list: &Bytes, from: Offset, until: Offset) -> Option<Aborted> {
    let all = decode_transaction_index(list)?;
    Some(shown(all.into_iter().filter(|t| t.overlaps(from, until))))
}
