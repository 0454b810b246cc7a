//! Decides when a slow request is sent a second time. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use super::caller::Hedging;

const MAX_SAVED_HEDGES: u32 = 20;
const SAMPLES: usize = 64;

/// The latencies and hedges of one caller's requests of one kind to one store.
#[derive(Debug)]
pub(super) struct HedgeBudget {
    rule: Hedging,
    latencies: VecDeque<Duration>,
    saved_responses: u32,
    /// The hedges since the start.
    pub sent: u64,
}

impl HedgeBudget {
    pub fn new(rule: Hedging) -> Self {
        Self {
            rule,
            latencies: VecDeque::new(),
            saved_responses: rule.initial_hedges * rule.responses_per_hedge,
            sent: 0,
        }
    }

    /// Only responses earn hedges, so a store that is down gets no extra load.
    pub fn note_response(&mut self, latency: Duration) {
        self.latencies.push_front(latency);
        self.latencies.truncate(SAMPLES);
        let most = MAX_SAVED_HEDGES * self.rule.responses_per_hedge;
        self.saved_responses = (self.saved_responses + 1).min(most);
    }

    pub fn delay(&self) -> Duration {
        let mut sorted: Vec<_> = self.latencies.iter().copied().collect();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
        let delay = median.saturating_mul(self.rule.slow_factor);
        delay.max(self.rule.min_delay)
    }

    pub fn try_hedge(&mut self) -> bool {
        let Some(left) = self
            .saved_responses
            .checked_sub(self.rule.responses_per_hedge)
        else {
            return false;
        };
        self.saved_responses = left;
        self.sent += 1;
        true
    }
}
