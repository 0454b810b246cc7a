//! Decides when direct replication is the better way. Pure.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::backlog::{Backlog, Lag};

const SECOND: Duration = Duration::from_secs(1);
const RATE_SECONDS: u32 = 10;
/// A client may have a backlog when its batches arrive so much older than they once did.
const BACKLOG_MS: i64 = 2_000;
/// A client waits for each response if so many small requests in a row follow one at once.
const LOCKSTEP_REQUESTS: u32 = 8;
const LOCKSTEP_GAP: Duration = Duration::from_millis(100);
const LOCKSTEP_BYTES: usize = 64 << 10;
/// Trials begin at multiples of these periods on the wall clock. The connections of a client share
/// its buffer, so they must be direct together, on all brokers.
const FIRST_TRIAL_PERIOD_MS: i64 = 10_000;
const TRIAL_PERIOD_MS: i64 = 120_000;
const BACKLOG_TRIAL_PERIOD_MS: i64 = 2_000;
/// The least time with the relay before a trial.
const BASELINE_MS: i64 = 3_000;
const TRIAL_MS: i64 = 1_500;
/// The bytes of a trial that show a slow client, in tenths of its busiest second with the relay.
/// Any client sends 15, and up to 5 that it has buffered during the last wait.
const SLOW_TENTHS: usize = 22;
/// Fewer requests in a trial are chance.
const TRIAL_REQUESTS: u32 = 8;
/// A longer time without a request in a trial may be a stall of the broker.
const STALL_MS: i64 = 500;
/// While a client has a backlog, so many stalled trials in a row are repeated.
const MAX_STALLED_TRIALS: u32 = 3;
const FIRST_REST: Duration = Duration::from_mins(1);
const LONGEST_REST: Duration = Duration::from_mins(16);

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
    /// Of the newest record in its oldest batch, by the client's timestamp.
    pub age_ms: i64,
    /// Since the response to the relayed request before, if this one is the next after that response.
    /// Otherwise since that request's release, and `None` while it still waits.
    pub gap: Option<Duration>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Relay,
    Trial,
    /// A rest begins.
    Slow,
}

/// A short time of direct replication, which shows whether the relay limits a client. Timestamps
/// may not: a client may block on its own buffer, replay old records or forward late events.
#[derive(Default)]
struct Trial {
    begins_ms: i64,
    /// A backlog may bring the trial forward to this time, unless it did so with the one before,
    /// and that one has not stalled.
    earliest_ms: Option<i64>,
    is_early: bool,
    /// The trial before had requests, but too few to decide.
    is_repeat: bool,
    /// Of the busiest second with the relay, since the trial before.
    relayed_bytes: usize,
    direct_bytes: usize,
    direct_requests: u32,
    /// Since the beginning.
    last_request_ms: i64,
    has_stalled: bool,
    /// Of the trials just before.
    stalled_trials: u32,
}

fn next_multiple(wall_ms: i64, period_ms: i64) -> i64 {
    (wall_ms.div_euclid(period_ms) + 1) * period_ms
}

impl Trial {
    fn after(wall_ms: i64, period_ms: i64) -> Self {
        Self {
            begins_ms: next_multiple(wall_ms + BASELINE_MS, period_ms),
            earliest_ms: Some(wall_ms + BASELINE_MS),
            ..Self::default()
        }
    }

    fn bring_forward(&mut self, wall_ms: i64) {
        let early_ms = self
            .earliest_ms
            .map(|ms| next_multiple(ms.max(wall_ms), BACKLOG_TRIAL_PERIOD_MS));
        if let Some(early_ms) = early_ms.filter(|ms| *ms < self.begins_ms) {
            (self.begins_ms, self.is_early) = (early_ms, true);
        }
    }

    /// Returns whether the request falls into the trial.
    fn count(&mut self, arrival: &Arrival) -> bool {
        let since_ms = arrival.wall_ms - self.begins_ms;
        let is_running = (0..TRIAL_MS).contains(&since_ms);
        if is_running {
            self.direct_bytes += arrival.bytes;
            self.direct_requests += 1;
            self.has_stalled |= since_ms - self.last_request_ms > STALL_MS;
            self.last_request_ms = since_ms;
        }
        is_running
    }

    fn observe(&mut self, arrival: &Arrival) -> Verdict {
        let since_ms = arrival.wall_ms - self.begins_ms;
        if self.count(arrival) {
            return Verdict::Trial;
        } else if (-TRIAL_PERIOD_MS - BASELINE_MS..0).contains(&since_ms) {
            return Verdict::Relay;
        }
        // The trial is over, or the clock was set back.
        let is_sparse =
            self.direct_requests < TRIAL_REQUESTS && self.direct_bytes < self.relayed_bytes / 2;
        // A client's bursts may always fall between two periods, or just touch the trial. A sparse
        // trial is repeated only once, because the client may have slowed down for good.
        if self.direct_requests == 0 || is_sparse && !self.is_repeat {
            *self = Self {
                relayed_bytes: self.relayed_bytes,
                is_repeat: self.is_repeat || self.direct_requests > 0,
                stalled_trials: self.stalled_trials,
                ..Self::after(arrival.wall_ms, FIRST_TRIAL_PERIOD_MS)
            };
            return Verdict::Relay;
        }
        let ended = std::mem::replace(self, Self::after(arrival.wall_ms, TRIAL_PERIOD_MS));
        let has_stalled = ended.has_stalled || TRIAL_MS - ended.last_request_ms > STALL_MS;
        if has_stalled && ended.stalled_trials < MAX_STALLED_TRIALS {
            self.stalled_trials = ended.stalled_trials + 1;
        } else if ended.is_early {
            self.earliest_ms = None;
        }
        let is_faster = ended.direct_bytes > ended.relayed_bytes / 10 * SLOW_TENTHS;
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
    least: Lag,
}

/// Finds a connection that cannot keep up at the relay's latency.
#[derive(Default)]
pub(super) struct ClientPace {
    least_age_ms: Option<i64>,
    window: Option<Window>,
    lockstep: u32,
    trial: Option<Trial>,
    backlog: Backlog,
    /// The start and the length of the last time without the relay.
    rest: Option<(Instant, Duration)>,
}

impl ClientPace {
    pub fn rests(&self, now: Instant) -> bool {
        self.rest
            .is_some_and(|(began, length)| now.duration_since(began) < length)
    }

    /// Takes a request that is direct because the [`RateGate`] is closed. A limited client can close
    /// the gate itself, in the rhythm of its trials, which would then never see a request.
    pub fn observe_at_low_rate(&mut self, arrival: &Arrival) {
        if let Some(trial) = &mut self.trial {
            trial.count(arrival);
        }
    }

    /// Each rest is twice as long as the one before.
    pub fn observe(&mut self, arrival: &Arrival) -> Verdict {
        let first = || Trial::after(arrival.wall_ms, FIRST_TRIAL_PERIOD_MS);
        let mut verdict = match self.trial.get_or_insert_with(first).observe(arrival) {
            Verdict::Relay if self.is_in_lockstep(arrival) => Verdict::Slow,
            other => other,
        };
        if verdict == Verdict::Relay
            && let Some(window) = self.measure(arrival)
            && self.backlog.observe(window.least)
        {
            verdict = Verdict::Slow;
        }
        if verdict == Verdict::Slow {
            let recent = self
                .rest
                .filter(|(began, length)| arrival.at.duration_since(*began) < *length * 2);
            let length = recent.map_or(FIRST_REST, |(_, length)| LONGEST_REST.min(length * 2));
            *self = Self {
                rest: Some((arrival.at, length)),
                backlog: std::mem::take(&mut self.backlog).into_rest(),
                ..Self::default()
            };
        }
        verdict
    }

    fn is_in_lockstep(&mut self, arrival: &Arrival) -> bool {
        let follows =
            arrival.bytes < LOCKSTEP_BYTES && arrival.gap.is_some_and(|gap| gap < LOCKSTEP_GAP);
        self.lockstep = if follows { self.lockstep + 1 } else { 0 };
        self.lockstep >= LOCKSTEP_REQUESTS
    }

    /// Tells the next trial of the rate with the relay, and of a backlog. Returns a window that has ended.
    fn measure(&mut self, arrival: &Arrival) -> Option<Window> {
        let lag = Lag {
            wall_ms: arrival.wall_ms,
            age_ms: arrival.age_ms,
        };
        let least = self.least_age_ms.get_or_insert(arrival.age_ms);
        *least = arrival.age_ms.min(*least);
        let is_late = arrival.age_ms.saturating_sub(*least) > BACKLOG_MS;
        let window = self.window.get_or_insert(Window {
            began: arrival.at,
            bytes: 0,
            late_bytes: 0,
            least: lag,
        });
        if lag.age_ms < window.least.age_ms {
            window.least = lag;
        }
        window.bytes += arrival.bytes;
        window.late_bytes += if is_late { arrival.bytes } else { 0 };
        let is_over = arrival.at.duration_since(window.began) >= SECOND;
        if let Some(trial) = &mut self.trial {
            trial.relayed_bytes = trial.relayed_bytes.max(window.bytes);
            if is_over && window.late_bytes > window.bytes / 2 {
                trial.bring_forward(arrival.wall_ms);
            }
        }
        self.window.take_if(|_| is_over)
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
    fn a_wait_for_each_response_ends_the_relay_for_a_client_and_late_events_do_not() {
        let rest =
            |request: fn(i64) -> _| first_rest(&mut ClientPace::default(), Instant::now(), request);
        assert_eq!(rest(|_| (0, Some(2))), Some(7));
        assert_eq!(rest(|_| (0, Some(500))), None, "a slow and steady client");
        assert_eq!(
            rest(|tenth| (tenth / 40 % 2 * 3000, None)),
            None,
            "late events"
        );
        assert_eq!(
            rest(|tenth| (if tenth == 0 { i64::MIN } else { i64::MAX }, None)),
            None
        );
    }

    /// The milliseconds of a connection's requests that are not relayed, up to its first rest.
    /// `pause_ms` gets the time, and whether the last request was direct.
    fn direct_times(
        first_ms: i64,
        age_ms: fn(i64) -> i64,
        pause_ms: impl Fn(i64, bool) -> i64,
    ) -> Vec<(i64, Verdict)> {
        let (mut pace, began) = (ClientPace::default(), Instant::now());
        let (mut wall_ms, mut direct) = (first_ms, Vec::new());
        while wall_ms < 1_210_000 && !matches!(direct.last(), Some((_, Verdict::Slow))) {
            let verdict = pace.observe(&Arrival {
                at: began + Duration::from_millis(wall_ms as u64),
                wall_ms,
                bytes: 100_000,
                age_ms: age_ms(wall_ms),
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
            let last = direct_times(first_ms, |_| 0, limited(0)).pop();
            assert!(matches!(last, Some((11_500..11_520, Verdict::Slow))));
        }
        let late = direct_times(0, |_| 0, limited(200_000)).pop();
        assert!(matches!(late, Some((361_500..361_520, Verdict::Slow))));
        let backlog = direct_times(0, |ms| (ms - 250_000).max(0), limited(200_000)).pop();
        assert!(matches!(backlog, Some((255_500..255_520, Verdict::Slow))));

        let late_events = direct_times(0, |ms| ms / 4000 % 2 * 3000, |_, _| 50);
        assert!(late_events.len() <= 22 * 30, "at most twice the trials");
        let steady = direct_times(0, |_| 0, |_, _| 50);
        assert_eq!(steady.len(), 11 * 30, "1.5 s in two minutes, and at first");
        let bursts = direct_times(0, |_| 0, |ms, _| if ms % 5000 < 1400 { 20 } else { 400 });
        let rare = direct_times(0, |_| 0, |_, is_direct| if is_direct { 250 } else { 5000 });
        for direct in [steady, late_events, bursts, rare] {
            assert_eq!(direct.last().unwrap().1, Verdict::Trial);
        }
    }

    #[test]
    fn a_trial_without_a_request_is_repeated_in_the_next_burst() {
        // After a first, short burst, 15 s in the middle of each period.
        let bursts = |relayed_ms: i64| {
            direct_times(
                55_000,
                |_| 0,
                move |ms, is_direct| match ms % 120_000 {
                    at @ 56_000.. if ms < 120_000 => 170_000 - at,
                    at @ 65_000.. => 170_000 - at,
                    _ if is_direct => 20,
                    _ => relayed_ms,
                },
            )
        };
        let last = bursts(60).pop();
        assert!(matches!(last, Some((181_500..181_520, Verdict::Slow))));
        assert_eq!(bursts(20).len(), 9 * 75, "one trial in each period");
    }

    #[test]
    fn a_trial_at_the_edge_of_a_burst_is_repeated_once() {
        // After a fast start, bursts of 15 s whose first requests end each trial.
        for requests in 1..i64::from(TRIAL_REQUESTS) {
            let next_burst_ms = 121_500 - 20 * requests;
            let pause_ms = |ms, is_direct| match ms % 120_000 {
                at @ 16_500.. => next_burst_ms - at,
                _ if is_direct || ms < 120_000 => 20,
                _ => 60,
            };
            let last = direct_times(0, |_| 0, pause_ms).pop();
            assert!(matches!(last, Some((251_500..251_520, Verdict::Slow))));
        }
        let slowed = direct_times(0, |_| 0, |ms, _| if ms < 5000 { 20 } else { 500 });
        assert_eq!(slowed.len(), 12 * 3, "one trial more than a steady client");
    }

    #[test]
    fn trials_go_on_after_the_clock_is_set_back() {
        let mut trial = Trial::after(86_400_000, TRIAL_PERIOD_MS);
        let verdicts = [0, 10_000].map(|wall_ms| {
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
