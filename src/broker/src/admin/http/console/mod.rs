//! The routes below `/console`. The assets are public and hold no data. Every request of the API is
//! a POST of JSON, which a page of another origin cannot send. `access.rs` says who is served.

mod assets;
mod login;
mod operations;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::middleware::map_response;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use serde::de::DeserializeOwned;
use serde_json::json;
use strandline_metadata::config::keys;
use strandline_node::limits::fair_slots::FairSlots;
use strandline_node::security::peer::Peer;
use strandline_security::Principal;
use strandline_security::authorizer::Resource;
use strandline_security::sasl::Mechanism;
use strandline_types::BrokerId;
use strandline_types::acl::AclOperation;

pub(super) use self::login::{Login, authenticate};
use self::sessions::Sessions;
use super::access::admit;
use super::access::{AccessControl, refused};
use super::admission::Admission;
use super::listener::Caller;
use super::{broker_only, not_yet};
use crate::console::{ConsoleError, SchemaCache, UserClient};
use strandline_api::RequestHandler;

pub(super) const ENABLE: keys::BooleanKey = keys::STRANDLINE_CONSOLE_ENABLE;

/// Operations in flight, of which one user may have half, and the bytes of each request.
const MAX_OPERATIONS: usize = 32;
const MAX_BODY_BYTES: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

const RESPONSE_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

struct ConsoleState {
    control: Arc<AccessControl>,
    sessions: Sessions,
    schemas: SchemaCache,
    operations: FairSlots,
}

/// One request that has passed the checks of its origin and host.
struct Visit<'a> {
    state: &'a ConsoleState,
    handler: &'a RequestHandler,
    caller: &'a Caller,
    headers: &'a HeaderMap,
    admission: Admission,
}

pub(super) fn routes(control: Arc<AccessControl>) -> Router {
    let state = ConsoleState {
        control,
        sessions: Sessions::default(),
        schemas: SchemaCache::default(),
        operations: FairSlots::new(MAX_OPERATIONS, MAX_OPERATIONS / 2),
    };
    Router::new()
        .route("/console", get(assets::index))
        .route("/console/", get(assets::directory_index))
        .route("/console/assets/{*path}", get(assets::asset))
        .route("/console/api/{operation}", post(api))
        .layer(from_fn_with_state(state.control.clone(), admit))
        .layer(map_response(add_headers))
        .with_state(Arc::new(state))
}

async fn add_headers(mut response: Response) -> Response {
    for (name, value) in RESPONSE_HEADERS {
        response
            .headers_mut()
            .entry(HeaderName::from_static(name))
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

/// The console's own operations, which may change between releases.
async fn api(
    State(state): State<Arc<ConsoleState>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Extension(admission): Extension<Admission>,
    Path(operation): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let pages = &state.control.pages;
    let handler = match broker_only(pages) {
        Ok(handler) => handler,
        Err(response) => return *response,
    };
    let visit = Visit {
        state: &state,
        handler,
        caller: &caller,
        headers: &headers,
        admission,
    };
    let stopping = &handler.services().node.stopping;
    let served = stopping
        .run_until_cancelled(visit.serve(&operation, body))
        .await;
    served.map_or_else(|| not_yet(pages), IntoResponse::into_response)
}

impl Visit<'_> {
    async fn serve(&self, operation: &str, body: Body) -> Result<Response, ConsoleError> {
        match operation {
            "login" => return self.log_in(body).await,
            "logout" => return Ok(self.log_out()),
            "session" => return Ok(self.describe_session()),
            _ => {}
        }
        let Some(client) = self.client() else {
            return Ok(refused(
                StatusCode::UNAUTHORIZED,
                "authentication is required",
            ));
        };
        // The other brokers cannot call it back for the requests that it forwards.
        let node = &self.handler.services().node;
        let own = BrokerId(node.id());
        if node.quorum.image().balancing().is_decommissioned(own) {
            return Err(ConsoleError::Unavailable(
                "this broker is decommissioned; open the console of another one".into(),
            ));
        }
        let slot = self.state.operations.try_take(client.peer.user());
        let _slot = slot.ok_or_else(|| {
            ConsoleError::Unavailable("the console has too many requests in flight".into())
        })?;
        let body = read_body(body, MAX_BODY_BYTES).await?;
        let running = operations::run(client, &self.state.schemas, operation, &body);
        Ok(Json(running.await?).into_response())
    }

    fn client(&self) -> Option<UserClient> {
        let principal = self
            .session_user()
            .or(self.admission.without_login.clone())?;
        Some(UserClient {
            handler: self.handler.clone(),
            peer: self.peer(principal),
        })
    }

    fn peer(&self, principal: Principal) -> Peer {
        let mut peer = self.state.control.peer(self.caller);
        peer.principal = principal;
        peer
    }

    fn describe_session(&self) -> Response {
        let listeners = self.admission.login_listeners.iter();
        let mechanisms: Vec<_> = listeners
            .flat_map(|listener| listener.sasl().mechanisms.clone())
            .collect();
        let user = self.client().map(|client| {
            json!({
                "principal": client.peer.principal.as_str(),
                "has_session": self.session_user().is_some(),
                "describes_cluster": client.may(AclOperation::Describe, Resource::CLUSTER),
                "read_only": client.check_writable().is_err(),
                "broker": self.handler.services().node.id(),
            })
        });
        let session = json!({
            "user": user,
            "takes_password": mechanisms.iter().any(|mechanism| *mechanism != Mechanism::Bearer),
            "takes_token": mechanisms.contains(&Mechanism::Bearer),
        });
        Json(session).into_response()
    }
}

async fn read_body(body: Body, max_bytes: usize) -> Result<Bytes, ConsoleError> {
    let read = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, max_bytes)).await;
    let reason = || {
        format!(
            "the request is incomplete, or larger than {} KiB",
            max_bytes >> 10
        )
    };
    read.ok()
        .and_then(Result::ok)
        .ok_or_else(|| ConsoleError::Invalid(reason()))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ConsoleError> {
    serde_json::from_slice(body)
        .map_err(|error| ConsoleError::Invalid(format!("the request is invalid: {error}")))
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Recovery(error) => super::recovery::status_of(error),
            Self::Balancing(error) => super::cluster::status_of(error),
        };
        refused(status, self.to_string())
    }
}
