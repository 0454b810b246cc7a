//! The produce latency of the current window, compared with that of windows without remote reads.

use std::collections::VecDeque;
use std::time::Duration;

/// A window of 100 ms has too few requests for a p99, and a wait for a CPU shows here already.
const PERCENTILE: usize = 90;
/// The latencies that a window keeps.
const MOST_SAMPLES: usize = 512;
/// The usual latency is the median of so many windows, so a single slow flush does not change it.
const USUAL_WINDOWS: usize = 15;
/// A window is late above this multiple of the usual latency, plus [`TOLERATED_DELAY`].
const TOLERATED_FACTOR: f64 = 2.0;
const TOLERATED_DELAY: Duration = Duration::from_millis(1);

/// The latencies of produce requests.
#[derive(Debug, Default)]
pub(super) struct ProduceLatency {
    /// The newest latencies of the current window.
    samples: VecDeque<Duration>,
    /// The percentile of each of the last windows that remote reads have not affected.
    usual: VecDeque<Duration>,
}

impl ProduceLatency {
    pub fn record(&mut self, latency: Duration) {
        push_within(&mut self.samples, latency, MOST_SAMPLES);
    }

    /// Ends the current window and returns its percentile; `None` if it had no request.
    pub fn end_window(&mut self) -> Option<Duration> {
        percentile(self.samples.drain(..).collect(), PERCENTILE)
    }

    /// Remote reads have not caused a window's `latency`.
    pub fn accept_as_usual(&mut self, latency: Duration) {
        push_within(&mut self.usual, latency, USUAL_WINDOWS);
    }

    /// Every window is late while the usual latency is unknown.
    pub fn is_late(&self, latency: Duration) -> bool {
        let usual = percentile(self.usual.iter().copied().collect(), 50);
        usual.is_none_or(|usual| {
            let beyond_delay = latency.saturating_sub(TOLERATED_DELAY);
            beyond_delay.as_secs_f64() > usual.as_secs_f64() * TOLERATED_FACTOR
        })
    }
}

fn push_within(queue: &mut VecDeque<Duration>, latency: Duration, most: usize) {
    if queue.len() >= most {
        queue.pop_front();
    }
    queue.push_back(latency);
}

fn percentile(mut latencies: Vec<Duration>, percent: usize) -> Option<Duration> {
    latencies.sort_unstable();
    let index = latencies.len().saturating_mul(percent) / 100;
    latencies.get(index).copied()
}
