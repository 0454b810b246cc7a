//! A connection, as the budgets know it.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use strandline_coordinator::family_of;
use strandline_security::Principal;

/// A way in which a client decides for how long its connection holds memory.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slowness {
    /// The client's last large request arrived slowly.
    Sending = 1,
    /// The client read its last large response slowly.
    Reading = 2,
    /// A request waited, as a long poll does, while the connection held memory.
    Waiting = 4,
    /// Requests wait for the relay.
    Relayed = 8,
}

/// The owner of the memory that one connection takes.
#[doc(hidden)]
#[derive(Debug)]
pub struct Holder {
    id: u64,
    name: OnceLock<String>,
    application: OnceLock<Arc<str>>,
    /// A bit for each [`Slowness`].
    slowness: AtomicU8,
    has_sent_promptly: AtomicBool,
    is_brisk: AtomicBool,
    pub(super) held_bytes: AtomicUsize,
    written_bytes: AtomicU64,
}

impl Default for Holder {
    fn default() -> Self {
        static HOLDERS: AtomicU64 = AtomicU64::new(0);
        Self {
            id: HOLDERS.fetch_add(1, Ordering::Relaxed),
            name: OnceLock::new(),
            application: OnceLock::new(),
            slowness: AtomicU8::new(0),
            has_sent_promptly: AtomicBool::new(false),
            is_brisk: AtomicBool::new(false),
            held_bytes: AtomicUsize::new(0),
            written_bytes: AtomicU64::new(0),
        }
    }
}

impl Holder {
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// The client, for operators. Connections of one application have the same name.
    pub fn name(&self) -> &str {
        self.name.get().map_or("an unknown client", String::as_str)
    }

    pub fn is_named(&self) -> bool {
        self.name.get().is_some()
    }

    /// Keeps the first name, with the client id cut to a usual length.
    pub fn set_name(&self, principal: &str, client_id: &str) {
        self.name.get_or_init(|| {
            let client_id: String = client_id.chars().take(128).collect();
            self.application.get_or_init(|| {
                if principal == Principal::anonymous().as_str() {
                    family_of(&client_id)
                } else {
                    principal.into()
                }
            });
            format!("{principal} with client id \"{client_id}\"")
        });
    }

    /// The principal or, without authentication, the client id without its numbers.
    pub(super) fn application(&self) -> Option<&str> {
        self.application.get().map(Arc::as_ref)
    }

    /// Bytes that the connection holds in all budgets.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of responses that the socket has taken.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    pub fn note_written(&self, bytes: usize) {
        self.written_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Whether the connection's frames arrive fast enough to return their memory within seconds,
    /// as those of a distant producer do.
    pub fn is_brisk(&self) -> bool {
        self.is_brisk.load(Ordering::Relaxed)
    }

    pub fn set_brisk(&self, is_brisk: bool) {
        self.is_brisk.store(is_brisk, Ordering::Relaxed);
    }

    pub fn sends_slowly(&self) -> bool {
        self.slowness.load(Ordering::Relaxed) & Slowness::Sending as u8 != 0
    }

    pub(super) fn is_slow(&self) -> bool {
        self.slowness.load(Ordering::Relaxed) != 0
    }

    /// A connection that is slow in another way can hold a frame long after its arrival.
    pub(super) fn may_pass_slow_senders(&self) -> bool {
        self.is_brisk() && self.slowness.load(Ordering::Relaxed) == Slowness::Sending as u8
    }

    pub(super) fn has_sent_promptly(&self) -> bool {
        self.has_sent_promptly.load(Ordering::Relaxed)
    }

    /// Returns whether the connection was prompt until now.
    pub(super) fn add(&self, slowness: Slowness) -> bool {
        self.slowness.fetch_or(slowness as u8, Ordering::Relaxed) == 0
    }

    /// Returns whether this was the connection's last slowness.
    pub(super) fn remove(&self, slowness: Slowness) -> bool {
        if slowness == Slowness::Sending {
            self.has_sent_promptly.store(true, Ordering::Relaxed);
        }
        let bit = slowness as u8;
        self.slowness.fetch_and(!bit, Ordering::Relaxed) == bit
    }
}
