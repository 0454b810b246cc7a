//! Java's producer with its default settings, simulated against the rate gate and the pace.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::pace::{Arrival, ClientPace, RateGate, Verdict};

const BATCH_BYTES: usize = 16_000;
const IN_FLIGHT: usize = 5;
const INTERVAL_MS: i64 = 250;
/// A PUT and a GET.
const SHIPMENT_MS: i64 = 160;

/// The age that the timestamps show, from the true age and the time since the start.
type ShownAge = fn(i64, i64) -> i64;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    first_ms: i64,
    bytes_per_ms: i64,
    /// From the release of a request to its response.
    broker_ms: i64,
    /// The broker stalls for 1.4 s in so many trials.
    stalled_trials: u32,
    /// With 0, the gate is always open, as when other clients keep the broker busy.
    min_bytes_per_second: u64,
    age_ms: ShownAge,
}

const UNTUNED: Scenario = Scenario {
    first_ms: 0,
    bytes_per_ms: 5000,
    broker_ms: 10,
    stalled_trials: 0,
    min_bytes_per_second: 0,
    age_ms: |age_ms, _| age_ms,
};

#[derive(Debug, Default)]
struct Outcome {
    /// The start of each rest, since the first request.
    rests_ms: Vec<i64>,
    greatest_lag_ms: i64,
    relayed_share: f64,
}

impl Scenario {
    fn run(mut self, seconds: i64) -> Outcome {
        let began = Instant::now();
        let mut gate = RateGate::default();
        let mut pace = ClientPace::default();
        let mut responses = VecDeque::from([self.first_ms; IN_FLIGHT]);
        let mut outcome = Outcome::default();
        let mut stalled_until_ms = 0;
        let mut sent = 0;
        let mut relayed = 0;
        loop {
            let due_ms = self.first_ms + sent * BATCH_BYTES as i64 / self.bytes_per_ms;
            let wall_ms = due_ms.max(responses.pop_front().unwrap());
            let elapsed_ms = wall_ms - self.first_ms;
            if elapsed_ms > seconds * 1000 {
                outcome.relayed_share = f64::from(relayed) / sent as f64;
                return outcome;
            }
            let arrival = Arrival {
                at: began + Duration::from_millis(wall_ms as u64),
                wall_ms,
                bytes: BATCH_BYTES,
                age_ms: (self.age_ms)(wall_ms - due_ms, elapsed_ms),
                gap: None,
            };
            // The first requests of a trial pass, so that it is not sparse.
            let may_stall = wall_ms % 1000 >= 250 && wall_ms > stalled_until_ms + 1000;
            let mut released_ms = wall_ms;
            match self.admit(&mut gate, &mut pace, &arrival) {
                Some(Verdict::Relay) => {
                    released_ms += INTERVAL_MS - wall_ms % INTERVAL_MS + SHIPMENT_MS;
                    relayed += 1;
                }
                Some(Verdict::Trial) if self.stalled_trials > 0 && may_stall => {
                    self.stalled_trials -= 1;
                    stalled_until_ms = wall_ms + 1400;
                }
                Some(Verdict::Slow) => outcome.rests_ms.push(elapsed_ms),
                _ => {}
            }
            let response_ms = released_ms.max(stalled_until_ms) + self.broker_ms;
            responses.push_back(response_ms.max(*responses.back().unwrap()));
            outcome.greatest_lag_ms = outcome.greatest_lag_ms.max(wall_ms - due_ms);
            sent += 1;
        }
    }

    /// The order of `Relay::add`. `None` is a direct request without a verdict.
    fn admit(self, gate: &mut RateGate, pace: &mut ClientPace, one: &Arrival) -> Option<Verdict> {
        if pace.rests(one.at) {
            None
        } else if gate.admit(one.at, one.bytes, self.min_bytes_per_second) {
            Some(pace.observe(one))
        } else {
            pace.observe_at_low_rate(one);
            None
        }
    }

    /// Whenever the client starts, relative to the trials.
    fn assert_rests_within(self, seconds: i64) {
        for first_ms in (0..10_000).step_by(230) {
            let scenario = Self { first_ms, ..self };
            let outcome = scenario.run(seconds);
            assert!(!outcome.rests_ms.is_empty(), "{scenario:?}: {outcome:?}");
        }
    }
}

/// The relay holds the client below the least rate, so the gate opens and closes every ten seconds.
#[test]
fn a_producer_that_closes_the_gate_in_the_rhythm_of_its_trials_falls_back() {
    for broker_ms in [10, 40, 50, 60, 70] {
        let alone = Scenario {
            broker_ms,
            min_bytes_per_second: 1 << 20,
            ..UNTUNED
        };
        alone.assert_rests_within(30);
        let without_timestamps = Scenario {
            age_ms: |_, _| 0,
            ..alone
        };
        without_timestamps.assert_rests_within(30);
    }
}

#[test]
fn a_producer_falls_back_although_a_busy_broker_spoils_every_trial() {
    for (broker_ms, stalled_trials) in [(60, u32::MAX), (200, 0), (200, u32::MAX), (600, 0)] {
        let scenario = Scenario {
            broker_ms,
            stalled_trials,
            ..UNTUNED
        };
        scenario.assert_rests_within(20);
    }
}

/// `send` blocks on a full buffer, so the age of the records stops growing.
#[test]
fn a_stalled_trial_is_repeated_for_a_producer_with_a_full_buffer() {
    for stalled_trials in 0..=3 {
        let scenario = Scenario {
            broker_ms: 40,
            stalled_trials,
            age_ms: |age_ms, _| age_ms.min(3000),
            ..UNTUNED
        };
        scenario.assert_rests_within(45);
    }
}

/// Direct replication is too little faster for a trial, but fast enough for the producer.
#[test]
fn the_lag_of_a_producer_that_is_barely_limited_stays_bounded() {
    let scenario = Scenario {
        bytes_per_ms: 90,
        broker_ms: 700,
        ..UNTUNED
    };
    let outcome = scenario.run(3600);
    assert!(outcome.greatest_lag_ms < 12_000, "{outcome:?}");
    assert!(outcome.rests_ms.len() > 1, "{outcome:?}");
}

#[test]
fn a_producer_that_keeps_up_stays_relayed_whatever_its_timestamps() {
    let cases: [(ShownAge, usize); 6] = [
        (|age_ms, _| age_ms, 0),
        // A replay that is faster than the clock, and late events.
        (|_, ms| 86_400_000 - 5 * ms, 0),
        (|_, ms| ms / 4000 % 2 * 3000, 0),
        (|_, ms| ms / 5000 * 60_000, 0),
        // A slow replay and a constant timestamp cost one minute in seventeen.
        (|_, ms| ms / 2, 4),
        (|_, ms| ms, 4),
    ];
    for (number, (age_ms, rests)) in cases.into_iter().enumerate() {
        let scenario = Scenario {
            bytes_per_ms: 100,
            age_ms,
            ..UNTUNED
        };
        let outcome = scenario.run(3600);
        assert_eq!(outcome.rests_ms.len(), rests, "{number}: {outcome:?}");
        assert!(outcome.relayed_share > 0.9, "{number}: {outcome:?}");
    }
}
