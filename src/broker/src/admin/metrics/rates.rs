//! Rates for the gauges that Kafka computes over a window. Scrapes take the samples, so no task
//! runs for them, and several scrapers do not shorten the window.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;
use tokio::runtime::Handle;

/// Kafka's default `metrics.sample.window.ms`. A rate covers at least this time.
const WINDOW: Duration = Duration::from_secs(30);

#[doc(hidden)]
pub struct Rates {
    started: Instant,
    /// The runtime that serves the clients.
    runtime: Handle,
    /// The last two samples of each total, the older one first.
    samples: Mutex<BTreeMap<&'static str, [(Instant, f64); 2]>>,
}

impl Rates {
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            runtime: Handle::current(),
            samples: Mutex::default(),
        }
    }

    /// The recent growth of a total that was 0 at the start, in a second.
    pub(super) fn of(&self, name: &'static str, total: f64, now: Instant) -> f64 {
        let mut all = self.samples.lock();
        let [older, newer] = all.entry(name).or_insert([(self.started, 0.0); 2]);
        if now.saturating_duration_since(newer.0) >= WINDOW {
            *older = std::mem::replace(newer, (now, total));
        }
        let seconds = now.saturating_duration_since(older.0).as_secs_f64();
        (total - older.1).max(0.0) / seconds.max(f64::EPSILON)
    }

    /// The share of their time in which the threads that serve clients had no work.
    pub(super) fn idle_share(&self) -> f64 {
        let threads = self.runtime.metrics();
        let count = threads.num_workers();
        let busy = (0..count).map(|one| threads.worker_total_busy_duration(one).as_secs_f64());
        let busy = self.of("busy", busy.sum(), Instant::now());
        (1.0 - busy / count as f64).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_rate_forgets_old_growth_however_often_it_is_scraped() {
        let rates = Rates::new();
        let at =
            |seconds, total| rates.of("a", total, rates.started + Duration::from_secs(seconds));
        let found = [
            (10, 100.0),
            (30, 600.0),
            (30, 600.0),
            (60, 660.0),
            (75, 690.0),
            (90, 690.0),
        ];
        let found = found.map(|(seconds, total)| at(seconds, total).round() as i64);
        assert_eq!(found, [10, 20, 20, 2, 2, 1]);
    }
}
