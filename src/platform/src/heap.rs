//! Measures the heap.

/// The resident memory that no file backs: allocations, freed blocks that the allocator keeps,
/// anonymous mappings and stacks. `None` on other systems than Linux.
#[doc(hidden)]
pub fn resident_heap_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}
