//! Detects pauses and scheduling delays of this process, from the gaps between its checks of the
//! clock.

use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;

/// A gap of this length means that the process or its machine was paused.
const PAUSE: Duration = Duration::from_secs(1);
/// A gap of this length means that the machine is busy, so heartbeats may be waiting unread.
const DELAY: Duration = Duration::from_millis(300);
/// The time between two checks of the clock.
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

/// Runs beside the controller's duties, so that a slow commit does not count as a pause.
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

    /// The time since the last pause, and the time since the last delay.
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
