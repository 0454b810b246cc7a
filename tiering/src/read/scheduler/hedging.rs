//! Decides when a slow GET is sent a second time.

use std::collections::VecDeque;
use std::time::Duration;

/// So many responses pay for one hedged request.
const RESPONSES_PER_HEDGE: u32 = 25;
const MAX_SAVED_HEDGES: u32 = 20;
const SAMPLES: usize = 64;
/// A request is slow after this multiple of the median time to the first byte.
const SLOW_FACTOR: u32 = 3;
const MIN_DELAY: Duration = Duration::from_millis(150);

#[derive(Debug, Default)]
pub(crate) struct HedgeBudget {
    latencies: VecDeque<Duration>,
    saved_responses: u32,
}

impl HedgeBudget {
    /// Only responses earn hedges, so a store that is down gets no extra load.
    pub fn note_response(&mut self, latency: Duration) {
        self.latencies.push_front(latency);
        self.latencies.truncate(SAMPLES);
        self.saved_responses =
            (self.saved_responses + 1).min(MAX_SAVED_HEDGES * RESPONSES_PER_HEDGE);
    }

    pub fn delay(&self) -> Duration {
        let mut sorted: Vec<_> = self.latencies.iter().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).map_or(MIN_DELAY, |median| {
            median.saturating_mul(SLOW_FACTOR).max(MIN_DELAY)
        })
    }

    pub fn try_hedge(&mut self) -> bool {
        let left = self.saved_responses.checked_sub(RESPONSES_PER_HEDGE);
        left.map(|left| self.saved_responses = left).is_some()
    }
}
