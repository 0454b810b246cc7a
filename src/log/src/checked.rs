//! The bytes of a segment that this process has checked against their producers' CRC since it opened the segment: those that
//! it wrote, and those that it has read and checked. As long as they stay in the page cache they need no second check.

use std::sync::atomic::{AtomicU64, Ordering};

use strandline_types::sync::{Mutex, MutexGuard};

/// Runs of checked bytes that a segment remembers, 16 bytes each: readers that go through a segment make one.
const MOST_RUNS: usize = 64;

#[derive(Debug)]
pub(crate) struct CheckedBytes {
    /// Bytes from here on were written by this process.
    written_from: AtomicU64,
    /// Below that: ascending, apart from each other.
    read: Mutex<Vec<(u64, u64)>>,
}

impl CheckedBytes {
    /// Of a file with `bytes` bytes, of which nothing is known.
    pub fn none_of(bytes: u64) -> Self {
        Self {
            written_from: AtomicU64::new(bytes),
            read: Mutex::default(),
        }
    }

    fn read(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.read.lock()
    }

    /// Whether every byte of `from..to` was checked.
    pub fn cover(&self, from: u64, to: u64) -> bool {
        let to = to.min(self.written_from.load(Ordering::Acquire));
        if from >= to {
            return true;
        }
        let runs = self.read();
        let behind = runs.partition_point(|run| run.0 <= from);
        let run = behind.checked_sub(1).and_then(|at| runs.get(at));
        run.is_some_and(|run| run.1 >= to)
    }

    /// Notes that `from..to` was read and checked.
    pub fn add(&self, from: u64, to: u64) {
        let to = to.min(self.written_from.load(Ordering::Acquire));
        join(&mut self.read(), from, to);
    }

    /// Notes that any byte of the file, which ends at `end`, may have come from the disk again.
    pub fn forget(&self, end: u64) {
        let mut runs = self.read();
        self.written_from.fetch_max(end, Ordering::AcqRel);
        runs.clear();
    }

    /// The file ends at `end` now; this process writes what follows.
    pub fn truncate(&self, end: u64) {
        self.written_from.fetch_min(end, Ordering::AcqRel);
    }
}

/// Adds `from..to` to runs that are ascending and apart.
fn join(runs: &mut Vec<(u64, u64)>, from: u64, to: u64) {
    if from >= to {
        return;
    }
    let first = runs.partition_point(|run| run.1 < from);
    let behind = runs.partition_point(|run| run.0 <= to);
    let joined = runs.get(first..behind).unwrap_or_default();
    let from = joined.first().map_or(from, |run| run.0.min(from));
    let to = joined.last().map_or(to, |run| run.1.max(to));
    runs.splice(first..behind.max(first), [(from, to)]);
    if runs.len() > MOST_RUNS {
        // The reader that began first has gone on furthest.
        runs.remove(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_bytes_count_and_read_ones_once_they_were_checked() {
        let checked = CheckedBytes::none_of(1000);
        assert!(checked.cover(1000, 5000));
        assert!(!checked.cover(0, 100) && !checked.cover(900, 1100));
        checked.add(0, 100);
        checked.add(200, 300);
        assert!(checked.cover(0, 100) && checked.cover(210, 300));
        assert!(!checked.cover(0, 101) && !checked.cover(50, 250) && !checked.cover(150, 160));
        checked.add(100, 200);
        assert!(checked.cover(0, 300));
        checked.add(250, 2000);
        assert!(checked.cover(0, 7000));
        checked.truncate(50);
        assert!(checked.cover(0, 50) && checked.cover(60, 70));
    }

    #[test]
    fn bytes_that_come_from_the_disk_again_count_no_more_and_later_appends_do() {
        let checked = CheckedBytes::none_of(1000);
        checked.add(0, 900);
        checked.forget(3000);
        assert!(!checked.cover(150, 160) && !checked.cover(2999, 3001));
        assert!(checked.cover(3000, 9000));
        checked.add(2000, 3000);
        assert!(checked.cover(2000, 9000));
    }

    #[test]
    fn runs_are_those_of_a_bitmap_and_no_more_than_the_limit() {
        const BYTES: usize = 400;
        let mut seed = 1u64;
        let mut below = |limit: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) as usize % limit
        };
        for _ in 0..2000 {
            // The file is written from the middle on.
            let written_from = below(BYTES);
            let checked = CheckedBytes::none_of(written_from as u64);
            let mut bitmap = [false; BYTES];
            bitmap.get_mut(written_from..).unwrap().fill(true);
            for _ in 0..MOST_RUNS {
                let from = below(BYTES);
                let to = (from + below(20)).min(BYTES);
                match below(10) {
                    0 => {
                        checked.truncate(from as u64);
                        bitmap.get_mut(from..).unwrap().fill(true);
                    }
                    1 => {
                        checked.forget(BYTES as u64);
                        bitmap.fill(false);
                    }
                    _ => {
                        checked.add(from as u64, to as u64);
                        bitmap.get_mut(from..to).unwrap().fill(true);
                    }
                }
                let (from, to) = (below(BYTES), below(BYTES));
                let all = from >= to || bitmap[from..to].iter().all(|b| *b);
                assert_eq!(checked.cover(from as u64, to as u64), all, "{from}..{to}");
            }
        }
        let checked = CheckedBytes::none_of(u64::MAX);
        for run in 0..1000 {
            checked.add(run * 10, run * 10 + 5);
            assert!(checked.read().len() <= MOST_RUNS);
            assert!(checked.cover(run * 10, run * 10 + 5));
        }
    }
}
