//! Decides when direct replication is the better way. Pure.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
const RATE_SECONDS: u32 = 10;
/// A client has a backlog when its batches arrive so much older than they once did.
const BACKLOG_MS: i64 = 2_000;
/// A client waits for each response if so many small requests in a row follow one at once.
const LOCKSTEP_REQUESTS: u32 = 8;
const LOCKSTEP_GAP: Duration = Duration::from_millis(100);
const LOCKSTEP_BYTES: usize = 64 << 10;
/// Trials begin at multiples of these periods on the wall clock. The connections of a client share
/// its buffer, so they must be direct together, on all brokers.
const FIRST_TRIAL_PERIOD_MS: i64 = 10_000;
const TRIAL_PERIOD_MS: i64 = 120_000;
/// The least time with the relay before a trial.
const BASELINE_MS: i64 = 3_000;
/// The second of a trial that counts. Before it, waiting requests end and the client's buffer drains.
const MEASURED_MS: Range<i64> = 500..1_500;
/// Fewer requests in that second are chance.
const TRIAL_REQUESTS: u32 = 8;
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
    pub wall_ms: i64,
    pub bytes: usize,
    /// Of its newest record, by the client's timestamp.
    pub age_ms: i64,
    /// Since the release of the request before; `None` while that one still waits.
    pub gap: Option<Duration>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Relay,
    Trial,
    /// A rest begins.
    Slow,
}

/// A short time of direct replication, which shows whether the relay limits a client. Nothing else
/// reveals one that blocks on its own buffer, or that replays old timestamps.
#[derive(Default)]
struct Trial {
    begins_ms: i64,
    /// Of the busiest second with the relay, since the trial before.
    relayed_bytes: usize,
    direct_bytes: usize,
    direct_requests: u32,
}

impl Trial {
    fn after(wall_ms: i64, period_ms: i64) -> Self {
        Self {
            begins_ms: ((wall_ms + BASELINE_MS).div_euclid(period_ms) + 1) * period_ms,
            ..Self::default()
        }
    }

    fn observe(&mut self, arrival: &Arrival) -> Verdict {
        let since_ms = arrival.wall_ms - self.begins_ms;
        if MEASURED_MS.contains(&since_ms) {
            self.direct_bytes += arrival.bytes;
            self.direct_requests += 1;
        }
        if (0..MEASURED_MS.end).contains(&since_ms) {
            return Verdict::Trial;
        } else if (-TRIAL_PERIOD_MS - BASELINE_MS..0).contains(&since_ms) {
            return Verdict::Relay;
        }
        // The trial is over, or the clock was set back.
        let ended = std::mem::replace(self, Self::after(arrival.wall_ms, TRIAL_PERIOD_MS));
        let is_faster = ended.direct_bytes > ended.relayed_bytes / 2 * 3;
        if is_faster && ended.direct_requests >= TRIAL_REQUESTS {
            Verdict::Slow
        } else {
            Verdict::Relay
        }
    }
}

/// The requests of about a second.
struct Window {
    began: Instant,
    bytes: usize,
    late_bytes: usize,
}

/// Finds a connection that cannot keep up at the relay's latency.
#[derive(Default)]
pub(super) struct ClientPace {
    least_age_ms: Option<i64>,
    window: Option<Window>,
    lockstep: u32,
    trial: Option<Trial>,
    /// The start and the length of the last time without the relay.
    rest: Option<(Instant, Duration)>,
}

impl ClientPace {
    pub fn rests(&self, now: Instant) -> bool {
        self.rest
            .is_some_and(|(began, length)| now.duration_since(began) < length)
    }

    /// Each rest is twice as long as the one before.
    pub fn observe(&mut self, arrival: &Arrival) -> Verdict {
        let first = || Trial::after(arrival.wall_ms, FIRST_TRIAL_PERIOD_MS);
        let verdict = match self.trial.get_or_insert_with(first).observe(arrival) {
            Verdict::Relay if self.falls_behind(arrival) => Verdict::Slow,
            other => other,
        };
        if verdict == Verdict::Slow {
            let recent = self
                .rest
                .filter(|(began, length)| arrival.at.duration_since(*began) < *length * 2);
            let length = recent.map_or(FIRST_REST, |(_, length)| LONGEST_REST.min(length * 2));
            *self = Self {
                rest: Some((arrival.at, length)),
                ..Self::default()
            };
        }
        verdict
    }

    /// Whether the client has a backlog, or waits for each response.
    fn falls_behind(&mut self, arrival: &Arrival) -> bool {
        let least = self.least_age_ms.get_or_insert(arrival.age_ms);
        *least = arrival.age_ms.min(*least);
        let is_late = arrival.age_ms.saturating_sub(*least) > BACKLOG_MS;
        let window = self.window.get_or_insert(Window {
            began: arrival.at,
            bytes: 0,
            late_bytes: 0,
        });
        window.bytes += arrival.bytes;
        window.late_bytes += if is_late { arrival.bytes } else { 0 };
        if let Some(trial) = &mut self.trial {
            trial.relayed_bytes = trial.relayed_bytes.max(window.bytes);
        }
        let ended = self
            .window
            .take_if(|window| arrival.at.duration_since(window.began) >= SECOND);
        let follows =
            arrival.bytes < LOCKSTEP_BYTES && arrival.gap.is_some_and(|gap| gap < LOCKSTEP_GAP);
        self.lockstep = if follows { self.lockstep + 1 } else { 0 };
        ended.is_some_and(|window| window.late_bytes > window.bytes / 2)
            || self.lockstep >= LOCKSTEP_REQUESTS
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
                wall_ms: tenth * 100,
                bytes: 1000,
                age_ms,
                gap: gap.map(Duration::from_millis),
            }) == Verdict::Slow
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

    /// The milliseconds of a connection's requests that are not relayed, up to its first rest.
    /// `pause_ms` gets the time, and whether the last request was direct.
    fn direct_times(first_ms: i64, pause_ms: impl Fn(i64, bool) -> i64) -> Vec<(i64, Verdict)> {
        let (mut pace, began) = (ClientPace::default(), Instant::now());
        let (mut wall_ms, mut direct) = (first_ms, Vec::new());
        while wall_ms < 1_210_000 && !matches!(direct.last(), Some((_, Verdict::Slow))) {
            let verdict = pace.observe(&Arrival {
                at: began + Duration::from_millis(wall_ms as u64),
                wall_ms,
                bytes: 100_000,
                age_ms: 0,
                gap: None,
            });
            let is_direct = verdict != Verdict::Relay;
            direct.extend(is_direct.then_some((wall_ms, verdict)));
            wall_ms += pause_ms(wall_ms, is_direct);
        }
        direct
    }

    #[test]
    fn a_trial_ends_the_relay_only_for_a_client_that_is_faster_without_it() {
        let limited =
            |from_ms| move |ms, is_direct| if is_direct || ms < from_ms { 20 } else { 60 };
        for first_ms in [0, 4020, 6960] {
            let last = direct_times(first_ms, limited(0)).pop();
            assert!(matches!(last, Some((11_500..11_520, Verdict::Slow))));
        }
        let late = direct_times(0, limited(200_000)).pop();
        assert!(matches!(late, Some((361_500..361_520, Verdict::Slow))));

        let steady = direct_times(0, |_, _| 50);
        assert_eq!(steady.len(), 11 * 30, "1.5 s in two minutes, and at first");
        let bursts = direct_times(0, |ms, _| if ms % 5000 < 1400 { 20 } else { 400 });
        let rare = direct_times(0, |_, is_direct| if is_direct { 200 } else { 5000 });
        for direct in [steady, bursts, rare] {
            assert_eq!(direct.last().unwrap().1, Verdict::Trial);
        }
    }

    #[test]
    fn trials_go_on_after_the_clock_is_set_back() {
        let mut trial = Trial::after(86_400_000, TRIAL_PERIOD_MS);
        let verdicts = [0, 120_000].map(|wall_ms| {
            trial.observe(&Arrival {
                at: Instant::now(),
                wall_ms,
                bytes: 1,
                age_ms: 0,
                gap: None,
            })
        });
        assert_eq!(verdicts, [Verdict::Relay, Verdict::Trial]);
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
