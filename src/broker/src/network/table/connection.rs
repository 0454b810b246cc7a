//! One connection, as the table knows it.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use strandline_node::limits::memory::Holder;
use strandline_node::telemetry::disconnects::Disconnect;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) struct Connection {
    pub id: u64,
    pub address: IpAddr,
    pub listener: Arc<str>,
    /// Has the client's name, from the first authenticated request on.
    pub holder: OnceLock<Arc<Holder>>,
    /// Why the table has closed the connection.
    pub eviction: OnceLock<Disconnect>,
    closing: CancellationToken,
    accepted_at: Instant,
    /// The end of the last request, after `accepted_at`.
    used_ms: AtomicU64,
    requests: AtomicUsize,
}

/// Marks its connection as busy until it is dropped.
pub(crate) struct InFlight(Arc<Connection>);

impl InFlight {
    /// The time since the end of the request before. `None` while that one is in flight too.
    pub fn pause_before(&self) -> Option<Duration> {
        let is_alone = self.0.requests.load(Ordering::Acquire) == 1;
        is_alone.then(|| self.0.used_at().elapsed())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let used_ms = self.0.accepted_at.elapsed().as_millis() as u64;
        self.0.used_ms.store(used_ms, Ordering::Relaxed);
        self.0.requests.fetch_sub(1, Ordering::Release);
    }
}

impl Connection {
    pub fn new(id: u64, address: IpAddr, listener: Arc<str>, closing: CancellationToken) -> Self {
        Self {
            id,
            address,
            listener,
            holder: OnceLock::new(),
            eviction: OnceLock::new(),
            closing,
            accepted_at: Instant::now(),
            used_ms: AtomicU64::new(0),
            requests: AtomicUsize::new(0),
        }
    }

    pub fn begin_request(self: &Arc<Self>) -> InFlight {
        self.requests.fetch_add(1, Ordering::Relaxed);
        InFlight(self.clone())
    }

    /// The end of the last request, or else the connection's beginning.
    pub fn used_at(&self) -> Instant {
        let used = Duration::from_millis(self.used_ms.load(Ordering::Relaxed));
        let used_at = self.accepted_at.checked_add(used);
        used_at.unwrap_or(self.accepted_at)
    }

    /// Zero while a request is in flight.
    pub fn idle_time(&self, now: Instant) -> Duration {
        if self.requests.load(Ordering::Acquire) > 0 {
            return Duration::ZERO;
        }
        now.saturating_duration_since(self.used_at())
    }

    pub fn close(&self, reason: Disconnect) {
        let _ = self.eviction.set(reason);
        self.closing.cancel();
    }
}
