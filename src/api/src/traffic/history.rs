//! Rings of one hour, for the broker and for each topic that was active in that hour. Pure.
//!
//! A step without a sample is unknown, which is not 0.

use std::collections::HashMap;

use minicbor::{Decode, Encode};
use strandline_types::TopicId;

pub const STEP_MS: u64 = 30_000;
pub const STEPS: usize = 120;
/// Each takes 2 kB.
const MAX_TOPICS: usize = 10_000;

/// Of one topic since the last sample.
#[derive(Clone, Copy, Default)]
pub(super) struct Amounts {
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub remote_bytes: u64,
    /// A level, not a growth.
    pub copy_lag_bytes: u64,
}

/// Of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
#[non_exhaustive]
pub struct Rates {
    /// These three are bytes a second.
    #[n(0)]
    pub bytes_in: f32,
    #[n(1)]
    pub bytes_out: f32,
    #[n(2)]
    pub remote_bytes: f32,
    /// The peak.
    #[n(3)]
    pub copy_lag_bytes: f32,
}

impl Rates {
    pub fn plus(self, other: Self) -> Self {
        Self {
            bytes_in: self.bytes_in + other.bytes_in,
            bytes_out: self.bytes_out + other.bytes_out,
            remote_bytes: self.remote_bytes + other.remote_bytes,
            copy_lag_bytes: self.copy_lag_bytes + other.copy_lag_bytes,
        }
    }

    /// Adds a sample to a step, which holds bytes until it is reported.
    fn absorb(&mut self, sample: Self) {
        *self = Self {
            copy_lag_bytes: self.copy_lag_bytes.max(sample.copy_lag_bytes),
            ..self.plus(sample)
        };
    }
}

/// The values of the last [`STEPS`] steps up to `newest`.
struct Ring<T> {
    values: Box<[T; STEPS]>,
    newest: u64,
}

impl<T: Copy + Default> Ring<T> {
    fn new(newest: u64) -> Self {
        Self {
            values: Box::new([T::default(); STEPS]),
            newest,
        }
    }

    fn advance_to(&mut self, step: u64) -> Option<&mut T> {
        for skipped in (self.newest + 1..=step).take(STEPS) {
            *self.values.get_mut(skipped as usize % STEPS)? = T::default();
        }
        self.newest = step;
        self.values.get_mut(step as usize % STEPS)
    }

    fn get(&self, step: u64) -> T {
        let is_kept = self
            .newest
            .checked_sub(step)
            .is_some_and(|age| age < STEPS as u64);
        let value = self.values.get(step as usize % STEPS).filter(|_| is_kept);
        value.copied().unwrap_or_default()
    }
}

#[derive(Clone, Copy, Default)]
struct Step {
    sampled_ms: u64,
    total: Rates,
    /// An active topic has found no place.
    is_crowded: bool,
}

pub(super) struct History {
    last_sample_ms: u64,
    steps: Ring<Step>,
    /// Each with its first step.
    topics: HashMap<TopicId, (u64, Ring<Rates>)>,
}

impl History {
    pub fn new(now_ms: u64) -> Self {
        Self {
            last_sample_ms: now_ms,
            steps: Ring::new(now_ms / STEP_MS),
            topics: HashMap::new(),
        }
    }

    /// `amounts` has only the active topics.
    pub fn record(&mut self, now_ms: u64, amounts: HashMap<TopicId, Amounts>) {
        let now = now_ms / STEP_MS;
        if now > self.steps.newest {
            self.topics
                .retain(|_, (_, ring)| ring.newest + STEPS as u64 > now);
        }
        let Some(step) = self.steps.advance_to(now) else {
            return;
        };
        step.sampled_ms += now_ms.saturating_sub(self.last_sample_ms);
        self.last_sample_ms = now_ms;
        let mut total = Rates::default();
        for (topic, amounts) in amounts {
            let sample = Rates {
                bytes_in: amounts.bytes_in as f32,
                bytes_out: amounts.bytes_out as f32,
                remote_bytes: amounts.remote_bytes as f32,
                copy_lag_bytes: amounts.copy_lag_bytes as f32,
            };
            total = total.plus(sample);
            if self.topics.len() >= MAX_TOPICS && !self.topics.contains_key(&topic) {
                step.is_crowded = true;
                continue;
            }
            let (_, ring) = self
                .topics
                .entry(topic)
                .or_insert_with(|| (now, Ring::new(now)));
            if let Some(value) = ring.advance_to(now) {
                value.absorb(sample);
            }
        }
        step.total.absorb(total);
    }

    /// Nobody can ask for a deleted topic. Its traffic stays in the broker's total.
    pub fn retain_topics(&mut self, exists: impl Fn(TopicId) -> bool) {
        self.topics.retain(|id, _| exists(*id));
    }

    /// [`STEPS`] steps, the last of which contains `now_ms`.
    pub fn report(&self, now_ms: u64, topic: Option<TopicId>) -> Vec<Option<Rates>> {
        let rates_of = |number: u64| {
            let step = Some(self.steps.get(number)).filter(|step| step.sampled_ms > 0)?;
            let bytes = match topic.map(|topic| self.topics.get(&topic)) {
                None => step.total,
                Some(Some((first, ring))) if *first <= number => ring.get(number),
                Some(_) if step.is_crowded => return None,
                Some(_) => Rates::default(),
            };
            let seconds = step.sampled_ms as f32 / 1000.0;
            Some(Rates {
                bytes_in: bytes.bytes_in / seconds,
                bytes_out: bytes.bytes_out / seconds,
                remote_bytes: bytes.remote_bytes / seconds,
                copy_lag_bytes: bytes.copy_lag_bytes,
            })
        };
        let ages = (0..STEPS as u64).rev();
        ages.map(|age| rates_of((now_ms / STEP_MS).checked_sub(age)?))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1000 * STEP_MS;

    fn topic(number: usize) -> TopicId {
        TopicId(uuid::Uuid::from_u128(number as u128))
    }

    fn active(topics: std::ops::Range<usize>, bytes: u64) -> HashMap<TopicId, Amounts> {
        let amounts = Amounts {
            bytes_in: bytes,
            copy_lag_bytes: bytes,
            ..Amounts::default()
        };
        topics.map(|number| (topic(number), amounts)).collect()
    }

    #[test]
    fn a_deleted_topic_frees_its_ring_and_stays_in_the_total() {
        let mut history = History::new(START_MS);
        let now_ms = START_MS + 1000;
        history.record(now_ms, active(0..100, 5));
        history.retain_topics(|id| id == topic(7));
        assert_eq!(history.topics.len(), 1);
        assert_eq!(
            last(&history, now_ms, Some(topic(7)), 1),
            [Some((5.0, 5.0))]
        );
        assert_eq!(last(&history, now_ms, None, 1), [Some((500.0, 500.0))]);
    }

    /// The bytes in and the upload lag of the last steps.
    fn last(
        history: &History,
        now_ms: u64,
        topic: Option<TopicId>,
        count: usize,
    ) -> Vec<Option<(f32, f32)>> {
        let steps = history
            .report(now_ms, topic)
            .into_iter()
            .skip(STEPS - count);
        steps
            .map(|rates| rates.map(|rates| (rates.bytes_in, rates.copy_lag_bytes)))
            .collect()
    }

    #[test]
    fn a_step_has_its_mean_rate_and_its_peak_lag_until_it_is_an_hour_old() {
        let mut history = History::new(START_MS);
        history.record(START_MS + 10_000, active(0..2, 3000));
        history.record(START_MS + 20_000, active(0..1, 1000));
        // A stall leaves a gap, and no spike.
        let now_ms = START_MS + 70_000;
        history.record(now_ms, active(1..2, 500));
        assert_eq!(
            last(&history, now_ms, None, 4),
            [None, Some((350.0, 6000.0)), None, Some((10.0, 500.0))]
        );
        assert_eq!(
            last(&history, now_ms, Some(topic(0)), 3),
            [Some((200.0, 3000.0)), None, Some((0.0, 0.0))]
        );
        assert_eq!(
            last(&history, now_ms, Some(topic(9)), 1),
            [Some((0.0, 0.0))]
        );

        let next_lap_ms = START_MS + STEPS as u64 * STEP_MS;
        history.record(next_lap_ms, HashMap::new());
        for topic in [None, Some(topic(0)), Some(topic(1))] {
            assert_eq!(last(&history, next_lap_ms, topic, 1), [Some((0.0, 0.0))]);
        }
        assert_eq!(
            history.report(next_lap_ms, None)[1].unwrap().bytes_in as u64,
            10
        );
        assert_eq!(history.topics.len(), 1);
    }

    #[test]
    fn topics_beyond_the_limit_are_unknown_and_still_count_in_the_total() {
        let mut history = History::new(START_MS);
        history.record(START_MS + 1000, active(0..MAX_TOPICS, 1));
        history.record(START_MS + 2000, active(MAX_TOPICS..10 * MAX_TOPICS, 1));
        let now_ms = START_MS + 2000;
        assert_eq!(history.topics.len(), MAX_TOPICS);
        assert!(MAX_TOPICS * size_of::<[Rates; STEPS]>() < 20_000_000);
        assert_eq!(
            last(&history, now_ms, Some(topic(0)), 1),
            [Some((0.5, 1.0))]
        );
        assert_eq!(last(&history, now_ms, Some(topic(MAX_TOPICS)), 1), [None]);
        assert_eq!(
            last(&history, now_ms, None, 1),
            [Some((50_000.0, 90_000.0))]
        );
    }
}
