//! Decides when direct replication is the better way. Pure.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
const RATE_SECONDS: u32 = 10;
/// A client has a backlog when its batches arrive so much older than they once did.
const BACKLOG_MS: i64 = 2_000;
/// A client waits for each response if so many small requests in a row follow one at once.
const LOCKSTEP_REQUESTS: u32 = 8;
const LOCKSTEP_GAP: Duration = Duration::from_millis(100);
const LOCKSTEP_BYTES: usize = 64 << 10;
const FIRST_REST: Duration = Duration::from_mins(1);
const LONGEST_REST: Duration = Duration::from_mins(16);
const LONGEST_PROBE_PAUSE: Duration = Duration::from_secs(8);

/// Tells whether the bytes of the last ten seconds pay for the requests.
#[derive(Default)]
pub(super) struct RateGate {
    seconds: VecDeque<(Instant, u64)>,
    is_open: bool,
}

impl RateGate {
    pub fn admit(&mut self, now: Instant, bytes: usize, min_bytes_per_second: u64) -> bool {
        self.seconds
            .retain(|(began, _)| now.duration_since(*began) < SECOND * RATE_SECONDS);
        match self.seconds.back_mut() {
            Some((began, sum)) if now.duration_since(*began) < SECOND => *sum += bytes as u64,
            _ => self.seconds.push_back((now, bytes as u64)),
        }
        let rate = self.seconds.iter().map(|(_, sum)| sum).sum::<u64>() / u64::from(RATE_SECONDS);
        // A rate near the limit must not switch the latency back and forth.
        let margin = if self.is_open {
            min_bytes_per_second / 4
        } else {
            0
        };
        self.is_open = rate >= min_bytes_per_second - margin;
        self.is_open
    }
}

/// A request that waits for the relay.
pub(super) struct Arrival {
    pub at: Instant,
    pub bytes: usize,
    /// Of its newest record, by the client's timestamp.
    pub age_ms: i64,
    /// Since the release of the request before; `None` while that one still waits.
    pub gap: Option<Duration>,
}

/// Finds a connection that cannot keep up at the relay's latency.
#[derive(Default)]
pub(super) struct ClientPace {
    least_age_ms: Option<i64>,
    /// The start of the current second, and its late bytes minus the others.
    window: Option<(Instant, i64)>,
    lockstep: u32,
    /// The start and the length of the last time without the relay.
    rest: Option<(Instant, Duration)>,
}

impl ClientPace {
    pub fn rests(&self, now: Instant) -> bool {
        self.rest
            .is_some_and(|(began, length)| now.duration_since(began) < length)
    }

    /// Returns whether a rest begins. Each is twice as long as the one before.
    pub fn observe(&mut self, arrival: &Arrival) -> bool {
        let least = self.least_age_ms.get_or_insert(arrival.age_ms);
        *least = arrival.age_ms.min(*least);
        let is_late = arrival.age_ms.saturating_sub(*least) > BACKLOG_MS;
        let (began, excess) = self.window.get_or_insert((arrival.at, 0));
        *excess += arrival.bytes as i64 * if is_late { 1 } else { -1 };
        let is_over = arrival.at.duration_since(*began) >= SECOND;
        let has_backlog = is_over && *excess > 0;
        self.window = self.window.filter(|_| !is_over);
        let follows =
            arrival.bytes < LOCKSTEP_BYTES && arrival.gap.is_some_and(|gap| gap < LOCKSTEP_GAP);
        self.lockstep = if follows { self.lockstep + 1 } else { 0 };
        let is_slow = has_backlog || self.lockstep >= LOCKSTEP_REQUESTS;
        if is_slow {
            let recent = self
                .rest
                .filter(|(began, length)| arrival.at.duration_since(*began) < *length * 2);
            let length = recent.map_or(FIRST_REST, |(_, length)| LONGEST_REST.min(length * 2));
            *self = Self {
                rest: Some((arrival.at, length)),
                ..Self::default()
            };
        }
        is_slow
    }
}

/// The schedule of the probes for a follower that gets no sections.
pub(super) struct Probes {
    last: Instant,
    pause: Duration,
}

impl Probes {
    pub fn after_failure(now: Instant) -> Self {
        Self {
            last: now,
            pause: SECOND,
        }
    }

    /// A due probe counts as sent.
    pub fn take_due(&mut self, now: Instant) -> bool {
        let is_due = now.duration_since(self.last) >= self.pause;
        if is_due {
            *self = Self {
                last: now,
                pause: LONGEST_PROBE_PAUSE.min(self.pause * 2),
            };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tenth of a second in which a rest begins, with one request in each.
    fn first_rest(
        pace: &mut ClientPace,
        began: Instant,
        request: impl Fn(i64) -> (i64, Option<u64>),
    ) -> Option<i64> {
        (0..600).find(|tenth| {
            let (age_ms, gap) = request(*tenth);
            let at = began + Duration::from_millis(*tenth as u64 * 100);
            pace.observe(&Arrival {
                at,
                bytes: 1000,
                age_ms,
                gap: gap.map(Duration::from_millis),
            })
        })
    }

    #[test]
    fn only_a_backlog_or_a_wait_for_each_response_ends_the_relay_for_a_client() {
        let rest =
            |request: fn(i64) -> _| first_rest(&mut ClientPace::default(), Instant::now(), request);
        assert_eq!(rest(|_| (86_400_000, None)), None, "a wrong clock");
        assert_eq!(
            rest(|tenth| (if tenth % 5 == 4 { 60_000 } else { 0 }, None)),
            None,
            "some late events"
        );
        assert_eq!(rest(|_| (0, Some(500))), None, "a slow and steady client");
        assert_eq!(
            rest(|tenth| (if tenth == 0 { i64::MIN } else { i64::MAX }, None)),
            Some(10)
        );
        assert_eq!(rest(|tenth| (tenth * 90, None)), Some(32));
        assert_eq!(rest(|_| (0, Some(2))), Some(7));
    }

    #[test]
    fn rests_double_up_to_a_limit() {
        let (mut pace, mut now) = (ClientPace::default(), Instant::now());
        for minutes in [1, 2, 4, 8, 16, 16] {
            assert_eq!(first_rest(&mut pace, now, |_| (0, Some(2))), Some(7));
            now += Duration::from_mins(minutes);
            assert!(pace.rests(now) && !pace.rests(now + SECOND));
            now += SECOND;
        }
    }

    #[test]
    fn the_gate_opens_at_its_rate_and_closes_a_quarter_below() {
        let (mut gate, mut now) = (RateGate::default(), Instant::now());
        for (bytes, is_open) in [
            (990, false),
            (1000, true),
            (800, true),
            (700, false),
            (900, false),
        ] {
            let last = (0..20).map(|_| {
                now += SECOND;
                gate.admit(now, bytes, 1000)
            });
            assert_eq!(last.collect::<Vec<_>>().last(), Some(&is_open), "{bytes}");
        }
    }
}
