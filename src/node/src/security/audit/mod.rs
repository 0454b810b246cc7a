//! The audit log (`strandline.audit.log`): who asked for what, from where, and which rule decided. One line of JSON for each denial and
//! each change that an administrator makes; with `strandline.audit.grants` for everything else that was granted, too.
//!
//! A request never waits for this log: lines that find no room are counted, and a later line says how many are missing.

#![expect(
    clippy::disallowed_types,
    reason = "released signatures have the standard locks"
)]

mod queue;
mod target;

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_security::authorizer::{Decision, Resource, Rule};
use strandline_types::acl::AclOperation;
use strandline_types::{AdmittedLine, SharedLogWindow};
use strandline_wire::{ApiId, ApiKey};
use tokio::sync::Notify;

use crate::config::SettingsError;
use crate::limits::quotas::client_key::ClientKey;
use crate::runtime::clock::now_ms;
use crate::security::peer::Peer;
use crate::telemetry::disconnects::{Cause, Disconnect};
use queue::Queue;
pub use target::AuditTarget;

/// Denials in the broker's own log, in each [`WINDOW`].
const LINES: u32 = 10;
const WINDOW: Duration = Duration::from_secs(60);

pub struct Audit {
    pub target: Option<AuditTarget>,
    has_grants: bool,
    queue: Mutex<Queue>,
    pub more: Notify,
    /// The queue has become empty.
    pub written: Notify,
    denials: SharedLogWindow,
}

/// A decision, with the request that it was made for.
pub struct Event<'a> {
    pub peer: &'a Peer,
    pub api: ApiId,
    pub operation: AclOperation,
    pub resource: Resource<'a>,
    pub decision: Decision<'a>,
}

/// Whether an operation changes what others have.
fn is_administrative(operation: AclOperation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Create, CreateTokens, Delete};
    matches!(
        operation,
        Alter | AlterConfigs | Create | CreateTokens | Delete
    )
}

fn rule(rule: Rule<'_>) -> String {
    match rule {
        Rule::SuperUser => "super.users".into(),
        Rule::NoEntryAtAll => "allow.everyone.if.no.acl.found".into(),
        Rule::NoEntryFits => "no entry allows it".into(),
        Rule::Entry(acl) => format!(
            "{} {} {} from {} for {} {} {}",
            acl.permission,
            acl.principal,
            acl.operation,
            acl.host,
            acl.pattern.pattern_type,
            acl.pattern.resource_type,
            acl.pattern.name
        ),
    }
}

impl Audit {
    pub fn of(config: &BrokerConfig) -> Result<Self, SettingsError> {
        Ok(Self {
            target: AuditTarget::of(config)?,
            has_grants: config.is_on(keys::STRANDLINE_AUDIT_GRANTS),
            queue: Mutex::default(),
            more: Notify::new(),
            written: Notify::new(),
            denials: SharedLogWindow::new(LINES, WINDOW),
        })
    }

    pub fn is_on(&self) -> bool {
        self.target.is_some()
    }

    /// Lines that found no room since the start.
    pub fn dropped_lines(&self) -> u64 {
        self.queue().dropped
    }

    /// Notes a decision of the authorizer.
    pub fn note(&self, event: &Event<'_>) {
        let is_allowed = event.decision.is_allowed;
        if !is_allowed {
            self.note_denial(event);
        }
        let Some(target) = &self.target else { return };
        // Each write to the audit topic would cause the next one.
        let is_echo = || event.api == ApiKey::Produce && target.is_topic(event.resource.name);
        if !is_allowed || is_administrative(event.operation) || self.has_grants && !is_echo() {
            let fields = json!({
                "decision": if is_allowed { "allowed" } else { "denied" },
                "operation": event.operation.name(),
                "resource_type": event.resource.resource_type.name(),
                "resource": event.resource.name,
                "rule": rule(event.decision.rule),
            });
            self.note_request(event.peer, event.api, fields);
        }
    }

    /// Adds a line with the fields of an object, and with the client that sent the request.
    pub fn note_request(&self, peer: &Peer, api: ApiId, fields: Value) {
        self.note_named(peer, &format!("{api:?}"), fields);
    }

    /// The same for any request, such as one to the HTTP listener.
    pub fn note_named(&self, peer: &Peer, request: &str, mut fields: Value) {
        if let Some(object) = fields.as_object_mut() {
            let client = [
                ("time_ms", json!(now_ms())),
                ("principal", json!(peer.principal.as_str())),
                ("host", json!(peer.host.trim_start_matches('/'))),
                ("listener", json!(&*peer.listener)),
                ("request", json!(request)),
            ];
            object.extend(client.map(|(name, value)| (name.to_owned(), value)));
        }
        self.push(peer.client_key(), &fields);
    }

    /// Notes a connection that was closed for its certificate or its login.
    pub fn note_disconnect(&self, peer: SocketAddr, listener: &str, disconnect: &Disconnect) {
        if matches!(disconnect.cause, Cause::Tls | Cause::Authentication) {
            self.push(
                ClientKey::hashed(peer.ip()),
                &json!({
                    "time_ms": now_ms(),
                    "decision": "unauthenticated",
                    "host": peer.ip().to_string(),
                    "listener": listener,
                    "reason": disconnect.short_reason(),
                }),
            );
        }
    }

    /// A few denials are in the broker's own log, with Kafka's parts.
    fn note_denial(&self, event: &Event<'_>) {
        let Some(AdmittedLine { left_out, .. }) = self.denials.admit() else {
            return;
        };
        let left_out = (left_out > 0).then_some(left_out);
        tracing::info!(
            principal = %event.peer.principal,
            host = %event.peer.host,
            operation = %event.operation,
            resource_type = %event.resource.resource_type,
            resource = event.resource.name,
            request = ?event.api,
            rule = rule(event.decision.rule),
            left_out,
            "a request is not authorized"
        );
    }

    fn push(&self, client: ClientKey, line: &Value) {
        if self.is_on() {
            let line = line.to_string();
            self.queue().push_for(client, line);
            self.more.notify_one();
        }
    }

    pub fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
