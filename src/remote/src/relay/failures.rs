//! Decides when failed objects end the relay to a follower, and when a probe follows. Pure.

use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// So many failures among a follower's last objects end the relay to it.
const MAX_FAILURES: u32 = 3;
const RECENT_OBJECTS: u32 = 12;
const LONGEST_PROBE_PAUSE: Duration = Duration::from_secs(8);
/// A store may take a small probe and fail under load. A failure so soon after a probe doubles the
/// pause before the next one.
const RELAPSE: Duration = Duration::from_secs(15);
const LONGEST_FIRST_PAUSE: Duration = Duration::from_mins(2);

/// The results of a follower's last objects, one bit for each. Probes count too, so a failure soon
/// after a recovery ends the relay again.
#[derive(Default)]
pub(super) struct FailureRate(u32);

impl FailureRate {
    pub fn note_success(&mut self) {
        self.0 = (self.0 << 1) % (1 << RECENT_OBJECTS);
    }

    pub fn note_failure(&mut self) {
        self.note_success();
        self.0 |= 1;
    }

    pub fn is_too_high(&self) -> bool {
        self.0.count_ones() >= MAX_FAILURES
    }
}

/// The schedule of the probes for a follower that gets no sections.
pub(super) struct Probes {
    last: Instant,
    pause: Duration,
    first_pause: Duration,
}

impl Probes {
    /// `before` ended with a probe that arrived.
    pub fn after_failure(now: Instant, before: Option<Self>) -> Self {
        let relapsed = before.filter(|before| now.duration_since(before.last) < RELAPSE);
        let pause = relapsed.map_or(SECOND, |before| {
            LONGEST_FIRST_PAUSE.min(before.first_pause * 2)
        });
        Self {
            last: now,
            pause,
            first_pause: pause,
        }
    }

    /// A due probe counts as sent.
    pub fn take_due(&mut self, now: Instant) -> bool {
        let is_due = now.duration_since(self.last) >= self.pause;
        if is_due {
            (self.last, self.pause) = (now, LONGEST_PROBE_PAUSE.min(self.pause * 2));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quarter_of_the_recent_objects_ends_the_relay() {
        let ends_at = |fails: fn(u32) -> bool| {
            let mut rate = FailureRate::default();
            (0..1000).find(|number| {
                if fails(*number) {
                    rate.note_failure();
                } else {
                    rate.note_success();
                }
                rate.is_too_high()
            })
        };
        assert_eq!(ends_at(|number| number % 100 < 2), None);
        assert_eq!(ends_at(|number| number % 6 == 0), None);
        assert_eq!(ends_at(|number| number % 5 == 0), Some(10));
        assert_eq!(ends_at(|number| number >= 500), Some(502));
    }

    #[test]
    fn a_store_that_takes_only_the_probes_is_tried_ever_more_rarely() {
        let (mut now, mut before) = (Instant::now(), None);
        let pauses = [1, 1, 1, 1, 1, 1, 1, 1, 1, 60].map(|relayed_seconds| {
            now += SECOND * relayed_seconds;
            let probes = Probes::after_failure(now, before.take());
            let probes = before.insert(probes);
            (1..1000).find(|_| {
                now += SECOND;
                probes.take_due(now)
            })
        });
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 120, 120, 1].map(Some));
    }
}
