//! The schema registry's port: its users, its media types, and the bounds on request bodies.
//! The registry itself applies the ACLs.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use strandline_api::Services;
use strandline_api::registry::RegistryRequest;
use strandline_metadata::config::keys;
use strandline_node::limits::fair_slots::{FairSlots, Slot};
use strandline_node::security::peer::Peer;
use strandline_registry::RegistryError;
use strandline_security::Principal;

use super::access::AccessControl;
use super::admission::Admission;
use super::authentication::{given_login, missing_keys};
use super::listener::Caller;
use super::origin::{is_cross_origin, may_be_rebound};

const ANONYMOUS: keys::BooleanKey = keys::STRANDLINE_REGISTRY_ANONYMOUS_ENABLE;
const DEFAULT_MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const MEDIA_TYPES: [&str; 4] = [
    DEFAULT_MEDIA_TYPE,
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
];
/// A body of up to this size is a part of the cost of its connection.
const FREE_BYTES: u64 = 16 << 10;
const LARGE_BODIES: usize = 16;
const LARGE_BODIES_OF_ONE_ADDRESS: usize = 2;
/// For a turn, and then again for the bytes.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

struct Port {
    control: Arc<AccessControl>,
    bodies: FairSlots,
}

pub(super) fn routes(control: Arc<AccessControl>) -> Router {
    let bodies = FairSlots::new(LARGE_BODIES, LARGE_BODIES_OF_ONE_ADDRESS);
    Router::new()
        .fallback(serve)
        .with_state(Arc::new(Port { control, bodies }))
}

async fn serve(
    State(port): State<Arc<Port>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
) -> Response {
    let media_type = accepted_type(request.headers());
    let served = match media_type {
        Some(_) => port.serve(&caller, request).await,
        None => Err(RegistryError::new(406, "HTTP 406 Not Acceptable")),
    };
    let strandline_registry::Response { status, body } = served.unwrap_or_else(Into::into);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let media_type = media_type.unwrap_or(DEFAULT_MEDIA_TYPE);
    let mut response = (status, [(header::CONTENT_TYPE, media_type)], body).into_response();
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"strandline\"");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
    }
    // A new connection has the listener's current settings.
    if !caller.is_settled {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

impl Port {
    async fn serve(
        &self,
        caller: &Caller,
        request: Request,
    ) -> Result<strandline_registry::Response, RegistryError> {
        let pages = &self.control.pages;
        let broker = pages
            .broker
            .get()
            .filter(|_| pages.knows_users() && caller.is_settled);
        let handler = &broker
            .ok_or_else(|| RegistryError::unavailable("the broker is starting"))?
            .handler;
        let (head, body) = request.into_parts();
        let peer = self
            .admit(handler.services(), caller, &head.headers)
            .await?;
        if body.size_hint().exact() != Some(0) && !is_known_type(&head.headers) {
            let expected = DEFAULT_MEDIA_TYPE;
            return Err(RegistryError::new(
                415,
                format!("HTTP 415 Unsupported Media Type. Send Content-Type: {expected}"),
            ));
        }
        let (body, _slot) = self.read(caller, body).await?;
        let target = head
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str());
        let request = RegistryRequest::api(head.method.as_str(), target, body);
        Ok(handler.call_registry(&peer, &request).await)
    }

    /// The console's users. If no Kafka listener authenticates, anybody may use the registry too.
    async fn admit(
        &self,
        broker: &Services,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> Result<Peer, RegistryError> {
        let http = &self.control.pages.security;
        http.check(caller.certificate.as_deref())
            .map_err(RegistryError::forbidden)?;
        let admission = Admission::of(broker, http, caller, headers);
        let listeners = admission.login_listeners;
        let principal = if headers.contains_key(header::AUTHORIZATION) && !listeners.is_empty() {
            let doubt = given_login(headers).and_then(|login| missing_keys(&login, &listeners));
            let failure = || {
                doubt.map_or_else(
                    || RegistryError::new(40101, "Authentication failed."),
                    RegistryError::unavailable,
                )
            };
            self.control
                .login(caller, headers, listeners)
                .await
                .ok_or_else(failure)?
        } else if let Some(principal) = admission.without_login {
            principal
        } else if caller.principal.is_some() && admits_anybody(broker)? {
            Principal::anonymous()
        } else if listeners.is_empty() {
            return Err(RegistryError::forbidden(format!(
                "A listener of this broker demands authentication, and this port cannot authenticate the client. \
                 Set strandline.http.security.protocol or strandline.console.listeners, or else {ANONYMOUS}."
            )));
        } else {
            return Err(RegistryError::new(
                40101,
                "A name and a password are needed, or a token.",
            ));
        };
        if is_cross_origin(headers)
            || principal == Principal::anonymous() && may_be_rebound(headers)
        {
            return Err(RegistryError::forbidden(
                "The registry serves no page of another site.",
            ));
        }
        let mut peer = self.control.peer(caller);
        peer.principal = principal;
        Ok(peer)
    }

    async fn read(
        &self,
        caller: &Caller,
        body: Body,
    ) -> Result<(Vec<u8>, Option<Slot>), RegistryError> {
        const MAX_BYTES: usize = strandline_registry::Request::MAX_BODY_BYTES;
        let too_large = || {
            RegistryError::new(
                42209,
                format!(
                    "The request is incomplete, or larger than {} MiB.",
                    MAX_BYTES >> 20
                ),
            )
        };
        let size = body.size_hint();
        let slot =
            if size.exact().is_some_and(|bytes| bytes <= FREE_BYTES) {
                None
            } else {
                let taken = tokio::time::timeout(
                    BODY_TIMEOUT,
                    self.bodies.take(caller.address.ip().to_string()),
                )
                .await;
                Some(taken.map_err(|_| {
                    RegistryError::unavailable("too many large requests are in flight")
                })?)
            };
        let read = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, MAX_BYTES)).await;
        let read = read
            .map_err(|_| RegistryError::new(408, "The request's body has not arrived in time."))?;
        Ok((read.map_err(|_| too_large())?.into(), slot))
    }
}

fn admits_anybody(broker: &Services) -> Result<bool, RegistryError> {
    if broker.node.config().is_on(ANONYMOUS) {
        return Ok(true);
    }
    let is_complete = || {
        broker
            .listeners
            .is_complete
            .load(std::sync::atomic::Ordering::SeqCst)
    };
    let was_complete = is_complete();
    let listeners = broker.listeners.securities();
    let is_open = listeners
        .iter()
        .all(|listener| !listener.protocol.has_sasl() && listener.check(None).is_ok());
    // The listener that is missing may be the one that authenticates.
    if is_open && !(was_complete && is_complete()) {
        return Err(RegistryError::unavailable(
            "a listener of the broker is closed",
        ));
    }
    Ok(is_open)
}

fn essence(media_type: &str) -> &str {
    media_type.split(';').next().unwrap_or_default().trim()
}

fn known(media_type: &str) -> Option<&'static str> {
    MEDIA_TYPES
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(essence(media_type)))
}

fn is_known_type(headers: &HeaderMap) -> bool {
    let given = headers.get(header::CONTENT_TYPE);
    given.is_none_or(|value| value.to_str().ok().and_then(known).is_some())
}

/// The first entry of `Accept` that the registry has. Clients list them in the order of preference.
fn accepted_type(headers: &HeaderMap) -> Option<&'static str> {
    let accepted = headers
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok());
    let accepted = accepted
        .filter(|value| !value.trim().is_empty())
        .unwrap_or("*/*");
    accepted.split(',').find_map(|entry| match essence(entry) {
        "*" | "*/*" | "application/*" => Some(DEFAULT_MEDIA_TYPE),
        entry => known(entry),
    })
}
