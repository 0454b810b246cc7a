//! Finds the bytes of an offset in a local log without blocking a network thread.

use std::sync::Arc;

use strandline_log::{LogSlice, LogView, ReadError, without_disk_wait};
use strandline_replica::partition::Partition;
use strandline_types::Offset;

/// As [`LogView::slice`]. An index or a batch header outside the page cache is read on a thread of
/// the log directory.
pub(crate) async fn local_slice(
    partition: &Partition,
    view: &Arc<LogView>,
    offset: Offset,
    max_bytes: usize,
    limit_offset: Offset,
) -> Result<Option<LogSlice>, ReadError> {
    if let Some(found) = without_disk_wait(|| view.slice(offset, max_bytes, limit_offset)) {
        return found;
    }
    let view = view.clone();
    let lookup = move || view.slice(offset, max_bytes, limit_offset);
    partition.on_read_thread(lookup).await?
}
