//! The behaviour of all callers towards a store that is slow or fails (ADR 88). Each store has one
//! [`StorePolicy`], which all its clients share.
//!
//! | module | job |
//! |---|---|
//! | `caller` | the table: a deadline, a back-off and a rule for hedging for each kind of caller |
//! | `retries` | applies the deadline and the back-offs to each HTTP request |
//! | `back_off` | limits the requests for the objects on which the store fails |
//! | `hedging` | decides when a slow request is sent a second time |
//! | `health` | whether the store works |
//! | `target` | describes a request |
//!
//! A directory has health and hedges, but no retries and no back-off.

mod back_off;
mod caller;
mod health;
mod hedging;
mod retries;
mod target;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::error::Error;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use object_store::path::Path;
use strandline_types::sync::Mutex;
use tokio::time::{sleep, timeout};

use self::back_off::{FailedAttempt, Held, RequestKey, StoreBackOff};
use self::caller::Patience;
use self::health::{HealthTracker, InFlight};
use self::hedging::HedgeBudget;
use self::target::{Target, key_of_body};
use super::RemoteStore;
use super::error_text::lacks_credentials;
use super::timeouts::{SILENCE, STALL, transfer_time};
use crate::meter::Operation;

pub use caller::Caller;
pub(crate) use health::Access;
pub use health::{Failing, Failure, StoreHealth};
pub(super) use retries::Retries;

/// The meaning of a response that is no failure of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Served,
    NoObject,
    NoBucket,
    Rejected,
}

/// The back-off, the health and the hedges of one store.
#[derive(Debug, Default)]
pub(crate) struct StorePolicy {
    /// The HTTP layer sees each attempt. Otherwise only whole calls are seen.
    pub(super) sees_attempts: bool,
    back_off: Mutex<StoreBackOff>,
    health: Mutex<HealthTracker>,
    /// By the caller, and by whether the requests read or write.
    hedges: Mutex<HashMap<(Caller, Access), HedgeBudget>>,
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

fn access_of(operation: Operation) -> Access {
    match operation {
        Operation::Get | Operation::List => Access::Read,
        _ => Access::Write,
    }
}

impl StorePolicy {
    /// The policy of a store whose requests pass through [`Retries`].
    pub(super) fn of_http() -> Self {
        Self {
            sees_attempts: true,
            ..Self::default()
        }
    }

    fn admit(&self, target: &Target, patience: Patience) -> Result<(), Held> {
        if patience != Patience::FailsFast {
            return self.back_off.lock().admit_waiting(target.key, now());
        }
        let mut back_off = self.back_off.lock();
        // A request takes one turn, even if both keys are held. Any response releases `target.key`,
        // so that key has the newer failure.
        let client_key = target.client_key.filter(|_| !back_off.is_held(target.key));
        let key = client_key.unwrap_or(target.key);
        if Caller::in_effect().serves_client() {
            back_off.note_awaited(key, now());
        }
        back_off.admit(key, now())
    }

    /// Awaits a response, and reports a hang after `silence` without waiting for the timeout.
    async fn watch<T>(
        &self,
        access: Access,
        silence: Option<Duration>,
        response: impl Future<Output = T>,
    ) -> T {
        let (began, _in_flight) = (now(), InFlight::new(&self.health, access));
        let mut response = pin!(response);
        if let Some(silence) = silence {
            if let Ok(response) = timeout(silence, &mut response).await {
                return response;
            }
            self.health.lock().note_silence(access, began, now());
        }
        response.await
    }

    fn note_response(&self, target: &Target, outcome: Outcome) {
        self.back_off.lock().note_response(target.key);
        let access = target.access;
        let segment_key = target.segment_key.as_deref();
        let mut health = self.health.lock();
        if matches!(outcome, Outcome::Served | Outcome::NoObject) {
            health.note_allowed(target.key);
        }
        let prepares_rejected_upload =
            target.prepares_upload && health.last_failure(access) == Some(Failure::Rejected);
        match (outcome, access, segment_key) {
            (Outcome::Served, ..) if prepares_rejected_upload => {}
            (Outcome::Served, ..) | (Outcome::NoObject, Access::Read, None) => {
                health.note_success(access, segment_key, now());
            }
            (Outcome::NoObject, Access::Read, Some(key)) => health.note_missing_key(key, now()),
            (Outcome::NoBucket, ..) => health.note_missing_bucket(),
            (Outcome::Rejected, Access::Write, Some(_)) => {
                health.note_failure(access, Failure::Rejected, now());
            }
            (Outcome::NoObject | Outcome::Rejected, ..) => {}
        }
    }

    /// `rejection` is the response, unless the store has served the request.
    fn note_response_for_client(&self, target: &Target, rejection: Option<&FailedAttempt>) {
        let Some(key) = target.client_key else {
            return;
        };
        match rejection {
            Some(rejection) => self.note_failed_request(key, Access::Read, rejection),
            None => self.back_off.lock().note_response(key),
        }
    }

    fn note_failed_request(&self, key: RequestKey, access: Access, failed: &FailedAttempt) {
        let mut back_off = self.back_off.lock();
        back_off.note_failure(key, access, failed, now());
        if Caller::in_effect().serves_client() {
            back_off.note_awaited(key, now());
        }
    }

    fn note_failure(&self, target: &Target, failed: &FailedAttempt) {
        let Target { access, key, .. } = *target;
        self.note_failed_request(key, access, failed);
        let mut health = self.health.lock();
        health.note_failure(access, failed.failure, now());
        let reads_segment = access == Access::Read && target.segment_key.is_some();
        if failed.failure == Failure::Denied && reads_segment {
            health.note_denied_segment(key, now());
        }
    }

    /// Awaits a call that sends `bytes`, and notes the failures that no HTTP layer sees: those of a
    /// directory, and missing credentials.
    pub(crate) async fn watch_call<T>(
        &self,
        access: Access,
        path: &Path,
        bytes: u64,
        call: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        if self.sees_attempts {
            let result = call.await;
            if result.as_ref().is_err_and(lacks_credentials) {
                self.health
                    .lock()
                    .note_failure(access, Failure::Denied, now());
            }
            return result;
        }
        let silence = SILENCE + transfer_time(bytes);
        let call = self.watch(access, Some(silence), call);
        let result = match access {
            Access::Read => self.watch_bytes(path.as_ref(), call).await,
            Access::Write => call.await,
        };
        let target = Target::of_file(access, path.as_ref());
        match &result {
            Ok(_) => self.note_response(&target, Outcome::Served),
            Err(object_store::Error::NotFound { .. }) => {
                self.note_response(&target, Outcome::NoObject);
            }
            Err(error) => {
                if let Some(failure) = failure_of_directory(error) {
                    self.note_failure(&target, &failure.into());
                }
            }
        }
        result
    }

    /// Awaits the next bytes of an object. No timeout ends the read of a file, and a stalled body
    /// has had a successful response. So each [`STALL`] without a byte counts as a hang.
    async fn watch_bytes<T, E>(
        &self,
        path: &str,
        receiving: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut receiving = pin!(receiving);
        let mut stall = None;
        loop {
            if let Ok(received) = timeout(STALL, &mut receiving).await {
                if let Some(key) = stall.filter(|_| received.is_ok()) {
                    self.back_off.lock().forget(key);
                }
                return received;
            }
            let key = *stall.get_or_insert_with(|| key_of_body(path));
            self.note_failed_request(key, Access::Read, &Failure::Hung.into());
        }
    }

    /// `None` if the caller never hedges.
    fn with_budget<T>(
        &self,
        caller: Caller,
        access: Access,
        change: impl FnOnce(&mut HedgeBudget) -> T,
    ) -> Option<T> {
        let rule = caller.rules().hedging?;
        let mut hedges = self.hedges.lock();
        let budget = hedges.entry((caller, access));
        Some(change(budget.or_insert_with(|| HedgeBudget::new(rule))))
    }

    /// Returns when a request that has just begun may be sent again. A store that fails gets no
    /// hedges.
    async fn hedge_is_due(&self, caller: Caller, access: Access) {
        let Some(rule) = caller.rules().hedging else {
            return std::future::pending().await;
        };
        loop {
            // Most requests end within this time, and need no median.
            sleep(rule.min_delay).await;
            let delay = self.with_budget(caller, access, |budget| budget.delay());
            sleep(delay.unwrap_or_default().saturating_sub(rule.min_delay)).await;
            let is_failing = self.health.lock().last_failure(access).is_some();
            if !is_failing && self.with_budget(caller, access, HedgeBudget::try_hedge) == Some(true)
            {
                return;
            }
        }
    }
}

/// `None` for an error of the request, such as a range beyond the end of the file.
fn failure_of_directory(error: &object_store::Error) -> Option<Failure> {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<std::io::Error>())?;
    Some(match cause.kind() {
        std::io::ErrorKind::PermissionDenied => Failure::Denied,
        _ => Failure::ServerError,
    })
}

impl RemoteStore {
    /// The health of this store alone. Only requests change it: the client sends no probe.
    #[doc(hidden)]
    pub fn health(&self) -> StoreHealth {
        self.policy.health.lock().health(now())
    }

    /// The failure of objects whose reads keep failing, even while the store serves others.
    #[doc(hidden)]
    pub fn failure_of_objects(&self) -> Option<Failure> {
        self.policy.back_off.lock().lasting_read_failure(now())
    }

    /// The next bytes of the response for the object `key`. Cancel safe.
    pub(crate) async fn next_bytes(
        &self,
        key: &str,
        body: &mut BoxStream<'static, object_store::Result<Bytes>>,
    ) -> object_store::Result<Option<Bytes>> {
        self.policy.watch_bytes(key, body.try_next()).await
    }

    /// As [`Self::next_bytes`], for a read that does not resume a body that breaks off.
    pub(crate) async fn next_bytes_of_whole(
        &self,
        key: &str,
        body: &mut BoxStream<'static, object_store::Result<Bytes>>,
    ) -> object_store::Result<Option<Bytes>> {
        let received = self.next_bytes(key, body).await;
        match received {
            Ok(Some(_)) => {}
            Ok(None) => self.policy.back_off.lock().forget(key_of_body(key)),
            Err(_) => {
                let failed = Failure::ServerError.into();
                self.policy
                    .note_failed_request(key_of_body(key), Access::Read, &failed);
            }
        }
        received
    }

    /// Runs `attempt` as `caller`, and once more if it is slow and the caller's rule allows that.
    /// Returns the result of the first attempt, or the earlier success of the second. Cancel safe
    /// if `attempt` is.
    #[doc(hidden)]
    pub async fn hedged<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        caller: Caller,
        operation: Operation,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        let first = self.timed(caller, operation, attempt());
        self.race(caller, operation, first, &attempt).await
    }

    /// Awaits a new request. Its latency tells which requests are slow, and its success earns hedges.
    pub(crate) async fn timed<T, E>(
        &self,
        caller: Caller,
        operation: Operation,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let began = now();
        let response = request.await?;
        let note = |budget: &mut HedgeBudget| budget.note_response(now().duration_since(began));
        self.policy.with_budget(caller, access_of(operation), note);
        Ok(response)
    }

    /// As [`Self::hedged`], for a `first` that may continue an earlier response.
    pub(crate) async fn race<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        caller: Caller,
        operation: Operation,
        first: impl Future<Output = Result<T, E>>,
        second: impl FnOnce() -> F,
    ) -> Result<T, E> {
        let is_in_flight = AtomicBool::new(false);
        let hedge = async {
            self.policy.hedge_is_due(caller, access_of(operation)).await;
            is_in_flight.store(true, Ordering::Relaxed);
            let Ok(response) = second().await else {
                is_in_flight.store(false, Ordering::Relaxed);
                return None;
            };
            Some(response)
        };
        let racing = async {
            tokio::select! {
                biased;
                response = first => response,
                Some(response) = hedge => Ok(response),
            }
        };
        let response = caller.scope(racing).await;
        if is_in_flight.load(Ordering::Relaxed) {
            // The meter counts a request at its end, but the store bills the dropped one too.
            self.meter.count(operation, 0, &Ok(()));
        }
        response
    }

    /// The second requests that this store has got from `caller`.
    #[doc(hidden)]
    pub fn hedged_requests(&self, caller: Caller, operation: Operation) -> u64 {
        let hedges = self.policy.hedges.lock();
        let budget = hedges.get(&(caller, access_of(operation)));
        budget.map_or(0, |budget| budget.sent)
    }
}
