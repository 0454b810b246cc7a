//! The aborted transactions of a response, whose records a `read_committed` consumer skips.

use std::sync::Arc;

use bytes::Bytes;
use strandline_log::{AbortedTransaction, LogError, LogSlice, LogView, decode_transaction_index};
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
    view: &Arc<LogView>,
    slice: LogSlice,
    length: usize,
    from: Offset,
) -> Result<Aborted, LogError> {
    if !view.has_aborted_transactions() {
        return Ok(Vec::new());
    }
    let (view, path) = (view.clone(), slice.segment.log_path.clone());
    let reading = tokio::task::spawn_blocking(move || {
        let until = slice.end_offset(length)?.unwrap_or(view.last_stable_offset);
        view.aborted_transactions(from, until)
    });
    let found = reading.await.map_err(|error| LogError::Io {
        path,
        source: std::io::Error::other(error),
    })?;
    found.map(shown)
}

/// The transactions in `from..until` of a remote segment, whose side object lists them. `None` if
/// the list is corrupt.
pub(super) fn aborted_remotely(list: &Bytes, from: Offset, until: Offset) -> Option<Aborted> {
    let all = decode_transaction_index(list)?;
    Some(shown(all.into_iter().filter(|t| t.overlaps(from, until))))
}
