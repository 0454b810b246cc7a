//! Whether a store works, according to the responses to its requests. Pure.
//!
//! Reads and writes are tracked apart, so that a working PUT does not hide failing GETs.

use std::collections::VecDeque;
use std::fmt;
use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;

use super::back_off::RequestKey;

/// Without further requests of its kind, a failure ends with another kind's success after this time.
const STALE: Duration = Duration::from_secs(15);
/// Of missing objects, and of denied reads. The oldest is forgotten.
const MAX_REMEMBERED: usize = 1024;
/// Retention may have deleted a missing or denied object, so that no request for it ever succeeds.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The state of one store, as this process has seen it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct StoreHealth {
    pub failing_reads: Option<Failing>,
    pub failing_writes: Option<Failing>,
    /// The store has denied a read and served none since, or the same with a write. A denied read
    /// of a segment object counts until the same request succeeds.
    pub has_denied: bool,
    /// The store has reported that the bucket does not exist. Ends with the next success.
    pub lacks_bucket: bool,
    /// The last segment objects that a read has not found, and no request has found or written
    /// since. Each key is relative to the prefix.
    pub missing_keys: Vec<String>,
}

/// Failures without a success between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Failing {
    pub since: Instant,
    /// Each retry counts.
    pub failures: u32,
    pub last: Failure,
}

/// The way in which a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Failure {
    /// Status 503 or 429.
    Throttled,
    ServerError,
    Unreachable,
    Hung,
    /// Status 401 or 403, or no credentials.
    Denied,
    /// Another status of 400 to 499, for an upload.
    Rejected,
}

impl Failure {
    /// For labels and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Throttled => "throttled",
            Self::ServerError => "server_error",
            Self::Unreachable => "unreachable",
            Self::Hung => "hung",
            Self::Denied => "denied",
            Self::Rejected => "rejected",
        }
    }
}

impl fmt::Display for Failure {
    /// Completes "the store".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Throttled => "throttles requests",
            Self::ServerError => "responds with errors",
            Self::Unreachable => "cannot be reached",
            Self::Hung => "does not respond",
            Self::Denied => "denies access",
            Self::Rejected => "rejects uploads",
        })
    }
}

/// Deletes are neither: credentials that cannot delete are a supported setup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Access {
    Read,
    Write,
}

#[derive(Debug, Default)]
struct AccessHealth {
    /// With the time of the last failure.
    failing: Option<(Failing, Instant)>,
    worked_at: Option<Instant>,
    has_denied: bool,
    in_flight: usize,
}

#[derive(Debug, Default)]
pub(super) struct HealthTracker {
    reads: AccessHealth,
    writes: AccessHealth,
    missing_keys: VecDeque<(String, Instant)>,
    denied_reads: VecDeque<(RequestKey, Instant)>,
    lacks_bucket: bool,
}

/// Counts a request until it has its response, or is cancelled.
pub(super) struct InFlight<'a>(&'a Mutex<HealthTracker>, Access);

impl<'a> InFlight<'a> {
    pub fn new(tracker: &'a Mutex<HealthTracker>, access: Access) -> Self {
        tracker.lock().of(access).in_flight += 1;
        Self(tracker, access)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.lock().of(self.1).in_flight -= 1;
    }
}

impl HealthTracker {
    fn of(&mut self, access: Access) -> &mut AccessHealth {
        match access {
            Access::Read => &mut self.reads,
            Access::Write => &mut self.writes,
        }
    }

    /// `key` is that of a segment object which exists.
    pub fn note_success(&mut self, access: Access, key: Option<&str>, now: Instant) {
        let health = self.of(access);
        (health.failing, health.worked_at, health.has_denied) = (None, Some(now), false);
        for other in [&mut self.reads, &mut self.writes] {
            // A large upload is silent for longer than `STALE` before it counts as hung.
            let is_idle = other.in_flight == 0;
            other
                .failing
                .take_if(|(_, at)| is_idle && now.duration_since(*at) >= STALE);
        }
        self.missing_keys
            .retain(|(missing, _)| Some(missing.as_str()) != key);
        self.lacks_bucket = false;
    }

    pub fn note_failure(&mut self, access: Access, failure: Failure, now: Instant) {
        let health = self.of(access);
        let before = health.failing.map(|(failing, _)| failing);
        let failing = Failing {
            since: before.map_or(now, |before| before.since),
            failures: before.map_or(1, |before| before.failures.saturating_add(1)),
            last: failure,
        };
        health.failing = Some((failing, now));
        health.has_denied |= failure == Failure::Denied;
    }

    /// A request that `began` has no response yet. The store hangs only if it has served no other
    /// request meanwhile.
    pub fn note_silence(&mut self, access: Access, began: Instant, now: Instant) {
        if self.of(access).worked_at.is_none_or(|at| at <= began) {
            self.note_failure(access, Failure::Hung, now);
        }
    }

    /// The store has responded, so reads no longer fail.
    pub fn note_missing_key(&mut self, key: &str, now: Instant) {
        self.reads.failing = None;
        self.missing_keys.retain(|(missing, _)| missing != key);
        self.missing_keys.push_front((key.to_owned(), now));
        self.missing_keys.truncate(MAX_REMEMBERED);
    }

    /// A policy may deny the GETs of some segments, and allow the marker, HEADs and other segments.
    pub fn note_denied_segment(&mut self, request: RequestKey, now: Instant) {
        self.note_allowed(request);
        self.denied_reads.push_front((request, now));
        self.denied_reads.truncate(MAX_REMEMBERED);
    }

    pub fn note_allowed(&mut self, request: RequestKey) {
        self.denied_reads.retain(|(denied, _)| *denied != request);
    }

    pub fn note_missing_bucket(&mut self) {
        self.lacks_bucket = true;
    }

    pub fn last_failure(&mut self, access: Access) -> Option<Failure> {
        self.of(access).failing.map(|(failing, _)| failing.last)
    }

    pub fn health(&self, now: Instant) -> StoreHealth {
        let failing = |health: &AccessHealth| health.failing.map(|(failing, _)| failing);
        let missing = self.missing_keys.iter();
        let missing = missing.filter(|(_, at)| now.duration_since(*at) < LIFETIME);
        let missing_keys: Vec<_> = missing.map(|(key, _)| key.clone()).collect();
        let denied = self.denied_reads.front();
        let has_denied_segment = denied.is_some_and(|(_, at)| now.duration_since(*at) < LIFETIME);
        StoreHealth {
            failing_reads: failing(&self.reads),
            failing_writes: failing(&self.writes),
            has_denied: self.reads.has_denied || self.writes.has_denied || has_denied_segment,
            lacks_bucket: self.lacks_bucket,
            missing_keys,
        }
    }
}
