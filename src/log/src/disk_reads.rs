//! Tells whether a read has reached the disk, by the kernel's count of blocks for the thread.

use std::cell::Cell;
use std::time::{Duration, Instant};

use strandline_platform::blocks_read_by_thread;

/// A count of this age is used again, which saves a busy thread half of its system calls.
const REUSE: Duration = Duration::from_millis(1);

thread_local! {
    static LAST_COUNT: Cell<Option<(u64, Instant)>> = const { Cell::new(None) };
}

/// Runs `read`. The flag is set if it has reached the disk, and may be set if another read has just done so.
pub(crate) fn reaches_disk<T>(read: impl FnOnce() -> T) -> (T, bool) {
    let now = Instant::now();
    let recent = LAST_COUNT
        .get()
        .filter(|(_, at)| now.duration_since(*at) < REUSE);
    let before = recent.map_or_else(blocks_read_by_thread, |(count, _)| count);
    let result = read();
    let after = blocks_read_by_thread();
    LAST_COUNT.set(Some((after, now)));
    (result, after != before)
}
