//! Paces remote reads while they delay producers (ADR 49). `pace.rs` decides the rate.

mod pace;

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use pace::Pace;
use strandline_types::sync::Mutex;

/// The timer cannot wait for less. The bytes still count, so later ones wait longer.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The direction in which remote bytes move. Each direction may use the whole rate.
#[derive(Clone, Copy, Debug)]
pub enum Way {
    FromBucket,
    ToReader,
}

/// Limits the rate of remote reads.
pub struct Governor {
    pace: Mutex<Pace>,
    /// Responses that wait in [`Governor::pass`].
    readers: AtomicUsize,
}

/// Counts a response for as long as it waits.
struct WaitingReader<'a>(&'a AtomicUsize);

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Governor {
    /// The rate never falls below this many bytes per second, however long producers wait.
    pub fn start(least_bytes_per_second: u64) -> io::Result<Self> {
        Ok(Self {
            pace: Mutex::new(Pace::new(least_bytes_per_second, Instant::now())),
            readers: AtomicUsize::new(0),
        })
    }

    /// Notes that a produce request is in flight, so that the limit applies before its response.
    pub fn note_hot(&self) {
        self.pace.lock().note_producer(Instant::now());
    }

    /// Notes the response to a produce request of so many `bytes`, which arrived at `began`.
    pub fn note_produce(&self, bytes: usize, began: Instant) {
        let now = Instant::now();
        let latency = now.saturating_duration_since(began);
        self.pace.lock().note_produce(bytes, latency, now);
    }

    /// Waits until the next `bytes` may go. Cancel safe.
    pub async fn pass(&self, way: Way, bytes: usize) {
        let _waiting = matches!(way, Way::ToReader).then(|| {
            self.readers.fetch_add(1, Ordering::Relaxed);
            WaitingReader(&self.readers)
        });
        let readers = self.readers.load(Ordering::Relaxed);
        let wait = self
            .pace
            .lock()
            .reserve(way, bytes, readers, Instant::now());
        if wait >= SHORTEST_WAIT {
            tokio::time::sleep(wait).await;
        }
    }

    /// The bytes per second to which remote reads are limited now, if at all.
    pub fn limit(&self) -> Option<f64> {
        self.pace.lock().limit(Instant::now())
    }
}
