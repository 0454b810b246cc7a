//! The HTTP layer that applies a caller's deadline and retries, and the store's back-off.
//!
//! Every request is safe to repeat, because Strandline sends no conditional write. A failure
//! leaves this layer in a form that `object_store` does not retry.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::{Method, StatusCode};
use tokio::time::{Instant, sleep};

use super::back_off::{FailedAttempt, Held};
use super::caller::{Caller, Patience};
use super::health::Failure;
use super::target::Target;
use super::{Outcome, StorePolicy};
use crate::store::error_text::{NOT_SENT, error_of_s3, one_line, shortened};
use crate::store::slow_requests::{has_many_keys, is_completion};
use crate::store::timeouts::{COMPLETION, SILENCE, transfer_time};

/// The rest of an error's body is not read.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// A sleep ends at the next tick of the timer, and an attempt must not begin at the deadline.
const TIMER_TICK: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(in crate::store) struct Retries {
    pub inner: HttpClient,
    pub policy: Arc<StorePolicy>,
}

enum Attempt {
    Served(HttpResponse),
    /// For a reason that concerns only the request.
    Rejected(HttpResponse, FailedAttempt),
    Retriable(FailedAttempt),
    Final(FailedAttempt),
}

#[async_trait]
impl HttpService for Retries {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let caller = Caller::in_effect();
        let rules = caller.rules();
        let target = Target::of(&request, caller);
        let deadline =
            Instant::now() + rules.deadline.saturating_sub(TIMER_TICK) + time_of_work(&request);
        let mut own_failure = None;
        let mut throttling = None;
        let mut pauses = 0;
        let mut retries = 0;
        loop {
            if let Err(held) = self.turn(target.as_ref(), rules.patience, deadline).await {
                let failed = throttling.or(own_failure);
                return into_result(failed.unwrap_or_else(|| not_sent(&held)));
            }
            let failed = match self.attempt(request.clone(), target.as_ref()).await {
                Attempt::Served(response) | Attempt::Rejected(response, _) => return Ok(response),
                Attempt::Final(failed) => return into_result(failed),
                Attempt::Retriable(failed) => failed,
            };
            if rules.patience == Patience::OutlastsThrottling
                && failed.failure == Failure::Throttled
            {
                throttling = Some(failed.clone());
            } else if retries < rules.retries {
                retries += 1;
            } else {
                return into_result(failed);
            }
            let pause = rules
                .pause_after(pauses)
                .mul_f64(rand::random_range(0.5..1.0));
            if Instant::now() + pause >= deadline {
                // A busy store also sends other errors, but its throttling has used up the time.
                return into_result(throttling.unwrap_or(failed));
            }
            pauses += 1;
            own_failure = Some(failed);
            sleep(pause).await;
        }
    }
}

impl Retries {
    async fn turn(
        &self,
        target: Option<&Target>,
        patience: Patience,
        deadline: Instant,
    ) -> Result<(), Held> {
        let Some(target) = target else {
            return Ok(());
        };
        loop {
            match self.policy.admit(target, patience) {
                Err(held)
                    if patience != Patience::FailsFast
                        && Instant::now() + held.next_turn < deadline =>
                {
                    sleep(held.next_turn).await;
                }
                admitted => return admitted,
            }
        }
    }

    async fn attempt(&self, request: HttpRequest, target: Option<&Target>) -> Attempt {
        let Some(target) = target else {
            return classify(self.inner.execute(request).await).await.0;
        };
        let may_be_slow = is_completion(&request) || has_many_keys(&request);
        let silence = (!may_be_slow).then(|| SILENCE + time_of_work(&request));
        let has_bytes = request.method() == Method::GET && target.segment_key.is_some();
        let attempt = async {
            match classify(self.inner.execute(request).await).await {
                (Attempt::Served(response), outcome) if has_bytes => {
                    (with_first_bytes(response).await, outcome)
                }
                classified => classified,
            }
        };
        let (attempt, outcome) = self.policy.watch(target.access, silence, attempt).await;
        match &attempt {
            Attempt::Served(_) => {
                self.policy.note_response(target, outcome);
                self.policy.note_response_for_client(target, None);
            }
            Attempt::Rejected(_, rejection) => {
                self.policy.note_response(target, outcome);
                self.policy
                    .note_response_for_client(target, Some(rejection));
            }
            Attempt::Retriable(failed) | Attempt::Final(failed) => {
                self.policy.note_failure(target, failed);
            }
        }
        attempt
    }
}

/// A download counts as served with its first bytes, so a body that never begins is a failed attempt.
async fn with_first_bytes(response: HttpResponse) -> Attempt {
    let (head, mut body) = response.into_parts();
    match body.frame().await.transpose() {
        Ok(first) => {
            let frames = futures::stream::iter(first.map(Ok)).chain(BodyStream::new(body));
            let body = HttpResponseBody::new(StreamBody::new(frames));
            Attempt::Served(HttpResponse::from_parts(head, body))
        }
        Err(error) => Attempt::Retriable(failure_without_response(&error)),
    }
}

/// The time that a working store may need beyond that of an empty request.
fn time_of_work(request: &HttpRequest) -> Duration {
    if is_completion(request) {
        return COMPLETION;
    }
    transfer_time(request.body().content_length() as u64)
}

/// The outcome has a meaning only for a response.
async fn classify(result: Result<HttpResponse, HttpError>) -> (Attempt, Outcome) {
    let response = match result {
        Ok(response) if response.status().is_success() => {
            return (Attempt::Served(response), Outcome::Served);
        }
        Ok(response) => response,
        Err(error) => return (without_response(&error), Outcome::Rejected),
    };
    let (head, body) = response.into_parts();
    let body = read_error(body).await;
    let code = error_of_s3(&body).map(|(code, _)| code);
    let failure = failure_of(head.status.as_u16(), code);
    let failed = FailedAttempt {
        failure: failure.unwrap_or(Failure::ServerError),
        status: Some(head.status),
        text: shortened(&body),
    };
    let Some(failure) = failure else {
        let outcome = match code {
            Some("NoSuchBucket" | "ContainerNotFound") => Outcome::NoBucket,
            _ if head.status == StatusCode::NOT_FOUND => Outcome::NoObject,
            _ => Outcome::Rejected,
        };
        let response = HttpResponse::from_parts(head, body.into());
        return (Attempt::Rejected(response, failed), outcome);
    };
    match failure {
        Failure::Denied => (Attempt::Final(failed), Outcome::Rejected),
        _ => (Attempt::Retriable(failed), Outcome::Rejected),
    }
}

fn failure_of(status: u16, code: Option<&str>) -> Option<Failure> {
    match (status, code) {
        (429 | 503, _) => Some(Failure::Throttled),
        (401 | 403, _) | (400, Some("ExpiredToken" | "InvalidToken" | "TokenRefreshRequired")) => {
            Some(Failure::Denied)
        }
        // With 501, the store lacks one kind of request.
        (408 | 500 | 502 | 504.., _) | (400, Some("RequestTimeout")) => Some(Failure::ServerError),
        _ => None,
    }
}

fn without_response(error: &HttpError) -> Attempt {
    let failed = failure_without_response(error);
    match error.kind() {
        HttpErrorKind::Decode | HttpErrorKind::Unknown => Attempt::Final(failed),
        _ => Attempt::Retriable(failed),
    }
}

fn failure_without_response(error: &HttpError) -> FailedAttempt {
    FailedAttempt {
        failure: match error.kind() {
            HttpErrorKind::Timeout => Failure::Hung,
            HttpErrorKind::Decode => Failure::ServerError,
            _ => Failure::Unreachable,
        },
        status: None,
        text: one_line(&error.source().map_or_default(ToString::to_string)),
    }
}

/// The status stands even if the body breaks off or stalls.
async fn read_error(body: HttpResponseBody) -> String {
    let mut chunks = body.bytes_stream();
    let mut bytes = Vec::new();
    let reading = async {
        while bytes.len() < MAX_ERROR_BYTES
            && let Ok(Some(chunk)) = chunks.try_next().await
        {
            bytes.extend_from_slice(&chunk);
        }
    };
    let _ = tokio::time::timeout(SILENCE, reading).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A request without a turn fails as its object has failed last.
fn not_sent(held: &Held) -> FailedAttempt {
    FailedAttempt {
        text: format!("{} {NOT_SENT}", held.last.text),
        ..FailedAttempt::clone(&held.last)
    }
}

fn into_result(failed: FailedAttempt) -> Result<HttpResponse, HttpError> {
    let text = match failed.status {
        // `object_store` retries neither, and gives each a type of its own.
        Some(status) if failed.failure == Failure::Denied || failed.is_not_found() => {
            let mut response = HttpResponse::new(failed.text.into());
            *response.status_mut() = status;
            return Ok(response);
        }
        // In the words of `object_store`, so that one function classifies the errors of both.
        Some(status) => format!("non-2xx status code: {status}: {}", failed.text),
        None => failed.text,
    };
    Err(HttpError::new_boxed(HttpErrorKind::Unknown, text.into()))
}
