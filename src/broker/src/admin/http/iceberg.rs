//! A read-only Iceberg REST catalog, with a table for each topic whose remote segments are Parquet files.
//!
//! The catalog names files, and engines read those with their own credentials for the bucket. A user
//! sees the tables of the topics that the user may read.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::{Extension, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use strandline_metadata::config::FORMAT_KEY;
use strandline_node::security::peer::Peer;
use strandline_security::authorizer::Resource;
use strandline_tiering::store::Caller;
use strandline_types::acl::AclOperation::Read;

use super::Pages;
use crate::console::UserClient;

const NAMESPACE: &str = "kafka";
/// Clients send no other request, such as reports of their scans.
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

pub(super) fn routes() -> Router<Arc<Pages>> {
    Router::new()
        .route("/iceberg/v1/config", get(config))
        .route("/iceberg/v1/namespaces", get(namespaces))
        .route("/iceberg/v1/namespaces/{namespace}", get(namespace))
        .route("/iceberg/v1/namespaces/{namespace}/tables", get(tables))
        .route(
            "/iceberg/v1/namespaces/{namespace}/tables/{table}",
            get(table),
        )
        .method_not_allowed_fallback(read_only)
}

/// The status, the name of Java's exception, and the message.
struct CatalogError(StatusCode, &'static str, String);

impl CatalogError {
    fn unavailable(message: impl Into<String>) -> Self {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        Self(status, "ServiceUnavailableException", message.into())
    }
}

impl IntoResponse for CatalogError {
    fn into_response(self) -> Response {
        let Self(status, kind, message) = self;
        let error = json!({"message": message, "type": kind, "code": status.as_u16()});
        (status, Json(json!({"error": error}))).into_response()
    }
}

type Reply = Result<Json<Value>, CatalogError>;

#[derive(Deserialize)]
struct NamespacesQuery {
    #[serde(default)]
    parent: String,
}

fn check_namespace(name: &str) -> Result<(), CatalogError> {
    if name == NAMESPACE {
        return Ok(());
    }
    let message = format!("The only namespace is {NAMESPACE}.");
    let status = StatusCode::NOT_FOUND;
    Err(CatalogError(status, "NoSuchNamespaceException", message))
}

fn client_of(pages: &Pages, peer: Peer) -> Result<UserClient, CatalogError> {
    let handler = pages.broker.get().map(|broker| broker.handler.clone());
    // Listeners open only after the ACLs are loaded.
    let handler = handler.filter(|handler| handler.services().listeners.count() > 0);
    let handler = handler.ok_or(CatalogError::unavailable("This node serves no clients."))?;
    Ok(UserClient { handler, peer })
}

async fn read_only() -> CatalogError {
    let message = "The catalog is read-only. Write to the topic instead.".to_owned();
    let status = StatusCode::METHOD_NOT_ALLOWED;
    CatalogError(status, "UnsupportedOperationException", message)
}

/// The settings of the Iceberg REST catalog, whose URI is `/iceberg`.
async fn config() -> Json<Value> {
    Json(json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS}))
}

/// The catalog's only namespace, `kafka`.
async fn namespaces(Query(query): Query<NamespacesQuery>) -> Reply {
    if query.parent.is_empty() {
        return Ok(Json(json!({"namespaces": [[NAMESPACE]]})));
    }
    check_namespace(&query.parent).map(|()| Json(json!({"namespaces": []})))
}

/// The properties of the namespace, which has none.
async fn namespace(Path(name): Path<String>) -> Reply {
    check_namespace(&name).map(|()| Json(json!({"namespace": [NAMESPACE], "properties": {}})))
}

/// The tables of the topics that the user may read.
async fn tables(
    State(pages): State<Arc<Pages>>,
    Extension(peer): Extension<Peer>,
    Path(name): Path<String>,
) -> Reply {
    check_namespace(&name)?;
    let client = client_of(&pages, peer)?;
    let image = client.handler.services().node.quorum.image();
    let names = image.table_topics().map(|topic| &*topic.name);
    let names = names.filter(|name| client.may(Read, Resource::topic(name)));
    let identifiers = names.map(|name| json!({"namespace": [NAMESPACE], "name": name}));
    Ok(Json(json!({"identifiers": Vec::from_iter(identifiers)})))
}

/// The current metadata of a topic's table.
async fn table(
    State(pages): State<Arc<Pages>>,
    Extension(peer): Extension<Peer>,
    Path((namespace, name)): Path<(String, String)>,
) -> Reply {
    check_namespace(&namespace)?;
    let client = client_of(&pages, peer)?;
    let allowed = client.require(Read, Resource::topic(&name));
    allowed
        .map_err(|e| CatalogError(StatusCode::FORBIDDEN, "ForbiddenException", e.to_string()))?;
    let broker = client.handler.services();
    let image = broker.node.quorum.image();
    let topic = image.topic(&name).map(|topic| topic.id);
    let topic = topic.filter(|id| image.has_table(*id));
    let Some((id, tier)) = topic.zip(broker.tier.clone()) else {
        let message = format!("{name} is no tiered topic with {FORMAT_KEY}=parquet.");
        let status = StatusCode::NOT_FOUND;
        return Err(CatalogError(status, "NoSuchTableException", message));
    };
    let own = tier.clone();
    let loading = tier.spawn(Caller::Operator.scope(async move { own.table(id).await }));
    match broker.node.stopping.run_until_cancelled(loading).await {
        Some(Ok(Ok(Some(table)))) => Ok(Json(json!({
            "metadata-location": table.metadata_url,
            "metadata": table.metadata,
            "config": {},
        }))),
        Some(Ok(Ok(None))) => Err(CatalogError::unavailable(format!(
            "The metadata of the table {name} are not written yet."
        ))),
        Some(Ok(Err(error))) => Err(CatalogError::unavailable(error.to_string())),
        None | Some(Err(_)) => Err(CatalogError::unavailable("The broker stops.")),
    }
}
