//! The rate of remote reads, from the producers' latency and the ingest rate. Pure: the caller
//! passes the time.

use std::time::{Duration, Instant};

use super::Way;

/// The rate changes once in this time.
const WINDOW: Duration = Duration::from_millis(100);
/// A producer or a remote reader counts as active for so long.
const RECENT: Duration = Duration::from_millis(500);
/// A produce request is late above this multiple of the usual p99, plus [`TOLERATED_SECONDS`].
const TOLERATED_FACTOR: f64 = 1.5;
const TOLERATED_SECONDS: f64 = 0.001;
/// The share of late requests that lowers the rate.
const LATE_SHARE: f64 = 0.01;
const DECREASE: f64 = 0.85;
const INCREASE: f64 = 1.1;
/// The step of the estimate of the usual p99. A hundred samples below it undo one above it.
const STEP: f64 = 0.05;
/// Each waiting reader gets at least this multiple of the ingest rate, so its lag shrinks.
const CATCH_UP_FACTOR: f64 = 2.0;
/// The weight of one window in the ingest rate.
const SMOOTHING: f64 = 0.1;
/// No rate that matters is higher.
const MOST: f64 = 16e9;

/// The requests and bytes since the rate last changed.
#[derive(Debug, Default)]
struct Window {
    requests: u32,
    late_requests: u32,
    produced_bytes: f64,
    /// For each [`Way`].
    passed_bytes: [f64; 2],
    most_readers: usize,
}

/// All rates are in bytes per second.
#[derive(Debug)]
pub(super) struct Pace {
    configured_floor: f64,
    floor: f64,
    rate: f64,
    ingest_rate: f64,
    /// The p99 in seconds that remote reads have not caused; `None` before the first request.
    usual_p99: Option<f64>,
    window: Window,
    window_began: Instant,
    produced_at: Option<Instant>,
    read_at: Option<Instant>,
    /// For each [`Way`], the time at which the bytes that have passed are paid for.
    free_at: [Instant; 2],
}

impl Pace {
    pub fn new(floor: u64, now: Instant) -> Self {
        let floor = floor.max(1) as f64;
        Self {
            configured_floor: floor,
            floor,
            rate: MOST,
            ingest_rate: 0.0,
            usual_p99: None,
            window: Window::default(),
            window_began: now,
            produced_at: None,
            read_at: None,
            free_at: [now; 2],
        }
    }

    /// The rate that holds remote reads back now, if any.
    pub fn limit(&self, now: Instant) -> Option<f64> {
        let applies = is_recent(self.produced_at, now) && is_recent(self.read_at, now);
        (applies && self.rate < MOST).then_some(self.rate)
    }

    /// A producer is active.
    pub fn note_producer(&mut self, now: Instant) {
        self.produced_at = Some(now);
    }

    /// A produce request of so many `bytes` got its response after `latency`.
    pub fn note_produce(&mut self, bytes: usize, latency: Duration, now: Instant) {
        self.adjust(now);
        self.note_producer(now);
        let latency = latency.as_secs_f64().max(1e-6);
        let usual = self.usual_p99.get_or_insert(latency);
        let is_late = latency > *usual * TOLERATED_FACTOR + TOLERATED_SECONDS;
        // At the floor, slower reads cannot help: this latency is the new normal.
        if !is_recent(self.read_at, now) || self.rate <= self.floor {
            let step = if latency > *usual { 1.0 } else { -LATE_SHARE };
            *usual *= 1.0 + STEP * step;
        }
        let window = &mut self.window;
        window.requests = window.requests.saturating_add(1);
        window.late_requests = window.late_requests.saturating_add(is_late.into());
        window.produced_bytes += bytes as f64;
    }

    /// How long `bytes` wait for those before them, while so many `readers` wait.
    pub fn reserve(&mut self, way: Way, bytes: usize, readers: usize, now: Instant) -> Duration {
        self.adjust(now);
        self.read_at = Some(now);
        self.window.most_readers = self.window.most_readers.max(readers);
        *of_way(&mut self.window.passed_bytes, way) += bytes as f64;
        if !is_recent(self.produced_at, now) {
            return Duration::ZERO;
        }
        let free_at = of_way(&mut self.free_at, way);
        let from = (*free_at).max(now);
        let cost = Duration::try_from_secs_f64(bytes as f64 / self.rate);
        *free_at = from.checked_add(cost.unwrap_or_default()).unwrap_or(from);
        from.saturating_duration_since(now)
    }

    /// Ends the window if its time is over.
    fn adjust(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.window_began);
        if elapsed < WINDOW {
            return;
        }
        let (window, seconds) = (std::mem::take(&mut self.window), elapsed.as_secs_f64());
        self.window_began = now;
        let weight = (SMOOTHING * elapsed.div_duration_f64(WINDOW)).min(1.0);
        self.ingest_rate += weight * (window.produced_bytes / seconds - self.ingest_rate);
        let catch_up = CATCH_UP_FACTOR * self.ingest_rate * window.most_readers.max(1) as f64;
        self.floor = self.configured_floor.max(catch_up);
        let [from_bucket, to_reader] = window.passed_bytes;
        let reached = from_bucket.max(to_reader) / seconds;
        let is_late = f64::from(window.late_requests) > LATE_SHARE * f64::from(window.requests);
        let rate = if is_late && reached > 0.0 {
            // A limit far above the readers' own rate would take long to matter.
            self.rate.min(2.0 * reached) * DECREASE
        } else {
            self.rate * INCREASE
        };
        self.rate = rate.min(MOST).max(self.floor);
    }
}

fn is_recent(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| now.saturating_duration_since(at) < RECENT)
}

fn of_way<T>([from_bucket, to_reader]: &mut [T; 2], way: Way) -> &mut T {
    match way {
        Way::FromBucket => from_bucket,
        Way::ToReader => to_reader,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: f64 = 1e6;
    const FLOOR: f64 = 64.0 * MB;
    /// The rate of readers that nothing holds back.
    const UNLIMITED: f64 = 1000.0 * MB;

    /// One request each millisecond: 10 s alone, then 20 s beside `readers`. `latency_ms` gets their
    /// rate. Returns their mean rate in the last 10 s.
    fn read_rate(ingest: f64, readers: usize, latency_ms: impl Fn(f64) -> f64) -> f64 {
        let began = Instant::now();
        let mut pace = Pace::new(FLOOR as u64, began);
        let mut sum = 0.0;
        for ms in 0..30_000 {
            let now = began + Duration::from_millis(ms);
            let mut rate = 0.0;
            if ms >= 10_000 {
                rate = pace.rate.min(UNLIMITED);
                pace.reserve(Way::ToReader, (rate / 1000.0) as usize, readers, now);
            }
            let latency = Duration::from_secs_f64(latency_ms(rate) / 1000.0);
            pace.note_produce((ingest / 1000.0) as usize, latency, now);
            sum += if ms >= 20_000 { rate } else { 0.0 };
        }
        sum / 10_000.0
    }

    #[test]
    fn readers_are_not_slowed_for_a_latency_that_they_do_not_cause() {
        for usual_ms in [0.1, 2.0, 300.0] {
            assert!(read_rate(MB, 1, |_| usual_ms) >= UNLIMITED, "{usual_ms}");
        }
    }

    #[test]
    fn the_rate_settles_where_readers_begin_to_delay_producers() {
        let rate = read_rate(MB, 1, |rate| if rate > 400.0 * MB { 20.0 } else { 1.0 });
        assert!((320.0 * MB..440.0 * MB).contains(&rate), "{rate}");
    }

    #[test]
    fn each_reader_outruns_the_producers_however_late_they_are() {
        let worse = std::cell::Cell::new(1.0);
        let ever_later = |rate: f64| {
            worse.set(if rate > 0.0 { worse.get() + 10.0 } else { 1.0 });
            worse.get()
        };
        assert!(read_rate(MB, 1, ever_later) >= FLOOR);
        for readers in [1, 4] {
            let rate = read_rate(100.0 * MB, readers, ever_later);
            assert!(rate >= 190.0 * MB * readers as f64, "{readers}: {rate}");
        }
    }

    #[test]
    fn each_way_waits_for_its_own_bytes_and_only_beside_a_producer() {
        let now = Instant::now();
        let mut pace = Pace::new(1000, now);
        pace.rate = 1000.0;
        let waits =
            |pace: &mut Pace, way| [(); 2].map(|()| pace.reserve(way, 1000, 1, now).as_millis());
        assert_eq!(waits(&mut pace, Way::ToReader), [0, 0]);
        assert_eq!(pace.limit(now), None);
        pace.note_producer(now);
        assert_eq!(pace.limit(now), Some(1000.0));
        assert_eq!(waits(&mut pace, Way::ToReader), [0, 1000]);
        assert_eq!(waits(&mut pace, Way::FromBucket), [0, 1000]);
    }
}
