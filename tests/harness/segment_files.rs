//! The files of a broker that runs lack the appends in its write buffers.

use std::path::Path;

use strandline_wire::batch::split_batches;

use crate::eventually;

/// The offset behind the last batch in a segment file.
pub fn end_offset(segment: &Path) -> i64 {
    let bytes = std::fs::read(segment).expect("the segment can be read");
    let last = split_batches(&bytes).map_while(Result::ok).last();
    last.map_or(0, |(_, header)| header.end_offset())
}

/// Waits until a segment file has the records below `end`.
pub async fn wait_until_written(segment: &Path, end: i64) {
    eventually("the segment is written", || async {
        (end_offset(segment) == end).then_some(())
    })
    .await;
}
