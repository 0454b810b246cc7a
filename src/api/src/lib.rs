//! Kafka's APIs. [`RequestHandler::begin`] checks a request's bytes, finds its row in the table of APIs
//! (`table.rs`) and hands it to the handler that is named there.
//!
//! This crate is internal to the server. Programs use what `strandline-broker` exports.

mod access;
mod acls;
mod broker_configs;
mod by_timestamp;
mod call;
mod changes;
mod cluster;
mod codec_threads;
mod configs;
mod delegation_tokens;
mod deletion;
mod error_codes;
mod failure;
mod fetch;
pub mod fetch_session;
pub mod forwarding;
mod groups;
mod internal_topics;
mod list_offsets;
mod log_dirs;
mod look_up;
mod message;
mod metadata;
mod moves;
mod operations;
mod peers;
mod produce;
mod quorum;
mod quotas;
mod records;
#[doc(hidden)]
pub mod registry;
mod released;
pub mod response;
mod sasl;
mod scram;
mod services;
mod share;
mod table;
pub mod telemetry;
mod topics;
pub mod traffic;
mod transactions;
mod validation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use strandline_node::security::peer::Peer;
use strandline_wire::frame::RequestFrame;
use strandline_wire::primitive::DecodeError;
use strandline_wire::schema::check_request;
use strandline_wire::text;
use strandline_wire::{ApiId, ApiKey};
use tracing::Instrument;

use self::access::Rights;
use self::call::Call;
#[doc(hidden)]
pub use self::produce::ConnectionAdmission;
pub use self::services::Services;
use self::table::Handler;
use crate::response::PendingResponse;
use strandline_cluster::membership::error_codes::{controller_error_code, submit_error};

pub const CONSOLE_CLIENT_ID: &str = "strandline-console";

/// How often a request names each thing.
fn times_named<T: Ord>(names: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut times = BTreeMap::new();
    for name in names {
        *times.entry(name).or_default() += 1;
    }
    times
}

/// Serves the requests of all connections.
#[derive(Clone)]
pub struct RequestHandler(Arc<Services>);

impl RequestHandler {
    pub fn new(services: Services) -> Self {
        let services = Arc::new(services);
        let server = Arc::downgrade(&services);
        services.connections.server.get_or_init(|| server.clone());
        services.share.dead_letter_writer.get_or_init(|| server);
        Self(services)
    }

    pub fn services(&self) -> &Services {
        &self.0
    }

    /// Ends the share sessions, and abandons the fetch session, of a connection whose last request is complete.
    pub fn connection_closed(&self, peer: &Peer) {
        let connection = peer.connection_id();
        self.0.share.connection_closed(connection);
        self.0.fetch_sessions.connection_closed(connection);
    }

    /// `None` without an authorizer.
    fn rights(&self, peer: &Peer, api: ApiId, version: i16) -> Option<Rights> {
        let services = &self.0;
        Some(Rights {
            authorizer: services.authorization.current()?,
            peer: peer.clone(),
            api,
            version,
            image: services.node.quorum.image(),
            audit: services.audit.clone(),
            auto_creates_topics: services.node.hot().auto_creates_topics,
        })
    }

    /// Begins a request: checks it and returns the future of its answer. Appends, which must happen in order of arrival,
    /// are done when this function returns. `Err` closes the connection.
    pub async fn begin(
        &self,
        peer: &Peer,
        frame: RequestFrame,
    ) -> Result<PendingResponse, DecodeError> {
        let services = &self.0;
        let started = Instant::now();
        let api = table::find(frame.api_key).ok_or(DecodeError::Unsupported)?;
        let rights = self.rights(peer, api.key, frame.api_version);
        let mut call = Call {
            services: services.clone(),
            peer: peer.clone(),
            key: api.key,
            version: frame.api_version,
            correlation_id: frame.correlation_id,
            client_id: text(frame.client_id_str()),
            rights,
            meter: services.quotas.times_requests().then(Arc::default),
        };
        if !api.versions.contains(&frame.api_version) {
            if api.key == ApiKey::ApiVersions {
                // A client newer than this broker learns the supported versions, in the layout that every client
                // understands.
                call.version = 0;
                let response = cluster::unsupported_api_versions();
                return Ok(async move { call.respond(&response) }.boxed());
            }
            return Err(DecodeError::Unsupported);
        }
        let metrics = services.node.metrics.clone();
        let meter = call.meter.clone();
        let memory_wait = peer.memory_wait();
        let beginning = async {
            match api.handler {
                Handler::Produce => produce::begin(call, frame.body).await,
                Handler::Fetch => fetch::begin(call, frame.body).await,
                Handler::WithRecords(begin) => {
                    let elements = check_request(frame.api_key, frame.api_version, &frame.body)?;
                    message::begin_with_records(call, frame.body, elements, begin).await
                }
                Handler::Message(begin) => {
                    let elements = check_request(frame.api_key, frame.api_version, &frame.body)?;
                    message::begin(call, frame.body, elements, begin, api.changes_nothing).await
                }
            }
        };
        let span = tracing::debug_span!("request", api = ?api.key, version = frame.api_version, correlation_id = frame.correlation_id);
        let beginning = beginning.instrument(span.clone());
        let pending = match meter {
            None => beginning.await?,
            Some(meter) => {
                // Boxed: without a quota on time, no connection has room for this.
                let pending = meter.count(Box::pin(beginning)).await?;
                async move { meter.count(pending).await }.boxed()
            }
        };
        Ok(pending
            .inspect(move |_| {
                let elapsed = started.elapsed() + memory_wait;
                tracing::trace!(?elapsed, "the request is complete");
                metrics.request_done(api.key, elapsed);
            })
            .instrument(span)
            .boxed())
    }
}
