//! The client at the other end of a connection, as the handlers of its requests see it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use strandline_security::Principal;
use strandline_types::sync::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::limits::memory::Holder;
use crate::limits::quotas::client_key::ClientKey;

#[doc(hidden)]
pub const ANONYMOUS: &str = "User:ANONYMOUS";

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
    /// The client's port; 0 if it is not known.
    pub port: u16,
    /// The throttle time of a produce request that was charged to its quota when it was read.
    pub prepaid_throttle: Option<Duration>,
    /// How long the request has waited for memory before it began.
    memory_wait: Duration,
    connection: Arc<Connection>,
    muted_until: Arc<Mutex<Option<Instant>>>,
    requests: Arc<Requests>,
    has_produced: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Connection {
    id: u64,
    /// `client_software_name` and `client_software_version` of ApiVersions.
    software: OnceLock<(String, String)>,
    ended: CancellationToken,
    holder: Arc<Holder>,
    /// Set for the connection of another broker.
    request_holder: OnceLock<Arc<Holder>>,
}

/// Counts the requests of a connection.
#[derive(Debug, Default)]
struct Requests {
    received: AtomicU64,
    more: Notify,
}

impl Peer {
    /// The name by which limits are shared. Anonymous users differ by their addresses.
    #[doc(hidden)]
    pub fn user(&self) -> String {
        if self.principal == Principal::anonymous() {
            self.host.to_string()
        } else {
            self.principal.to_string()
        }
    }

    pub fn new(host: Arc<str>, listener: Arc<str>) -> Self {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        let connection = Connection {
            id: CONNECTIONS.fetch_add(1, Ordering::Relaxed),
            software: OnceLock::new(),
            ended: CancellationToken::new(),
            holder: Arc::default(),
            request_holder: OnceLock::new(),
        };
        Self {
            port: 0,
            prepaid_throttle: None,
            memory_wait: Duration::ZERO,
            connection: Arc::new(connection),
            host,
            principal: Principal::anonymous(),
            by_delegation_token: false,
            listener,
            muted_until: Arc::default(),
            requests: Arc::default(),
            has_produced: Arc::default(),
        }
    }

    /// A number that no other connection of the process has.
    pub fn connection_id(&self) -> u64 {
        self.connection.id
    }

    /// The identity by which the connection shares queues and tables with other clients.
    #[doc(hidden)]
    pub fn client_key(&self) -> ClientKey {
        match self.principal.as_str() {
            ANONYMOUS => ClientKey::hashed((&self.host, self.holder().name())),
            principal => ClientKey::hashed(principal),
        }
    }

    /// The identity of [`Self::client_key`], as text for operators.
    pub(crate) fn client_name(&self) -> String {
        match self.principal.as_str() {
            ANONYMOUS => {
                let host = self.host.trim_start_matches('/');
                format!("{} at {host}", self.holder().name())
            }
            principal => principal.to_owned(),
        }
    }

    /// Gives the requests of another broker their own holder. A follower whose fetch waits, or whose
    /// response takes long, then does not queue behind slow clients with its next request.
    #[doc(hidden)]
    pub fn note_broker(&self) {
        self.connection.request_holder.get_or_init(|| {
            let holder = Holder::default();
            holder.set_name(self.principal.as_str(), "broker");
            Arc::new(holder)
        });
    }

    /// The owner of the memory of the connection's frames and their elements.
    #[doc(hidden)]
    pub fn request_holder(&self) -> &Arc<Holder> {
        let own = self.connection.request_holder.get();
        own.unwrap_or(self.holder())
    }

    /// The owner of the memory that the connection takes.
    #[doc(hidden)]
    pub fn holder(&self) -> &Arc<Holder> {
        &self.connection.holder
    }

    /// Notes in one request's copy of the peer how long the frame has waited for memory.
    #[doc(hidden)]
    pub fn set_memory_wait(&mut self, wait: Duration) {
        self.memory_wait = wait;
    }

    #[doc(hidden)]
    pub fn memory_wait(&self) -> Duration {
        self.memory_wait
    }

    /// Cancelled when no more requests are read from the connection.
    pub fn ended(&self) -> &CancellationToken {
        &self.connection.ended
    }

    /// Keeps the first name and version that the client reports, cut to a usual length.
    pub fn note_software(&self, name: &str, version: &str) {
        let cut = |text: &str| text.chars().take(128).collect();
        self.connection
            .software
            .get_or_init(|| (cut(name), cut(version)));
    }

    pub fn software(&self) -> (&str, &str) {
        let known = self.connection.software.get();
        known.map_or(("unknown", "unknown"), |(name, version)| (name, version))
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

    #[doc(hidden)]
    pub fn has_produced(&self) -> bool {
        self.has_produced.load(Ordering::Relaxed)
    }

    /// Counts a produce request; returns whether it is the connection's first.
    pub fn begins_to_produce(&self) -> bool {
        !self.has_produced.swap(true, Ordering::Relaxed)
    }

    /// Begins no request of the client for this long: it has exceeded its quota (KIP-219).
    pub fn mute(&self, wait: Duration) {
        if !wait.is_zero() {
            let mut until = self.muted_until.lock();
            *until = (*until).max(Some(Instant::now() + wait));
        }
    }

    pub async fn wait_while_muted(&self) {
        let muted = self.muted_until.lock().take();
        if let Some(until) = muted {
            tokio::time::sleep_until(until.into()).await;
        }
    }
}
