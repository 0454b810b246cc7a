//! Limits the requests that a store gets for the objects on which it fails. Pure.
//!
//! An object is *held* after two failed attempts in a row. All held objects of a store share a few
//! turns a second, so the rate does not grow with the number of consumers. A request for any other
//! object never waits. The first held object that succeeds releases the others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use reqwest::StatusCode;

use super::health::{Access, Failure};

/// A single failure is normal, and its retry must not compete with objects that keep failing.
const FREE_ATTEMPTS: u32 = 2;
/// The time between two turns of a queue, and so the delay of a recovery.
const TURN: Duration = Duration::from_millis(200);
/// A queue saves unused turns for this long.
const SAVED: Duration = Duration::from_millis(800);
/// An object that has failed for so long no longer competes with those that have just begun to.
const CHRONIC: Duration = Duration::from_secs(30);
/// An object that nobody has requested for so long is forgotten.
const FORGOTTEN: Duration = Duration::from_secs(30);
/// A read keeps failing after so many attempts, which are more than one call of a consumer makes.
const LASTING_ATTEMPTS: u32 = 6;
/// Such a read is reported for this long after the last request for it. An attempt ends sooner.
const REPORTED: Duration = Duration::from_secs(8);
const MAX_OBJECTS: usize = 1 << 16;

/// The method and the address of a request, hashed.
pub(super) type RequestKey = u64;

/// The result of an attempt that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailedAttempt {
    pub failure: Failure,
    /// `None` without a response.
    pub status: Option<StatusCode>,
    /// The store's error or the network's, shortened.
    pub text: String,
}

impl FailedAttempt {
    pub fn is_not_found(&self) -> bool {
        self.status == Some(StatusCode::NOT_FOUND)
    }
}

impl From<Failure> for FailedAttempt {
    fn from(failure: Failure) -> Self {
        Self {
            failure,
            status: None,
            text: String::new(),
        }
    }
}

/// The requests that compete for the same turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Queue {
    access: Access,
    is_denied: bool,
    is_chronic: bool,
    /// Consumers repeat their requests at once, and would take every turn of a caller that waits.
    waits: bool,
}

#[derive(Debug)]
struct FailedObject {
    access: Access,
    failures: u32,
    last: Arc<FailedAttempt>,
    since: Instant,
    requested_at: Instant,
    /// The last request for which a client has waited.
    awaited_at: Option<Instant>,
}

impl FailedObject {
    fn is_held(&self) -> bool {
        self.failures >= FREE_ATTEMPTS
    }

    fn is_denied(&self) -> bool {
        self.last.failure == Failure::Denied
    }

    /// Each attempt that hangs takes a whole timeout. Other failures count only for a client, because
    /// a scrub and an eviction report their own. Only the metadata tell if a missing object matters.
    fn keeps_failing(&self, now: Instant) -> bool {
        let is_recent = |at| now.duration_since(at) < REPORTED;
        if self.last.failure == Failure::Hung {
            return self.is_held() && is_recent(self.requested_at);
        }
        self.failures >= LASTING_ATTEMPTS
            && self.awaited_at.is_some_and(is_recent)
            && !self.last.is_not_found()
    }
}

/// A request that may not be sent yet.
#[derive(Debug)]
pub(super) struct Held {
    pub next_turn: Duration,
    pub last: Arc<FailedAttempt>,
}

#[derive(Debug, Default)]
pub(super) struct StoreBackOff {
    objects: HashMap<RequestKey, FailedObject>,
    /// The time up to which each queue has used its turns.
    used_until: HashMap<Queue, Instant>,
    /// Equal failures share their memory.
    newest: Option<Arc<FailedAttempt>>,
    purged_at: Option<Instant>,
}

impl StoreBackOff {
    /// Admits a request of a caller that fails without a turn.
    pub fn admit(&mut self, key: RequestKey, now: Instant) -> Result<(), Held> {
        self.take_turn(key, now, |queue| queue)
    }

    pub fn is_held(&self, key: RequestKey) -> bool {
        self.objects.get(&key).is_some_and(FailedObject::is_held)
    }

    /// A client waits for this request. Has no effect unless the request has failed.
    pub fn note_awaited(&mut self, key: RequestKey, now: Instant) {
        if let Some(object) = self.objects.get_mut(&key) {
            object.awaited_at = Some(now);
        }
    }

    /// Admits a request of a caller that asks again at the next turn.
    pub fn admit_waiting(&mut self, key: RequestKey, now: Instant) -> Result<(), Held> {
        self.take_turn(key, now, |queue| Queue {
            waits: true,
            ..queue
        })
    }

    fn take_turn(
        &mut self,
        key: RequestKey,
        now: Instant,
        choose: fn(Queue) -> Queue,
    ) -> Result<(), Held> {
        self.purge(now);
        let Some(object) = self.objects.get_mut(&key).filter(|one| one.is_held()) else {
            return Ok(());
        };
        object.requested_at = now;
        let queue = choose(Queue {
            access: object.access,
            is_denied: object.is_denied(),
            is_chronic: now.duration_since(object.since) >= CHRONIC,
            waits: false,
        });
        let used_until = self.used_until.entry(queue).or_insert(now);
        let next_turn = used_until.duration_since(now).saturating_sub(SAVED);
        if !next_turn.is_zero() {
            let last = object.last.clone();
            return Err(Held { next_turn, last });
        }
        *used_until = now.max(*used_until) + TURN;
        Ok(())
    }

    pub fn note_failure(
        &mut self,
        key: RequestKey,
        access: Access,
        attempt: &FailedAttempt,
        now: Instant,
    ) {
        self.purge(now);
        if self.objects.len() >= MAX_OBJECTS && !self.objects.contains_key(&key) {
            return;
        }
        let shared = self.newest.take().filter(|newest| **newest == *attempt);
        let last = shared.unwrap_or_else(|| Arc::new(attempt.clone()));
        self.newest = Some(last.clone());
        let before = self.objects.remove(&key);
        let object = FailedObject {
            access,
            failures: before
                .as_ref()
                .map_or(1, |one| one.failures.saturating_add(1)),
            last,
            since: before.as_ref().map_or(now, |one| one.since),
            requested_at: now,
            awaited_at: before.and_then(|one| one.awaited_at),
        };
        self.objects.insert(key, object);
    }

    /// The store has served the request. The end of an outage says nothing about denied objects.
    pub fn note_response(&mut self, key: RequestKey) {
        let Some(served) = self.objects.remove(&key).filter(FailedObject::is_held) else {
            return;
        };
        let kind = (served.access, served.is_denied());
        self.objects
            .retain(|_, one| (one.access, one.is_denied()) != kind);
        self.used_until
            .retain(|queue, _| (queue.access, queue.is_denied) != kind);
    }

    /// As [`Self::note_response`], but releases no other object.
    pub fn forget(&mut self, key: RequestKey) {
        self.objects.remove(&key);
    }

    /// The failure of some object that is still wanted, and that no read has got for a while.
    pub fn lasting_read_failure(&self, now: Instant) -> Option<Failure> {
        let is_lasting = |one: &&FailedObject| one.access == Access::Read && one.keeps_failing(now);
        let object = self.objects.values().find(is_lasting)?;
        Some(object.last.failure)
    }

    fn purge(&mut self, now: Instant) {
        if self
            .purged_at
            .is_none_or(|at| now.duration_since(at) >= FORGOTTEN)
        {
            self.purged_at = Some(now);
            self.objects
                .retain(|_, one| now.duration_since(one.requested_at) < FORGOTTEN);
            self.objects.shrink_to_fit();
        }
    }
}
