//! Decides when a disk hangs, and when its replicas may return (ADR 85). Pure.

use std::time::{Duration, Instant};

/// A longer time between two observations was a pause of the process, and says nothing about the
/// disk.
const MAX_STEP: Duration = Duration::from_millis(500);
/// The longest recovery, in timeouts. A disk that is healthy for twice as long has no history.
const MAX_RECOVERY: u32 = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum DiskState {
    #[default]
    Healthy,
    /// A write has recently taken half of the timeout, or the disk has hung recently.
    Slow,
    /// A write has taken the whole timeout, and is still in flight.
    Hung,
}

#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct HangDetector {
    timeout: Duration,
    observed_at: Option<Instant>,
    writing_since: Option<Instant>,
    waited: Duration,
    /// The time without a slow write that ends the last hang. Each further hang doubles it.
    recovery: Duration,
    /// Counts only the time in which writes are prompt.
    healthy_for: Duration,
    /// The rest of the timeout that follows a slow write. Without it, a disk that is always slow
    /// would count as healthy in the first half of each write.
    stays_slow: Duration,
}

impl HangDetector {
    /// With a `timeout` of zero, the disk is always healthy.
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            observed_at: None,
            writing_since: None,
            waited: Duration::ZERO,
            recovery: Duration::ZERO,
            healthy_for: Duration::ZERO,
            stays_slow: Duration::ZERO,
        }
    }

    /// Takes the start of the write in flight. The caller observes several times a second.
    pub fn observe(&mut self, writing_since: Option<Instant>, now: Instant) -> DiskState {
        if self.timeout.is_zero() {
            return DiskState::Healthy;
        }
        let earlier = self.observed_at.replace(now).unwrap_or(now);
        let step = now.saturating_duration_since(earlier).min(MAX_STEP);
        let was_hung = self.waited >= self.timeout;
        if writing_since.is_some() && writing_since == self.writing_since {
            self.waited = self.waited.saturating_add(step);
        } else {
            self.writing_since = writing_since;
            self.waited = Duration::ZERO;
        }
        let max_recovery = self.timeout.saturating_mul(MAX_RECOVERY);
        if self.waited >= self.timeout {
            if !was_hung {
                self.recovery = self
                    .recovery
                    .saturating_mul(2)
                    .max(self.timeout)
                    .min(max_recovery);
            }
            self.healthy_for = Duration::ZERO;
            return DiskState::Hung;
        }
        if self.waited >= self.timeout / 2 {
            if self.healthy_for < self.recovery {
                self.healthy_for = Duration::ZERO;
            }
            self.stays_slow = self.timeout;
            return DiskState::Slow;
        }
        // A write that lingers may be the beginning of the next hang.
        if self.waited < self.timeout / 10 {
            self.healthy_for = self.healthy_for.saturating_add(step);
            self.stays_slow = self.stays_slow.saturating_sub(step);
        }
        if self.healthy_for >= max_recovery.saturating_mul(2) {
            self.recovery = Duration::ZERO;
        }
        if self.healthy_for < self.recovery || !self.stays_slow.is_zero() {
            DiskState::Slow
        } else {
            DiskState::Healthy
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Healthy, Hung, Slow};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    struct Disk(HangDetector, Instant);

    impl Disk {
        fn new(timeout_seconds: u32) -> Self {
            Self(HangDetector::new(SECOND * timeout_seconds), Instant::now())
        }

        fn spend(&mut self, seconds: u32, writing_since: Option<Instant>) -> DiskState {
            let mut state = Healthy;
            for _ in 0..seconds * 4 {
                self.1 += SECOND / 4;
                state = self.0.observe(writing_since, self.1);
            }
            state
        }

        fn write_for(&mut self, seconds: u32) -> DiskState {
            self.spend(seconds, Some(self.1))
        }

        fn recovery_seconds(&mut self) -> u32 {
            (1..1000).find(|_| self.spend(1, None) == Healthy).unwrap()
        }
    }

    #[test]
    fn only_one_long_write_is_a_hang() {
        let mut disk = Disk::new(10);
        let states = [4, 4, 4, 9, 9, 1, 11].map(|seconds| disk.write_for(seconds));
        assert_eq!(states, [Healthy, Healthy, Healthy, Slow, Slow, Slow, Hung]);
        assert_eq!(Disk::new(0).write_for(100), Healthy);
    }

    #[test]
    fn a_disk_stays_slow_until_its_writes_are_prompt() {
        let mut disk = Disk::new(10);
        disk.write_for(8);
        assert_eq!(disk.spend(8, None), Slow);
        assert_eq!(disk.write_for(4), Slow);
        assert_eq!(disk.recovery_seconds(), 1);
    }

    #[test]
    fn a_pause_of_the_process_is_no_hang() {
        let mut disk = Disk::new(10);
        let write = Some(disk.1);
        disk.spend(1, write);
        disk.1 += SECOND * 60;
        assert_eq!(disk.spend(1, write), Healthy);
    }

    #[test]
    fn a_disk_that_hangs_again_returns_later() {
        let mut disk = Disk::new(10);
        for expected in [10, 20, 40, 80, 160, 320, 320] {
            assert_eq!(disk.write_for(75), Hung);
            assert_eq!(disk.recovery_seconds(), expected);
        }
        disk.spend(320, None);
        disk.write_for(11);
        for _ in 0..10 {
            assert_eq!(disk.write_for(6), Slow);
        }
        assert_eq!(disk.recovery_seconds(), 10);
    }
}
