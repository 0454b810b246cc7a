//! Released items that the broker no longer needs. The one function keeps glibc's allocator from
//! returning the buffers of large requests to the kernel.
//!
//! glibc trims a heap once twice its mmap threshold is free at the top, and the threshold follows the
//! largest mapped block that was freed (`M_MMAP_THRESHOLD` in mallopt(3)). With a few requests of
//! one size in flight, each would fault its pages in again. `mallopt` itself needs unsafe code.

/// Each heap keeps up to twice this, as it does after the first chunk of a remote segment.
const BLOCK_BYTES: usize = 4 << 20;

/// Raises the thresholds for the whole process, for a program that embeds a broker. Has no effect
/// with another allocator, as in the `strandline` binary, or if the environment sets glibc's thresholds.
pub fn retain_freed_buffers() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(BLOCK_BYTES)));
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use super::*;

    fn minor_faults() -> u64 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let mut fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        fields.nth(7).unwrap().parse().unwrap()
    }

    #[test]
    fn buffers_of_pipelined_requests_are_faulted_in_once() {
        const ROUNDS: u64 = 100;
        let round = || std::hint::black_box([(); 10].map(|()| vec![1_u8; 128 << 10]));
        retain_freed_buffers();
        round();
        let before = minor_faults();
        for _ in 0..ROUNDS {
            round();
        }
        // A round has 320 pages.
        let faults = minor_faults() - before;
        assert!(faults < 10 * ROUNDS, "{faults}");
    }
}
