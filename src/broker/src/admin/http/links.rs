//! The routes of cluster links. No parameter names an address: a source is in the brokers' files.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::{Deserialize, Serialize};
use strandline_link::{LinkError, Links, LocalFetch};
use strandline_metadata::config::quantity::parse_for_key;
use strandline_metadata::controller::Refusal;
use strandline_metadata::link::{Link, LinkAction, LinkCommand};
use strandline_node::security::peer::Peer;
use strandline_quorum::SubmitError;

use super::access::refused;
use super::{Pages, broker_only, not_yet};
use crate::console::UserClient;

pub(super) fn routes() -> Router<Arc<Pages>> {
    Router::new()
        .route("/links", get(status).post(create).delete(delete))
        .route("/links/state", post(change_state))
        .route("/links/verify", post(verify))
        .route("/links/acls", post(copy_access))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StatusQuery {
    name: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NameQuery {
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateQuery {
    name: String,
    topics: String,
    groups: Option<String>,
    /// A JSON object of strings.
    settings: Option<String>,
    replication_factor: Option<i16>,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Pause,
    Resume,
    Promote,
    Failover,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StateQuery {
    name: String,
    topic: Option<String>,
    action: Action,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct VerifyQuery {
    name: String,
    topic: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccessQuery {
    name: String,
    #[serde(default)]
    execute: bool,
}

/// The mirrors, groups and problems of all links, or of `?name=`.
async fn status(State(pages): State<Arc<Pages>>, Query(query): Query<StatusQuery>) -> Response {
    run(&pages, async move |links| {
        links.status(query.name.as_deref()).await
    })
    .await
}

/// Creates the link `?name=` for `&topics=REGEX`. Optional: `groups`, `replication_factor`, `settings` (a JSON object) and `dry_run=true`.
async fn create(State(pages): State<Arc<Pages>>, Query(query): Query<CreateQuery>) -> Response {
    run(&pages, async move |links| {
        let mut link = Link::default();
        link.name = query.name;
        link.topics = query.topics;
        link.groups = query.groups.unwrap_or_else(|| ".*".into());
        link.replication_factor = query.replication_factor.unwrap_or(-1);
        link.settings = parse_settings(query.settings.as_deref()).map_err(LinkError::Invalid)?;
        if query.dry_run {
            links.plan(link).await
        } else {
            links.create(link).await
        }
    })
    .await
}

fn parse_settings(json: Option<&str>) -> Result<BTreeMap<String, String>, String> {
    let parsed = serde_json::from_str(json.unwrap_or("{}"));
    let mut settings: BTreeMap<String, String> =
        parsed.map_err(|error| format!("settings: {error}"))?;
    for (key, value) in &mut settings {
        if let Some(number) = parse_for_key(key, value) {
            *value = number
                .map_err(|reason| format!("{key}: {reason}"))?
                .to_string();
        }
    }
    Ok(settings)
}

/// Deletes the link `?name=`, whose mirrors must all be promoted or deleted.
async fn delete(State(pages): State<Arc<Pages>>, Query(query): Query<NameQuery>) -> Response {
    run(&pages, async move |links| {
        links.commit(LinkCommand::Delete(query.name)).await?;
        links.status(None).await
    })
    .await
}

/// Applies `?action=` (`pause`, `resume`, `promote` or `failover`) to the link `&name=`, or to its `&topic=`. A promotion continues after the response.
async fn change_state(
    State(pages): State<Arc<Pages>>,
    Query(query): Query<StateQuery>,
) -> Response {
    let action = match query.action {
        Action::Pause => LinkAction::Pause,
        Action::Resume => LinkAction::Resume,
        Action::Promote => LinkAction::Promote,
        Action::Failover => LinkAction::Failover,
    };
    run(&pages, async move |links| {
        links
            .commit(LinkCommand::Act(action, query.name.clone(), query.topic))
            .await?;
        links.status(Some(&query.name)).await
    })
    .await
}

/// Compares the records of the link `?name=`, or of its `&topic=`, with the source's. Also needs `Read` on the mirrors.
async fn verify(
    State(pages): State<Arc<Pages>>,
    Extension(peer): Extension<Peer>,
    Query(query): Query<VerifyQuery>,
) -> Response {
    let handler = match broker_only(&pages) {
        // Listeners open only after the ACLs are loaded.
        Ok(handler) if handler.services().listeners.count() == 0 => return not_yet(&pages),
        Ok(handler) => handler.clone(),
        Err(response) => return *response,
    };
    let client = UserClient { handler, peer };
    let local: Box<LocalFetch<'static>> = Box::new(move |broker, version, request| {
        let client = client.clone();
        Box::pin(async move {
            client
                .call_broker(broker, version, request)
                .await
                .map_err(|e| e.to_string())
        })
    });
    run(&pages, async move |links| {
        links
            .verify(&query.name, query.topic.as_deref(), &*local)
            .await
    })
    .await
}

/// Lists the ACLs, quotas and SCRAM users that only the source of the link `?name=` has. `&execute=true` copies the ACLs and quotas.
async fn copy_access(
    State(pages): State<Arc<Pages>>,
    Query(query): Query<AccessQuery>,
) -> Response {
    run(&pages, async move |links| {
        links.copy_access(&query.name, !query.execute).await
    })
    .await
}

async fn run<T: Serialize, F: Future<Output = Result<T, LinkError>>>(
    pages: &Pages,
    work: impl FnOnce(Arc<Links>) -> F,
) -> Response {
    let broker = match broker_only(pages) {
        Ok(handler) => handler.services(),
        Err(response) => return *response,
    };
    match broker
        .node
        .stopping
        .run_until_cancelled(work(broker.links.clone()))
        .await
    {
        None => not_yet(pages),
        Some(Ok(body)) => Json(body).into_response(),
        Some(Err(error)) => refused(status_of(&error), error.to_string()),
    }
}

fn status_of(error: &LinkError) -> StatusCode {
    match error {
        LinkError::Invalid(_) => StatusCode::BAD_REQUEST,
        LinkError::NotFound(_)
        | LinkError::Commit(SubmitError::Refused(Refusal::ResourceNotFound(_))) => {
            StatusCode::NOT_FOUND
        }
        LinkError::Commit(SubmitError::Refused(_)) => StatusCode::CONFLICT,
        LinkError::Source(_) => StatusCode::BAD_GATEWAY,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
