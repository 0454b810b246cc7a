//! The HTTP listener: `/` (what there is), `/metrics`, `/livez`, `/readyz`, `/tier/status`,
//! `/tier/orphans`, `/upgrade/status`. `cluster.rs`, `iceberg.rs`, `links.rs`, `recovery.rs` and `registry.rs` have more, and `access.rs` says who may use them.
//! `schemas.rs` serves the schema registry's port, with the same TLS and users.

mod access;
mod admission;
mod authentication;
mod cluster;
mod console;
mod iceberg;
mod links;
mod listener;
mod origin;
mod recovery;
#[cfg(test)]
mod reference;
mod registry;
mod schemas;
mod unread;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{Html, IntoResponse, Json, Response};
use axum::routing::get;
use serde_json::json;
use strandline_api::{RequestHandler, Services};
use strandline_metadata::config::BrokerConfig;
use strandline_node::config::{Settings, with_secrets};
use strandline_node::limits::fair_slots::FairSlots;
use strandline_node::security::{Authorization, ListenerSecurity, follow_keys};
use strandline_node::telemetry::disconnects::Disconnects;
use strandline_quorum::Quorum;
use strandline_security::SecurityProtocol;
use strandline_tiering::orphans::OrphanScanError;
use strandline_tiering::store;
use strandline_types::BrokerId;
use tokio_util::sync::CancellationToken;

use self::access::{AccessControl, refused};
pub(crate) use self::listener::HttpSockets;
use self::listener::{Caller, HttpListener};
use crate::admin::Observed;
use crate::admin::home::{self, Home};
use crate::admin::metrics;
use crate::admin::readiness::{facts, no_leader, out_of_sync, reasons, restore_warning};
use crate::admin::releases::upgrade_status;
use crate::network::ConnectionTable;
use strandline_remote::recovery_warning;
use strandline_remote::{OrphanError, OrphanRequest, look_for_orphans};

/// Pages of metrics that are rendered at once. Each occupies a network thread.
const MAX_SCRAPES: usize = 4;

/// The sources of the pages. The listener answers from the beginning of the start on, with what there is by then.
pub struct Pages {
    pub(crate) security: Arc<ListenerSecurity>,
    /// Whether `security` has the dynamic settings.
    is_settled: AtomicBool,
    /// Whether the process knows all users and ACLs. Until then, a denial may be wrong.
    knows_users: AtomicBool,
    quorum: OnceLock<Arc<Quorum>>,
    broker: OnceLock<Observed>,
    node_id: i32,
    is_controller_only: bool,
    pub(crate) connections: Arc<ConnectionTable>,
    unread: Arc<unread::UnreadResponses>,
    /// For the rendering of `/metrics`, by address.
    scrapes: FairSlots,
    rates: metrics::Rates,
}

impl Pages {
    pub(crate) fn new(settings: &Settings, security: Arc<ListenerSecurity>) -> Arc<Self> {
        Arc::new(Self {
            node_id: settings.node_id,
            is_controller_only: !settings.roles.broker,
            is_settled: AtomicBool::new(
                !settings.roles.broker || security.protocol == SecurityProtocol::Plaintext,
            ),
            knows_users: AtomicBool::new(false),
            security,
            quorum: OnceLock::new(),
            broker: OnceLock::new(),
            connections: Arc::default(),
            unread: Arc::default(),
            scrapes: FairSlots::new(MAX_SCRAPES, MAX_SCRAPES / 2),
            rates: metrics::Rates::new(),
        })
    }

    /// Applies the dynamic settings. Until then a secured listener serves only the open pages.
    pub fn settle(&self, config: &BrokerConfig) {
        self.security.follow(config);
        self.is_settled.store(true, Ordering::Release);
    }

    /// Call this when the metadata is up to date, and a broker has opened its Kafka listeners.
    pub(crate) fn note_users_known(&self) {
        self.knows_users.store(true, Ordering::Release);
    }

    fn knows_users(&self) -> bool {
        self.knows_users.load(Ordering::Acquire)
    }

    pub fn show_quorum(&self, quorum: Arc<Quorum>) {
        let _ = self.quorum.set(quorum);
    }

    pub fn show_broker(&self, broker: Observed) {
        let _ = self.broker.set(broker);
    }

    fn services(&self) -> Option<&Services> {
        Some(self.broker.get()?.handler.services())
    }

    /// Faults that do not keep clients from being served.
    fn warnings(&self) -> Vec<String> {
        let Some(quorum) = self.quorum.get() else {
            return Vec::new();
        };
        let missing = quorum.missing_voters().into_iter();
        let missing = missing.map(|voter| format!("a voter is unreachable: {voter}"));
        let restore = restore_warning(&quorum.image());
        let recovery = recovery_warning(&quorum.image());
        missing.chain(restore).chain(recovery).collect()
    }

    /// Everything that keeps clients from being served.
    fn reasons(&self) -> Vec<String> {
        if let Some(broker) = self.services() {
            return reasons(&facts(broker));
        }
        let Some(quorum) = self.quorum.get() else {
            return vec!["the process is starting: it reads its log directories".to_owned()];
        };
        let mut all = Vec::new();
        if !self.is_controller_only {
            all.push("the process is starting: the broker is not registered yet".to_owned());
        }
        if !quorum.has_active_leader() {
            all.push(no_leader(&quorum.missing_voters()));
        }
        all
    }
}

/// Between looks at certificates and passwords, which change without a word.
const LOOK: Duration = Duration::from_secs(5);

/// Serves the pages until the process stops; `file` are its properties.
pub(crate) async fn serve(
    pages: Arc<Pages>,
    sockets: HttpSockets,
    file: BrokerConfig,
    stop: CancellationToken,
) {
    let disconnects = Arc::new(Disconnects::default());
    let control = Arc::new(AccessControl {
        pages: pages.clone(),
        file,
        disconnects: disconnects.clone(),
        authorization: Authorization::default(),
        checking: FairSlots::new(1, 1),
    });
    let serve_on = async |listener, router| {
        if let Some(listener) = listener {
            let listener = HttpListener {
                listener,
                pages: control.pages.clone(),
                disconnects: disconnects.clone(),
            };
            listener.serve(router, stop.clone()).await;
        }
    };
    let router = Router::new()
        .route("/", get(home_page))
        .route("/metrics", get(page))
        .route("/livez", get(alive))
        .route("/readyz", get(ready))
        .route("/tier/status", get(tier_status))
        .route("/tier/orphans", get(tier_orphans).delete(delete_orphans))
        .route("/upgrade/status", get(upgrade))
        .merge(cluster::routes())
        .merge(iceberg::routes())
        .merge(links::routes())
        .merge(recovery::routes())
        .merge(registry::routes())
        .layer(from_fn_with_state(control.clone(), access::admit))
        .with_state(pages);
    let router = if control.file.is_on(console::ENABLE) {
        // The router that is merged last decides about unknown paths.
        console::routes(control.clone()).merge(router)
    } else {
        router
    };
    let schemas = serve_on(sockets.registry, schemas::routes(control.clone()));
    tokio::select! {
        _ = futures::future::join(serve_on(sockets.admin, router), schemas) => {}
        // A broker follows the files of all its listeners.
        () = follow_files(&control), if control.pages.is_controller_only => {}
        () = follow_keys(&control.pages.security) => {}
    }
}

async fn follow_files(control: &Arc<AccessControl>) {
    loop {
        tokio::time::sleep(LOOK).await;
        let control = control.clone();
        // Reads files.
        let looking = tokio::task::spawn_blocking(move || match with_secrets(&control.config()) {
            Ok(config) => control.pages.security.follow(&config),
            Err(error) => {
                tracing::warn!(%error, "the settings of the HTTP listener stay as they were");
            }
        });
        if let Err(error) = looking.await {
            tracing::error!(%error, "the files of the HTTP listener were not checked");
        }
    }
}

/// A page with the state of the process, and links.
async fn home_page(State(pages): State<Arc<Pages>>, headers: HeaderMap) -> Html<String> {
    let broker = pages.services();
    let image = pages.quorum.get().map(|quorum| quorum.image());
    let host = headers.get(header::HOST).and_then(|h| h.to_str().ok());
    Html(home::page(&Home {
        node_id: pages.node_id,
        cluster_id: image.and_then(|image| image.cluster_id.clone()),
        clients: broker.and_then(|b| b.listeners.address_for_clients()),
        http: host.unwrap_or_default().to_owned(),
        has_cold_tier: broker.is_some_and(|b| b.tier.is_some()),
        has_console: broker.is_some_and(|b| b.node.config().is_on(console::ENABLE)),
        missing: pages.reasons(),
    }))
}

/// 200 while the process runs.
async fn alive() -> Response {
    Json(json!({"status": "alive"})).into_response()
}

/// Metrics in Prometheus' text format.
async fn page(
    State(pages): State<Arc<Pages>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Response {
    let _slot = pages.scrapes.take(caller.address.ip().to_string()).await;
    let text = if let Some(broker) = pages.broker.get() {
        metrics::render(broker.handler.services(), &broker.cleaner, &pages.rates).await
    } else if let Some(quorum) = pages.quorum.get().filter(|_| pages.is_controller_only) {
        metrics::render_controller(quorum, &pages.rates)
    } else {
        return not_yet(&pages);
    };
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

/// 200 while the node serves all its replicas, or else 503 with the reasons. With `?in_sync=true`, its replicas must be in sync too.
async fn ready(State(pages): State<Arc<Pages>>, RawQuery(query): RawQuery) -> Response {
    let mut parameters = query.as_deref().unwrap_or_default().split('&');
    if parameters.any(|parameter| parameter == "in_sync=true")
        && let Some(broker) = pages.services()
        && let Some(reason) = out_of_sync(&broker.node.quorum.image(), BrokerId(pages.node_id))
    {
        return not_ready(&[pages.reasons(), vec![reason]].concat());
    }
    if pages.reasons().is_empty() {
        let body = match pages.warnings() {
            warnings if warnings.is_empty() => json!({"status": "ready"}),
            warnings => json!({"status": "ready", "warnings": warnings}),
        };
        Json(body).into_response()
    } else {
        not_yet(&pages)
    }
}

fn not_yet(pages: &Pages) -> Response {
    not_ready(&pages.reasons())
}

/// `reason` is one line for people, `reasons` has them one by one.
fn not_ready(reasons: &[String]) -> Response {
    let reason = reasons.join("; ");
    let body = json!({"status": "not ready", "reason": reason, "reasons": reasons});
    (StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response()
}

/// The broker of this process, or the response for a process that has none.
fn broker_only(pages: &Pages) -> Result<&RequestHandler, Box<Response>> {
    if pages.is_controller_only {
        let reason = "this node is a controller only; use the HTTP listener of a broker";
        return Err(refused(StatusCode::NOT_FOUND, reason).into());
    }
    let handler = pages.broker.get().map(|broker| &broker.handler);
    handler.ok_or_else(|| not_yet(pages).into())
}

/// The uploads of the replicas of this broker; `/cluster/tier` has all partitions.
async fn tier_status(State(pages): State<Arc<Pages>>) -> Response {
    let own = pages.services().map(|b| b.balancer.own_tier_status());
    let scope = [("strandline-scope", "broker")];
    (scope, Json(own.unwrap_or_default())).into_response()
}

/// The release of each node, and the obstacles to the next `strandline.version`.
async fn upgrade(State(pages): State<Arc<Pages>>) -> Response {
    if let Some(quorum) = pages.quorum.get()
        && let Some(status) = upgrade_status(quorum).await
    {
        return Json(status).into_response();
    }
    not_yet(&pages)
}

/// Lists the bucket for orphans: objects that no metadata names.
async fn tier_orphans(State(pages): State<Arc<Pages>>) -> Response {
    orphans(&pages, OrphanRequest::Report).await
}

/// Deletes the orphans; with `?force=true` also if they are most of the bucket, or include restore points.
async fn delete_orphans(State(pages): State<Arc<Pages>>, RawQuery(query): RawQuery) -> Response {
    match query.as_deref() {
        None | Some("" | "force=false") => orphans(&pages, OrphanRequest::Remove).await,
        Some("force=true") => orphans(&pages, OrphanRequest::ForceRemove).await,
        Some(_) => {
            let reason = "the only parameter is force=true; nothing was deleted";
            refused(StatusCode::BAD_REQUEST, reason)
        }
    }
}

async fn orphans(pages: &Pages, request: OrphanRequest) -> Response {
    let Some(recovery) = pages.services().and_then(|broker| broker.recovery.as_ref()) else {
        let reason = "tiered storage is disabled on this broker (remote.log.storage.system.enable)";
        return refused(StatusCode::NOT_FOUND, reason);
    };
    let looking = store::Caller::Operator.scope(look_for_orphans(recovery, request));
    let (status, reason) = match looking.await {
        Ok(report) => return Json(report).into_response(),
        Err(error @ OrphanError::Sweep(OrphanScanError::TooMany { .. })) => {
            let reason = format!("{error} (--force deletes them)");
            (StatusCode::CONFLICT, reason)
        }
        Err(error @ OrphanError::Restoring) => (StatusCode::CONFLICT, error.to_string()),
        Err(error) => (StatusCode::BAD_GATEWAY, error.to_string()),
    };
    refused(status, reason)
}
