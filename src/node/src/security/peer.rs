//! The client at the other end of a connection, as the handlers of its requests see it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use strandline_security::Principal;
use tokio::sync::Notify;

/// The facts about a peer that handlers use.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Kafka's form: a slash and the address.
    pub host: Arc<str>,
    pub principal: Principal,
    /// The client has logged in with a delegation token (KIP-48), which cannot ask for others.
    pub by_delegation_token: bool,
    /// The listener that the client came in by.
    pub listener: Arc<str>,
    muted_until: Arc<Mutex<Option<Instant>>>,
    requests: Arc<Requests>,
    has_produced: Arc<AtomicBool>,
}

/// Counts the requests of a connection.
#[derive(Debug, Default)]
struct Requests {
    received: AtomicU64,
    more: Notify,
}

impl Peer {
    pub fn new(host: Arc<str>, listener: Arc<str>) -> Self {
        Self {
            host,
            principal: Principal::anonymous(),
            by_delegation_token: false,
            listener,
            muted_until: Arc::default(),
            requests: Arc::default(),
            has_produced: Arc::default(),
        }
    }

    /// Counts a request.
    pub fn has_sent(&self) {
        self.requests.received.fetch_add(1, Ordering::AcqRel);
        self.requests.more.notify_waiters();
    }

    /// How many requests there were.
    pub fn sent(&self) -> u64 {
        self.requests.received.load(Ordering::Acquire)
    }

    /// Returns when there are more requests than `seen`.
    pub async fn more_than(&self, seen: u64) {
        loop {
            let more = self.requests.more.notified();
            if self.sent() > seen {
                return;
            }
            more.await;
        }
    }

    /// Counts a produce request; returns whether it is the connection's first.
    pub fn begins_to_produce(&self) -> bool {
        !self.has_produced.swap(true, Ordering::Relaxed)
    }

    /// Begins no request of the client for this long: it has exceeded its quota (KIP-219).
    pub fn mute(&self, wait: Duration) {
        if !wait.is_zero() {
            let mut until = self.muted_until.lock().expect("no holder panics");
            *until = (*until).max(Some(Instant::now() + wait));
        }
    }

    pub async fn wait_while_muted(&self) {
        let muted = self.muted_until.lock().expect("no holder panics").take();
        if let Some(until) = muted {
            tokio::time::sleep_until(until.into()).await;
        }
    }
}
