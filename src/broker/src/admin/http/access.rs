//! The one guard of the HTTP listener. Every request passes [`admit`], under its route's [`Policy`].
//! `admission.rs` has the identities that a connection may use, and `authentication.rs` checks them.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Json, Response};
use serde_json::json;
use strandline_metadata::config::{BrokerConfig, keys};
use strandline_node::limits::fair_slots::FairSlots;
use strandline_node::security::peer::Peer;
use strandline_node::security::{Authorization, Event, ListenerSecurity, has_authorizer};
use strandline_node::telemetry::disconnects::Disconnects;
use strandline_security::Principal;
use strandline_security::authorizer::{Requester, Resource};
use strandline_types::acl::AclOperation;
use strandline_wire::ApiKey;

use super::admission::{Admission, is_local};
use super::authentication::{given_login, missing_keys};
use super::listener::Caller;
use super::origin::{is_cross_origin, may_be_rebound};
use super::{Pages, broker_only, not_ready, not_yet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// Probes and the console's assets, which name no topic, group or user.
    Public,
    /// Needs `Describe` on the cluster, or a principal in `strandline.http.readers`. Shows no records.
    Monitoring,
    /// Needs `Alter` on the cluster, and is audited. An anonymous client must be on this machine.
    Change,
    /// Each operation has the ACLs of its Kafka requests.
    Console,
    /// Needs `Read` on the topic, which the handler checks.
    Table,
}

impl Policy {
    pub fn of(method: &Method, path: &str) -> Self {
        match path {
            _ if path.starts_with("/console/api/") => Self::Console,
            _ if path.starts_with("/iceberg/") => Self::Table,
            _ if !method.is_safe() => Self::Change,
            "/livez" | "/readyz" | "/console" | "/console/" => Self::Public,
            _ if path.starts_with("/console/assets/") => Self::Public,
            _ => Self::Monitoring,
        }
    }
}

const ANONYMOUS_CHANGES: keys::BooleanKey = keys::STRANDLINE_HTTP_ANONYMOUS_CHANGES_ENABLE;

/// Enough for two topic names, even if every character is percent-encoded.
const AUDITED_CHARACTERS: usize = 2000;

pub(super) struct AccessControl {
    pub pages: Arc<Pages>,
    /// The properties of the process.
    pub file: BrokerConfig,
    pub disconnects: Arc<Disconnects>,
    pub authorization: Authorization,
    /// Checking a password takes milliseconds, so one is checked at a time: guessing leaves the processors to others.
    /// Addresses take turns.
    pub checking: FairSlots,
}

/// Gives the handler the console's [`Admission`], or the [`Peer`] of a change or a table.
pub(super) async fn admit(
    State(control): State<Arc<AccessControl>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut peer = control.peer(&caller);
    let headers = request.headers();
    let admitted = match Policy::of(request.method(), request.uri().path()) {
        Policy::Public => Ok(()),
        Policy::Monitoring => {
            let authorizing =
                control.authorize(&caller, headers, AclOperation::Describe, &mut peer);
            authorizing.await
        }
        Policy::Change => {
            let authorizing = control.authorize(&caller, headers, AclOperation::Alter, &mut peer);
            let admitted = authorizing.await;
            // The line comes first, because a client that disconnects would prevent a later one.
            let decision = admitted.as_ref().map_or("denied", |()| "allowed");
            control.audit_change(&peer, &request, decision);
            request.extensions_mut().insert(peer);
            admitted
        }
        Policy::Table => {
            let admitted = control.identify(&caller, headers, &mut peer).await;
            request.extensions_mut().insert(peer);
            admitted
        }
        Policy::Console => control.admit_to_console(&caller, headers).map(|admission| {
            request.extensions_mut().insert(admission);
        }),
    };
    match admitted {
        Ok(()) => next.run(request).await,
        Err(response) => *response,
    }
}

pub(super) fn refused(status: StatusCode, reason: impl Into<String>) -> Response {
    (status, Json(json!({"reason": reason.into()}))).into_response()
}

#[expect(clippy::unnecessary_box_returns, reason = "an error of the guard")]
fn forbidden(reason: impl Into<String>) -> Box<Response> {
    refused(StatusCode::FORBIDDEN, reason).into()
}

#[expect(clippy::unnecessary_box_returns, reason = "an error of the guard")]
fn unauthorized(reason: &str) -> Box<Response> {
    let headers = [
        (header::WWW_AUTHENTICATE, "Basic realm=\"strandline\""),
        (header::CONNECTION, "close"),
    ];
    Box::new((headers, refused(StatusCode::UNAUTHORIZED, reason)).into_response())
}

/// In place of a denial that may be wrong. The client retries after 503, but not after 401 or 403.
#[expect(clippy::unnecessary_box_returns, reason = "an error of the guard")]
fn undecided(reason: String) -> Box<Response> {
    let closing = [(header::CONNECTION, "close")];
    Box::new((closing, not_ready(&[reason])).into_response())
}

impl AccessControl {
    /// The configuration as it is now.
    pub fn config(&self) -> Arc<BrokerConfig> {
        match self.pages.services() {
            Some(broker) => broker.node.config(),
            None => Arc::new(self.file.clone()),
        }
    }

    /// The client before its authentication.
    pub fn peer(&self, caller: &Caller) -> Peer {
        let host = caller.address.ip().to_string();
        Peer::new(host.into(), self.pages.security.name.clone())
    }

    /// The user of the connection's certificate, or the anonymous one.
    fn connected_as(&self, caller: &Caller) -> Result<Principal, Box<Response>> {
        if !caller.is_settled {
            let closing = ([(header::CONNECTION, "close")], not_yet(&self.pages));
            return Err(closing.into_response().into());
        }
        self.pages
            .security
            .check(caller.certificate.as_deref())
            .map_err(forbidden)?;
        caller.principal.clone().ok_or_else(|| {
            forbidden("no rule has a user for the certificate (ssl.principal.mapping.rules)")
        })
    }

    fn admit_to_console(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> Result<Admission, Box<Response>> {
        if !self.file.is_on(super::console::ENABLE) {
            return Err(StatusCode::NOT_FOUND.into_response().into());
        }
        let broker = broker_only(&self.pages)?.services();
        self.connected_as(caller)?;
        // Listeners open only after the ACLs are loaded.
        if broker.listeners.count() == 0 {
            return Err(refused(StatusCode::SERVICE_UNAVAILABLE, "the broker is starting").into());
        }
        let admission = Admission::of(broker, &self.pages.security, caller, headers);
        admission
            .check_for_console(broker, &self.pages.security, headers)
            .map_err(IntoResponse::into_response)?;
        Ok(admission)
    }

    /// Sets the principal of `peer`. Credentials never take away the access that the connection has by itself.
    async fn authorize(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        operation: AclOperation,
        peer: &mut Peer,
    ) -> Result<(), Box<Response>> {
        // Before the users and ACLs are read, so that a start that ends meanwhile causes no denial.
        let starting = (!self.pages.knows_users())
            .then(|| "the process is starting: it has not loaded all users and ACLs".to_owned());
        peer.principal = self.connected_as(caller)?;
        let config = self.config();
        let has_sasl = self.pages.security.protocol.has_sasl();
        let changes = operation == AclOperation::Alter;
        let is_anonymous = !has_sasl && peer.principal == Principal::anonymous();
        if changes && (is_cross_origin(headers) || is_anonymous && may_be_rebound(headers)) {
            return Err(forbidden(
                "a cross-origin browser request may change nothing",
            ));
        }
        if has_sasl || has_authorizer(&config) {
            // Users and ACLs are in the metadata.
            let quorum = self.pages.quorum.get();
            let quorum = quorum.ok_or_else(|| not_yet(&self.pages))?;
            self.authorization.follow(&quorum.image().security, &config);
        }
        let is_stranger = changes
            && is_anonymous
            && !is_local(caller.address.ip(), headers)
            && !config.is_on(ANONYMOUS_CHANGES);
        let is_admitted =
            !has_sasl && !is_stranger && self.allows(&peer.principal, &peer.host, operation);
        // The audit log names the user of a change.
        if changes || !is_admitted {
            let listeners = self.login_listeners(caller, headers);
            let has_tried = headers.contains_key(header::AUTHORIZATION) && !listeners.is_empty();
            let doubt = given_login(headers).and_then(|login| {
                starting
                    .clone()
                    .or_else(|| missing_keys(&login, &listeners))
            });
            let user = self.login(caller, headers, listeners).await;
            if let Some(reason) = doubt.filter(|_| user.is_none() && !is_admitted) {
                return Err(undecided(reason));
            }
            match user {
                Some(user) if !is_admitted || self.allows(&user, &peer.host, operation) => {
                    peer.principal = user;
                }
                _ if is_admitted => {}
                _ if has_tried => return Err(unauthorized("authentication failed")),
                _ if has_sasl => {
                    return Err(unauthorized("a name and a password are needed, or a token"));
                }
                _ if is_stranger => {
                    return Err(forbidden(format!(
                        "an anonymous user may make changes only from the broker's own machine, at a loopback address and without a proxy ({ANONYMOUS_CHANGES})"
                    )));
                }
                _ => {}
            }
        }
        match starting {
            Some(reason) if !self.allows(&peer.principal, &peer.host, operation) => {
                Err(undecided(reason))
            }
            _ => self.require(peer, operation),
        }
    }

    /// Sets the principal of `peer`, for a handler that has its own ACLs.
    async fn identify(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        peer: &mut Peer,
    ) -> Result<(), Box<Response>> {
        broker_only(&self.pages)?;
        if !self.pages.knows_users() {
            return Err(not_yet(&self.pages).into());
        }
        peer.principal = self.connected_as(caller)?;
        let listeners = self.login_listeners(caller, headers);
        let has_tried = headers.contains_key(header::AUTHORIZATION) && !listeners.is_empty();
        let doubt = given_login(headers).and_then(|login| missing_keys(&login, &listeners));
        match (self.login(caller, headers, listeners).await, doubt) {
            (Some(user), _) => peer.principal = user,
            (None, Some(reason)) => return Err(undecided(reason)),
            (None, None) if has_tried => return Err(unauthorized("authentication failed")),
            (None, None) if self.pages.security.protocol.has_sasl() => {
                return Err(unauthorized("a name and a password are needed, or a token"));
            }
            (None, None) => {}
        }
        Ok(())
    }

    fn login_listeners(&self, caller: &Caller, headers: &HeaderMap) -> Vec<Arc<ListenerSecurity>> {
        let http = &self.pages.security;
        let own = http.protocol.has_sasl().then(|| http.clone());
        let broker = self.pages.services().into_iter();
        let others =
            broker.flat_map(|broker| Admission::of(broker, http, caller, headers).login_listeners);
        let others = others.filter(|other| !Arc::ptr_eq(other, http));
        own.into_iter().chain(others).collect()
    }

    fn is_reader(&self, principal: &Principal, operation: AclOperation) -> bool {
        let config = self.config();
        let readers = config.get("strandline.http.readers").unwrap_or_default();
        let is_named = |one: &str| one.trim() == principal.as_str();
        operation == AclOperation::Describe && readers.split(';').any(is_named)
    }

    /// As [`Self::require`], without an audit entry.
    fn allows(&self, principal: &Principal, host: &str, operation: AclOperation) -> bool {
        self.is_reader(principal, operation)
            || self.authorization.current().is_none_or(|authorizer| {
                authorizer
                    .authorize(Requester { principal, host }, operation, Resource::CLUSTER)
                    .is_allowed
            })
    }

    fn require(&self, peer: &Peer, operation: AclOperation) -> Result<(), Box<Response>> {
        let principal = &peer.principal;
        let authorizer = self.authorization.current();
        let Some(authorizer) = authorizer.filter(|_| !self.is_reader(principal, operation)) else {
            return Ok(());
        };
        let requester = Requester {
            principal,
            host: &peer.host,
        };
        let decision = authorizer.authorize(requester, operation, Resource::CLUSTER);
        let is_allowed = decision.is_allowed;
        if let Some(broker) = self.pages.services() {
            broker.audit.note(&Event {
                peer,
                api: ApiKey::DescribeCluster.into(),
                operation,
                resource: Resource::CLUSTER,
                decision,
            });
        }
        if is_allowed {
            return Ok(());
        }
        let (verb, name) = match operation {
            AclOperation::Alter => ("alter", "Alter"),
            _ => ("describe", "Describe"),
        };
        let remedy = if *principal == Principal::anonymous() {
            format!(
                "this needs the ACL {name}, and the listener has not authenticated the client; see --command-config and strandline.http.security.protocol"
            )
        } else {
            format!("kafka-acls --add --allow-principal {principal} --operation {name} --cluster")
        };
        Err(forbidden(format!(
            "{principal} may not {verb} the cluster ({remedy})"
        )))
    }

    fn audit_change(&self, peer: &Peer, request: &Request, decision: &str) {
        let Some(broker) = self.pages.services() else {
            return;
        };
        let short = |text: &str| text.chars().take(AUDITED_CHARACTERS).collect::<String>();
        let fields = json!({"decision": decision, "query": request.uri().query().map(short)});
        let route = format!("{} {}", request.method(), request.uri().path());
        broker.audit.note_named(peer, &short(&route), fields);
    }
}
