//! The steady rates of counters. Pure.
//!
//! The history has the last seven windows. Each lasts an eighth of the history's age, from ten seconds
//! to a day. A counter has a rate only if it has risen in most windows, so a burst has none.
//! The requests of a burst count once. Each broker has a history, and the rates are those of their sum,
//! because a steady load moves with its leader.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_types::TopicId;

use super::estimate::MONTH;
use crate::crc32c;
use crate::meter::Account;

const MAGIC: &[u8; 8] = b"STRUSGE1";
const WINDOWS: usize = 7;
const MIN_WINDOWS: usize = 4;
const MIN_WINDOW_SECONDS: f64 = 10.0;
const MAX_WINDOW_SECONDS: f64 = 86_400.0;
/// A window counts with at most this multiple of the median rate.
const PEAK_FACTOR: f64 = 3.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[non_exhaustive]
pub enum Counter {
    #[n(0)]
    Puts(#[n(0)] Account),
    #[n(1)]
    Gets(#[n(0)] Account),
    #[n(2)]
    WrittenBytes(#[n(0)] Account),
    #[n(3)]
    ReadBytes(#[n(0)] Account),
    #[n(4)]
    ProducedBytes(#[n(0)] TopicId),
    #[n(5)]
    CrossZoneBytes(#[n(0)] TopicId),
    /// The part of the cross-zone bytes that the relay has saved.
    #[n(6)]
    RelayedBytes(#[n(0)] TopicId),
    /// These two are also in [`Account::Other`].
    #[n(7)]
    RelayPuts,
    #[n(8)]
    RelayGets,
}

impl Counter {
    fn topic(self) -> Option<TopicId> {
        match self {
            Self::Puts(account)
            | Self::Gets(account)
            | Self::WrittenBytes(account)
            | Self::ReadBytes(account) => match account {
                Account::Logs(id) | Account::Indexes(id) | Account::Bundled(id) => Some(id),
                Account::SegmentBundles | Account::RestorePoints | Account::Other => None,
            },
            Self::ProducedBytes(id) | Self::CrossZoneBytes(id) | Self::RelayedBytes(id) => Some(id),
            Self::RelayPuts | Self::RelayGets => None,
        }
    }

    /// The bytes of a burst are stored already, and must not be projected.
    fn is_growth(self) -> bool {
        matches!(
            self,
            Self::ProducedBytes(_) | Self::WrittenBytes(Account::Logs(_) | Account::SegmentBundles)
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
struct Window {
    #[n(0)]
    seconds: f64,
    #[n(1)]
    counts: BTreeMap<Counter, f64>,
}

#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub struct RateHistory {
    /// Without the time for which the broker was down.
    #[n(0)]
    age_seconds: f64,
    /// Oldest first.
    #[n(1)]
    closed: Vec<Window>,
    #[n(2)]
    open: Window,
}

impl RateHistory {
    /// `None` unless the bytes are a whole history.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (crc, cbor) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        minicbor::decode(cbor)
            .ok()
            .filter(|_| crc32c(cbor).to_be_bytes() == *crc)
    }

    pub fn encode(&self) -> Vec<u8> {
        let cbor = minicbor::to_vec(self).unwrap_or_default();
        [MAGIC.as_slice(), &crc32c(&cbor).to_be_bytes(), &cbor].concat()
    }

    /// The time until the open window is complete.
    pub fn seconds_left(&self) -> f64 {
        let length = (self.age_seconds - self.open.seconds) / (WINDOWS + 1) as f64;
        length.clamp(MIN_WINDOW_SECONDS, MAX_WINDOW_SECONDS) - self.open.seconds
    }

    /// Adds the rise of the counters in the last `seconds`.
    pub fn add(&mut self, seconds: f64, rises: impl Iterator<Item = (Counter, f64)>) {
        self.age_seconds += seconds;
        self.open.seconds += seconds;
        for (counter, rise) in rises.filter(|(_, rise)| *rise > 0.0) {
            *self.open.counts.entry(counter).or_default() += rise;
        }
        if self.seconds_left() <= 0.0 {
            self.closed.push(std::mem::take(&mut self.open));
            self.closed
                .drain(..self.closed.len().saturating_sub(WINDOWS));
        }
    }

    /// Forgets the counters of all other topics. The meter moves their requests to [`Account::Other`].
    #[doc(hidden)]
    pub fn retain_topics(&mut self, exists: impl Fn(TopicId) -> bool) {
        for window in self.closed.iter_mut().chain([&mut self.open]) {
            let counts = &mut window.counts;
            counts.retain(|counter, _| counter.topic().is_none_or(&exists));
        }
    }

    /// The history of a cluster, in the windows of the oldest of `histories`. All end now.
    pub fn sum(mut histories: Vec<Self>) -> Self {
        histories.sort_by(|a, b| a.age_seconds.total_cmp(&b.age_seconds));
        let mut sum = histories.pop().unwrap_or_default();
        for history in histories {
            let mut ago = 0.0;
            for window in history.closed.iter().chain([&history.open]).rev() {
                sum.spread(ago, window);
                ago += window.seconds;
            }
            let Some(first) = history.closed.first() else {
                continue;
            };
            // A steady load was the same before the first window.
            let seconds = history.age_seconds - ago;
            let scale = seconds * first.seconds.recip();
            let counts = first
                .counts
                .iter()
                .filter(|(of, _)| history.rate(of).is_some());
            let counts = counts.map(|(of, count)| (*of, count * scale)).collect();
            sum.spread(ago, &Window { seconds, counts });
        }
        sum
    }

    /// Adds the counts of a window that has ended so many seconds ago to the windows that it overlaps.
    fn spread(&mut self, ago: f64, other: &Window) {
        let mut end = 0.0_f64;
        for window in self.closed.iter_mut().chain([&mut self.open]).rev() {
            let start = end + window.seconds;
            let overlap = start.min(ago + other.seconds) - end.max(ago);
            for (counter, count) in other.counts.iter().filter(|_| overlap > 0.0) {
                *window.counts.entry(*counter).or_default() += count * overlap / other.seconds;
            }
            end = start;
        }
    }

    /// The time over which the rates are measured.
    pub fn seconds(&self) -> f64 {
        self.closed
            .iter()
            .fold(0.0, |sum, window| sum + window.seconds)
    }

    /// Per second.
    pub fn rates(&self) -> BTreeMap<Counter, f64> {
        let mut rates = BTreeMap::<_, f64>::new();
        for (counter, count) in self
            .closed
            .iter()
            .chain([&self.open])
            .flat_map(|window| &window.counts)
        {
            *rates.entry(*counter).or_default() += count / MONTH;
        }
        rates.retain(|counter, rate| {
            let steady = self.rate(counter);
            *rate = steady.unwrap_or(*rate);
            steady.is_some() || !counter.is_growth()
        });
        rates
    }

    fn rate(&self, counter: &Counter) -> Option<f64> {
        let rate_in = |window: &Window| {
            window
                .counts
                .get(counter)
                .map_or(0.0, |count| count / window.seconds)
        };
        // Two idle days are a weekend.
        let is_over =
            |window: &Window| rate_in(window) == 0.0 && window.seconds < MAX_WINDOW_SECONDS;
        if self.closed.len() < MIN_WINDOWS || self.closed.iter().rev().take(2).all(is_over) {
            return None;
        }
        let mut rates: Vec<_> = self.closed.iter().map(rate_in).collect();
        rates.sort_by(f64::total_cmp);
        let peak = rates
            .get((rates.len() - 1) / 2)
            .filter(|median| **median > 0.0)?
            * PEAK_FACTOR;
        let counts = self
            .closed
            .iter()
            .map(|window| rate_in(window).min(peak) * window.seconds);
        Some(counts.sum::<f64>() / self.seconds())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNTER: Counter = Counter::Puts(Account::Other);
    const DAY: u32 = 86_400;

    /// The rate after so many seconds, with a restart in the middle.
    fn rate(seconds: u32, step: u32, rise: impl Fn(u32) -> f64) -> f64 {
        let mut history = RateHistory::default();
        for second in (0..seconds).step_by(step as usize) {
            history.add(step.into(), [(COUNTER, rise(second))].into_iter());
            if second == seconds / 2 {
                history = RateHistory::decode(&history.encode()).unwrap();
            }
        }
        history.rates().get(&COUNTER).copied().unwrap_or(0.0)
    }

    #[test]
    fn a_deleted_topic_leaves_no_counter() {
        let [kept, deleted] = [1, 2].map(|id| TopicId(uuid::Uuid::from_u128(id)));
        let history_of = |topics: &[TopicId]| {
            let mut history = RateHistory::default();
            for _ in 0..55 {
                let own = |id: &TopicId| {
                    [
                        Counter::ProducedBytes(*id),
                        Counter::Gets(Account::Logs(*id)),
                    ]
                };
                let counters = topics.iter().flat_map(own).chain([COUNTER]);
                history.add(1.0, counters.map(|counter| (counter, 1.0)));
            }
            history
        };
        let mut history = history_of(&[kept, deleted]);
        history.retain_topics(|id| id == kept);
        assert_eq!(history, history_of(&[kept]));
    }

    #[test]
    fn a_burst_counts_at_most_once_whenever_it_is_measured() {
        for start in [0, 5, 35, 500] {
            for after in [0, 1, 10, 25, 60, 1000] {
                let burst = |second| {
                    if (start..start + 10).contains(&second) {
                        100.0
                    } else {
                        0.0
                    }
                };
                assert!(
                    rate(start + 10 + after, 1, burst) * MONTH < 1001.0,
                    "{start} {after}"
                );
            }
        }
    }

    #[test]
    fn steady_and_periodic_loads_have_their_mean() {
        let when = |is_on: bool| f64::from(u8::from(is_on));
        for (found, expected) in [
            (rate(45, 1, |_| 2.0), 2.0),
            (rate(3600, 1, |second| when(second % 60 == 0)), 1.0 / 60.0),
            (
                rate(60 * DAY, 600, |second| when(second % DAY == 0)),
                1.0 / f64::from(DAY),
            ),
            (
                rate(63 * DAY, 600, |second| 600.0 * when(second / DAY % 7 < 5)),
                5.0 / 7.0,
            ),
        ] {
            assert!(
                (found / expected - 1.0).abs() < 0.1,
                "{found} for {expected}"
            );
        }
    }

    #[test]
    fn a_load_keeps_its_rate_when_it_moves_between_brokers_of_any_age() {
        for (end, turn) in [
            (200, 70),
            (3600, 3000),
            (30 * DAY, 2 * DAY),
            (30 * DAY, 27 * DAY),
        ] {
            let starts = [0, end / 50, end / 4];
            let step = end / 200;
            let mut histories = vec![RateHistory::default(); 3];
            for second in (0..end).step_by(step as usize) {
                let leader = (second / turn % 3) as usize;
                for (broker, history) in histories.iter_mut().enumerate() {
                    let rise = if broker == leader { step.into() } else { 0.0 };
                    if second >= starts[broker] || broker == leader {
                        history.add(step.into(), [(COUNTER, rise)].into_iter());
                    }
                }
            }
            let rate = RateHistory::sum(histories).rates()[&COUNTER];
            assert!((rate - 1.0).abs() < 0.1, "{rate} after {end} s");
        }
    }

    #[test]
    fn a_corrupt_file_is_no_history() {
        let mut bytes = RateHistory::default().encode();
        *bytes.last_mut().unwrap() ^= 1;
        assert_eq!(RateHistory::decode(&bytes), None);
    }
}
