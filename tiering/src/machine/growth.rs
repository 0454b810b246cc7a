//! Estimates how fast the logs of a directory would grow while nothing can be uploaded. Pure.
//!
//! Every byte that is appended to a tiered log would stay. The other logs keep their retention, so
//! only their net growth counts.

use std::collections::VecDeque;

use strandline_types::MonotonicMs;

/// Twice the default of `log.retention.check.interval.ms`, so that the logs at their retention limit
/// have no growth.
const HISTORY_MS: i64 = 600_000;

#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct GrowthSample {
    pub at: MonotonicMs,
    /// Since the start of the process.
    pub tiered_appended_bytes: u64,
    /// The size of the logs that are not tiered.
    pub untiered_bytes: u64,
}

#[doc(hidden)]
#[derive(Debug, Default)]
pub struct LogGrowth {
    samples: VecDeque<GrowthSample>,
}

impl LogGrowth {
    pub fn add(&mut self, sample: GrowthSample) {
        self.samples.push_back(sample);
        while (self.samples.get(1)).is_some_and(|next| sample.at.ms_since(next.at) >= HISTORY_MS) {
            self.samples.pop_front();
        }
    }

    /// With the appends of at least the last `window_ms`, or of all samples. `None` until there are two.
    pub fn bytes_per_second(&self, window_ms: i64) -> Option<u64> {
        let oldest = self.samples.front()?;
        let newest = self.samples.back()?;
        let rate_since = |earlier: &GrowthSample, bytes: fn(&GrowthSample) -> u64| {
            let grown = bytes(newest).saturating_sub(bytes(earlier));
            let ms = newest.at.ms_since(earlier.at);
            (ms > 0).then(|| (grown as f64 * 1000.0 / ms as f64).ceil() as u64)
        };
        let mut samples = self.samples.iter();
        let start = samples.rfind(|sample| newest.at.ms_since(sample.at) >= window_ms);
        let tiered = rate_since(start.unwrap_or(oldest), |s| s.tiered_appended_bytes)?;
        Some(tiered.saturating_add(rate_since(oldest, |s| s.untiered_bytes)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample every ten seconds until `seconds`.
    fn growth(seconds: u64, tiered: fn(u64) -> u64, untiered: fn(u64) -> u64) -> LogGrowth {
        let mut growth = LogGrowth::default();
        for second in (0..=seconds).step_by(10) {
            growth.add(GrowthSample {
                at: MonotonicMs::new(second as i64 * 1000),
                tiered_appended_bytes: tiered(second),
                untiered_bytes: untiered(second),
            });
        }
        growth
    }

    #[test]
    fn one_sample_gives_no_rate_and_a_trickle_is_not_zero() {
        assert_eq!(growth(0, |_| 5, |_| 5).bytes_per_second(60_000), None);
        assert_eq!(growth(10, |_| 5, |_| 5).bytes_per_second(60_000), Some(0));
        let trickle = growth(60, |second| second / 60, |_| 0);
        assert_eq!(trickle.bytes_per_second(60_000), Some(1));
    }

    #[test]
    fn the_rate_follows_the_latest_appends() {
        let growth = growth(3600, |second| second.saturating_sub(3570) * 1000, |_| 0);
        assert_eq!(growth.bytes_per_second(60_000), Some(500));
        assert_eq!(growth.bytes_per_second(10_000), Some(1000));
        assert_eq!(growth.samples.len(), 61);
    }

    #[test]
    fn an_untiered_log_counts_only_until_it_reaches_its_retention_limit() {
        let growing = growth(1000, |second| second * 7, |second| second * 1000);
        assert_eq!(growing.bytes_per_second(60_000), Some(1007));
        let at_limit = growth(1000, |second| second * 7, |second| second % 300 * 1000);
        assert_eq!(at_limit.bytes_per_second(60_000), Some(7));
    }
}
