//! When this process was late or paused last, as far as its looks at the clock tell.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A controller that looks at nothing for so long was paused, or its machine was.
const PAUSE: Duration = Duration::from_secs(1);
/// A look that is late by so much comes from a machine that is busy: signs of life may be waiting unread.
const DELAY: Duration = Duration::from_millis(300);
/// How often the process looks at the clock.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
struct ClockChecks {
    last_pause: Instant,
    last_delay: Instant,
    checked_at: Instant,
}

impl ClockChecks {
    fn check(self, now: Instant) -> Self {
        let gap = now.saturating_duration_since(self.checked_at);
        let since = |limit, before| if gap >= limit { now } else { before };
        Self {
            last_pause: since(PAUSE, self.last_pause),
            last_delay: since(DELAY, self.last_delay),
            checked_at: now,
        }
    }
}

/// How long this process has not been paused, and not been late. Looks at the clock also while a decision is committed.
pub(super) struct PauseDetector(Mutex<ClockChecks>);

impl PauseDetector {
    pub fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(ClockChecks {
            last_pause: now,
            last_delay: now,
            checked_at: now,
        }))
    }

    /// Time since the last pause, and since the last look that was late.
    pub fn times(&self) -> (Duration, Duration) {
        let mut checks = self.0.lock();
        let now = Instant::now();
        *checks = checks.check(now);
        let since = |moment| now.saturating_duration_since(moment);
        (since(checks.last_pause), since(checks.last_delay))
    }

    pub async fn run(&self) {
        loop {
            self.times();
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_and_a_pause_restart_their_timers() {
        let began = Instant::now();
        let checks = ClockChecks {
            last_pause: began,
            last_delay: began,
            checked_at: began,
        };
        let soon = checks.check(began + DELAY / 2);
        assert_eq!((soon.last_pause, soon.last_delay), (began, began));
        let late = soon.checked_at + DELAY;
        let after = soon.check(late);
        assert_eq!((after.last_pause, after.last_delay), (began, late));
        let resumed = late + PAUSE;
        let after = after.check(resumed);
        assert_eq!((after.last_pause, after.last_delay), (resumed, resumed));
    }
}
