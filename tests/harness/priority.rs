//! Gives all threads of a test process the same CPU priority.
//!
//! A broker lowers the priority of its uploads, remote reads and compaction. The brokers of several
//! tests share the CPUs, so one busy test would starve that work in all the others.

use std::sync::Once;

use rustix::process::{Pid, getpriority_process, setpriority_process};

/// The nice value of a broker's background threads.
const BACKGROUND_NICE: i32 = 10;

/// New threads and child processes inherit the priority.
pub fn level_priorities() {
    static LEVELLED: Once = Once::new();
    // A thread may start another one before its own turn.
    LEVELLED.call_once(|| while lower_threads() > 0 {});
}

/// Returns the number of changed threads. Only Linux has a nice value for each thread.
fn lower_threads() -> usize {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten();
    threads
        .filter_map(|thread| Pid::from_raw(thread.ok()?.file_name().to_str()?.parse().ok()?))
        .filter(|id| getpriority_process(Some(*id)).is_ok_and(|nice| nice < BACKGROUND_NICE))
        .filter(|id| setpriority_process(Some(*id), BACKGROUND_NICE).is_ok())
        .count()
}
