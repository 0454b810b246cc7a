//! The routes of cluster links. No parameter names an address: a source is in the brokers' files.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::{Deserialize, Serialize};
use strandline_link::{
    LinkChange, LinkError, Links, LocalFetch, Objection, PromotionRequest, RepairRequest,
    VerifyRequest,
};
use strandline_metadata::config::quantity::parse_for_key;
use strandline_metadata::controller::Refusal;
use strandline_metadata::link::{Exclusions, Link, LinkAction, LinkCommand};
use strandline_node::security::peer::Peer;
use strandline_quorum::SubmitError;

use super::access::refused;
use super::{Pages, broker_only, not_yet};
use crate::console::UserClient;

pub(super) fn routes() -> Router<Arc<Pages>> {
    Router::new()
        .route("/links", get(status).post(create).delete(delete))
        .route("/links/state", post(change_state))
        .route("/links/patterns", post(alter))
        .route("/links/promotion", post(promote))
        .route("/links/repair", post(repair))
        .route("/links/verify", get(verify_progress).post(verify))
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
    exclude: Option<String>,
    groups: Option<String>,
    exclude_groups: Option<String>,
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
    accept: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AlterQuery {
    name: String,
    topics: Option<String>,
    exclude: Option<String>,
    groups: Option<String>,
    exclude_groups: Option<String>,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PromoteQuery {
    name: String,
    topics: Option<String>,
    topic_pattern: Option<String>,
    group_pattern: Option<String>,
    groups: Option<String>,
    accept: Option<String>,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RepairQuery {
    name: String,
    topic: Option<String>,
    partition: Option<i32>,
    #[serde(default)]
    execute: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IdQuery {
    id: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct VerifyQuery {
    name: String,
    topic: Option<String>,
    sample: Option<f64>,
    id: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccessQuery {
    name: String,
    #[serde(default)]
    execute: bool,
}

/// The mirrors, groups, problems and objections of all links, or of `?name=`. Reads the source again first.
async fn status(State(pages): State<Arc<Pages>>, Query(query): Query<StatusQuery>) -> Response {
    run(&pages, async move |links| {
        links.status(query.name.as_deref()).await
    })
    .await
}

/// Creates the link `?name=` for `&topics=REGEX`. Optional: `exclude`, `groups`, `exclude_groups`, `replication_factor`, `settings` (a JSON object) and `dry_run=true`.
async fn create(State(pages): State<Arc<Pages>>, Query(query): Query<CreateQuery>) -> Response {
    run(&pages, async move |links| {
        let mut link = Link::default();
        link.name = query.name;
        link.topics = query.topics;
        link.groups = query.groups.unwrap_or_else(|| ".*".into());
        if query.exclude.is_some() || query.exclude_groups.is_some() {
            let exclusions = link.exclusions.insert(Exclusions::default());
            exclusions.topics = query.exclude.unwrap_or_default();
            exclusions.groups = query.exclude_groups.unwrap_or_default();
        }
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

/// Changes `topics`, `exclude`, `groups` or `exclude_groups` of the link `?name=`. Optional: `dry_run=true`.
async fn alter(State(pages): State<Arc<Pages>>, Query(query): Query<AlterQuery>) -> Response {
    let change = LinkChange {
        topics: query.topics,
        excluded_topics: query.exclude,
        groups: query.groups,
        excluded_groups: query.exclude_groups,
        is_dry_run: query.dry_run,
    };
    run(&pages, async move |links| {
        links.alter(&query.name, &change).await
    })
    .await
}

/// Applies `?action=` (`pause`, `resume`, `promote` or `failover`) to the link `&name=`, or to its `&topic=`. A promotion fails with 409 at an objection that is not in `&accept=` (a JSON array), and otherwise continues after the response.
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
        if action == LinkAction::Promote {
            let mut accepted = parse_names("accept", query.accept.as_deref())?;
            // This route's callers expect a whole promotion to wait for their groups.
            accepted.extend(query.topic.is_none().then(|| "active".to_owned()));
            let request = PromotionRequest {
                topics: query.topic.into_iter().collect(),
                accepted,
                ..PromotionRequest::default()
            };
            let plan = links.promote(&query.name, &request).await?;
            if let Some(Objection { name, message }) = plan.objections.first() {
                let count = plan.objections.len();
                let reason = format!(
                    "{count} objection(s) to the promotion; the first is {name}: {message}"
                );
                return Err(SubmitError::Refused(Refusal::InvalidRequest(reason)).into());
            }
        } else {
            let command = LinkCommand::Act(action, query.name.clone(), query.topic);
            links.commit(command).await?;
        }
        links.status(Some(&query.name)).await
    })
    .await
}

/// Checks the link `?name=`, and begins its promotion if the response has no `objections`. Optional: `topics`, `groups` and `accept` (JSON arrays), `topic_pattern`, `group_pattern` and `dry_run=true`.
async fn promote(State(pages): State<Arc<Pages>>, Query(query): Query<PromoteQuery>) -> Response {
    run(&pages, async move |links| {
        let request = PromotionRequest {
            topics: parse_names("topics", query.topics.as_deref())?,
            topic_pattern: query.topic_pattern,
            group_pattern: query.group_pattern,
            groups: parse_names("groups", query.groups.as_deref())?,
            accepted: parse_names("accept", query.accept.as_deref())?,
            is_dry_run: query.dry_run,
        };
        links.promote(&query.name, &request).await
    })
    .await
}

fn parse_names(parameter: &str, json: Option<&str>) -> Result<Vec<String>, LinkError> {
    let parsed = serde_json::from_str(json.unwrap_or("[]"));
    parsed.map_err(|error| LinkError::Invalid(format!("{parameter}: {error}")))
}

/// Lists the failed partitions of the link `?name=`, or of its `&topic=` and `&partition=`, with their repairs. `&execute=true` makes them.
async fn repair(State(pages): State<Arc<Pages>>, Query(query): Query<RepairQuery>) -> Response {
    let request = RepairRequest {
        topic: query.topic,
        partition: query.partition,
        is_dry_run: !query.execute,
    };
    run(&pages, async move |links| {
        links.repair(&query.name, &request).await
    })
    .await
}

/// The progress of the verification `?id=` on this broker, or null.
async fn verify_progress(
    State(pages): State<Arc<Pages>>,
    Query(query): Query<IdQuery>,
) -> Response {
    run(&pages, async move |links| {
        Ok(links.verify_progress(&query.id))
    })
    .await
}

/// Compares the records of the link `?name=`, or of its `&topic=`, with the source's. Optional: `sample` (a percentage) and an `id` for the progress. Also needs `Read` on the mirrors.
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
        let request = VerifyRequest {
            topic: query.topic,
            sample_percent: query.sample,
            id: query.id,
        };
        links.verify_with(&query.name, &request, &*local).await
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
        | LinkError::NoMirror(..)
        | LinkError::Commit(SubmitError::Refused(Refusal::ResourceNotFound(_))) => {
            StatusCode::NOT_FOUND
        }
        LinkError::Commit(SubmitError::Refused(_)) => StatusCode::CONFLICT,
        LinkError::Source(_) => StatusCode::BAD_GATEWAY,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
