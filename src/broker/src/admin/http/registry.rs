//! The routes that administer the schema registry. `schemas.rs` has its REST API.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::Deserialize;
use serde_json::Value;
use strandline_api::registry::RegistryRequest;
use strandline_node::security::peer::Peer;
use strandline_registry::Request;

use super::access::refused;
use super::{Pages, broker_only};

pub(super) fn routes() -> Router<Arc<Pages>> {
    Router::new()
        .route("/registry/status", get(status))
        .route("/registry/adopt", post(adopt))
        .route("/registry/release", post(release))
        .route("/registry/import", post(import))
        .layer(DefaultBodyLimit::max(Request::MAX_BODY_BYTES))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportQuery {
    #[serde(default)]
    dry_run: bool,
    /// The sum of `bytes` in the responses to the earlier parts of a dry run.
    #[serde(default)]
    earlier_bytes: usize,
}

/// The schema registry's subjects, versions and memory, and who writes its topic.
async fn status(State(pages): State<Arc<Pages>>) -> Response {
    let peer = Peer::new("".into(), pages.security.name.clone());
    call(&pages, &peer, RegistryRequest::Status).await
}

/// Lets the built-in registry write the topic `_schemas` of another registry.
async fn adopt(State(pages): State<Arc<Pages>>, Extension(peer): Extension<Peer>) -> Response {
    call(&pages, &peer, RegistryRequest::Adopt).await
}

/// Makes the built-in registry read-only, so that another registry can write `_schemas`.
async fn release(State(pages): State<Arc<Pages>>, Extension(peer): Extension<Peer>) -> Response {
    call(&pages, &peer, RegistryRequest::Release).await
}

/// Stores the body's `versions` and `configs` under their own ids, or with `?dry_run=true` checks them.
async fn import(
    State(pages): State<Arc<Pages>>,
    Extension(peer): Extension<Peer>,
    Query(query): Query<ImportQuery>,
    body: Bytes,
) -> Response {
    let target = format!(
        "/strandline/import?dry_run={}&earlier_bytes={}",
        query.dry_run, query.earlier_bytes
    );
    call(
        &pages,
        &peer,
        RegistryRequest::api("POST", &target, body.into()),
    )
    .await
}

async fn call(pages: &Pages, peer: &Peer, request: RegistryRequest) -> Response {
    let response = match broker_only(pages) {
        Ok(handler) => handler.call_registry(peer, &request).await,
        Err(response) => return *response,
    };
    if response.status == StatusCode::OK {
        return ([(header::CONTENT_TYPE, "application/json")], response.body).into_response();
    }
    let error: Value = serde_json::from_str(&response.body).unwrap_or_default();
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    refused(
        status,
        error
            .get("message")
            .and_then(Value::as_str)
            .unwrap_or_default(),
    )
}
