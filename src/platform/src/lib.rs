//! The system calls that only Linux has, and their replacements on other Unix systems such as macOS.
//!
//! `linux.rs` and `portable.rs` have the same functions. The portable ones are as durable, and
//! slower. Flushes of single files are not here: on macOS, `File::sync_data` and `File::sync_all`
//! use `F_FULLFSYNC`.

mod cgroup;
mod heap;
#[cfg(all(target_os = "linux", any(test, not(feature = "portable"))))]
mod linux;
#[cfg(any(test, feature = "portable", not(target_os = "linux")))]
mod portable;
mod released;
#[cfg(test)]
mod tests;

pub use cgroup::memory_limit;
#[doc(hidden)]
pub use heap::resident_heap_bytes;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(feature = "portable", not(target_os = "linux")))]
pub use portable::*;
// Only the portable path uses this crate, and Cargo would warn of that on Linux.
pub use released::retain_freed_buffers;
use strandline_types as _;

/// The resources that this process has used.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    /// User and system time.
    pub cpu_seconds: f64,
    pub resident_bytes: f64,
}
