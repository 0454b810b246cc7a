//! The routes of restore points, clones, scrubs and usage. Each POST changes something.

use std::sync::Arc;

use axum::Extension;
use axum::Router;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};
use serde_json::json;
use strandline_metadata::recovery::{POINT_INTERVAL, PointRequest};
use strandline_node::security::peer::Peer;
use strandline_quorum::SubmitError;
use strandline_tiering::cost::PriceSheet;
use strandline_tiering::store::Caller;

use super::access::refused;
use super::{Pages, broker_only, not_yet};
use crate::console::UserClient;
use strandline_remote::usage::add_samples;
use strandline_remote::{CloneRequest, ListedPoint, Recovery, RecoveryError, ScrubMode};

pub(super) fn routes() -> Router<Arc<Pages>> {
    Router::new()
        .route("/tier/restore-points", get(list).post(create))
        .route("/tier/restore/finish", post(finish))
        .route("/tier/verify", get(verify))
        .route("/tier/usage", get(usage))
        .route("/tier/tables", get(tables))
        .route("/tier/clone", post(clone))
        .route("/tier/undelete", post(undelete))
        .route("/tier/scrub", get(scrub).post(scrub))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScrubQuery {
    topic: Option<String>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
struct TopicQuery {
    topic: Option<String>,
}

#[derive(Deserialize)]
struct UsageQuery {
    #[serde(default)]
    sample: bool,
    topic: Option<String>,
}

/// The Iceberg tables and the conversions, of all topics or `?topic=NAME`.
async fn tables(State(pages): State<Arc<Pages>>, Query(query): Query<TopicQuery>) -> Response {
    run(&pages, |recovery| async move {
        let is_wanted = |name: &str| query.topic.as_ref().is_none_or(|topic| topic == name);
        let image = recovery.node.quorum.image();
        // A status does not wait for a store that is busy.
        let reading = recovery.tier.table_statuses(&image, is_wanted);
        Ok(Caller::Background.scope(reading).await)
    })
    .await
}

/// Compares the metadata with the bucket, for all topics or `?topic=NAME`.
async fn verify(State(pages): State<Arc<Pages>>, Query(query): Query<TopicQuery>) -> Response {
    run(&pages, |recovery| async move {
        recovery.verify(query.topic.as_deref()).await
    })
    .await
}

/// The restore points of the cluster.
async fn list(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, |recovery| async move { Ok(recovery.list_points()) }).await
}

/// The bytes, requests and prices behind the cost report. `?sample=true` also encodes samples of the
/// largest topics as Parquet, or of `&topic=NAME`.
async fn usage(State(pages): State<Arc<Pages>>, Query(query): Query<UsageQuery>) -> Response {
    let broker = pages.services();
    let address = broker.and_then(|broker| broker.listeners.address_for_clients());
    run(&pages, |recovery| async move {
        let prices = PriceSheet::load(&recovery.node.config())
            .map_err(|error| RecoveryError::Unavailable(error.to_string()))?;
        let usage =
            strandline_remote::usage::measure(&recovery, prices, address.unwrap_or_default());
        // The report does without the figures of a store that is busy.
        let mut measured = Caller::Background.scope(usage).await;
        if query.sample {
            add_samples(&recovery, &mut measured, query.topic.as_deref()).await;
        }
        Ok(measured)
    })
    .await
}

/// Takes a restore point, and waits for it.
async fn create(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, |recovery| async move {
        let point = recovery.fresh_point(PointRequest::Incremental).await?;
        Ok(ListedPoint::from(point))
    })
    .await
}

/// Ends a restore: retention resumes.
async fn finish(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, |recovery| async move {
        let deleted = recovery.finish_restore().await?;
        Ok(json!({
            "was_paused": deleted.is_some(),
            "deleted_restore_points": deleted.unwrap_or_default(),
        }))
    })
    .await
}

/// Clones `?topic=NAME&to=NAME`. Further parameters are `point`, `topic_id` and `retention_ms`.
async fn clone(
    State(pages): State<Arc<Pages>>,
    Extension(peer): Extension<Peer>,
    Query(request): Query<CloneRequest>,
) -> Response {
    if let Err(response) = check_source(&pages, peer, &request) {
        return *response;
    }
    run(&pages, |recovery| async move {
        recovery.clone_topic(&request).await
    })
    .await
}

/// Undeletes `?topic=NAME`, with the parameters of a clone.
async fn undelete(
    State(pages): State<Arc<Pages>>,
    Extension(peer): Extension<Peer>,
    Query(request): Query<CloneRequest>,
) -> Response {
    if let Err(response) = check_source(&pages, peer, &request) {
        return *response;
    }
    run(&pages, |recovery| async move {
        recovery.undelete_topic(&request).await
    })
    .await
}

fn check_source(pages: &Pages, peer: Peer, request: &CloneRequest) -> Result<(), Box<Response>> {
    let handler = broker_only(pages)?.clone();
    // Listeners open only after the ACLs are loaded.
    if handler.services().listeners.count() == 0 {
        return Err(not_yet(pages).into());
    }
    let checked = UserClient { handler, peer }.check_clone_source(&request.topic);
    Ok(checked.map_err(IntoResponse::into_response)?)
}

/// GET checks one batch of objects, and POST also repairs them. `?topic=NAME` limits the scrub, and `?cursor=` continues it.
async fn scrub(
    State(pages): State<Arc<Pages>>,
    method: Method,
    Query(query): Query<ScrubQuery>,
) -> Response {
    let mode = if method == Method::POST {
        ScrubMode::Repair
    } else {
        ScrubMode::Check
    };
    run(&pages, |recovery| async move {
        recovery
            .scrub(mode, query.topic.as_deref(), query.cursor.as_deref())
            .await
    })
    .await
}

/// The work is cancelled when the client disconnects or the broker stops.
async fn run<T, F>(pages: &Pages, work: impl FnOnce(Arc<Recovery>) -> F) -> Response
where
    T: Serialize + Send + 'static,
    F: Future<Output = Result<T, RecoveryError>> + Send + 'static,
{
    let broker = match broker_only(pages) {
        Ok(handler) => handler.services(),
        Err(response) => return *response,
    };
    let Some(recovery) = &broker.recovery else {
        let reason = format!(
            "tiered storage is disabled on this broker (remote.log.storage.system.enable); restore points also need {POINT_INTERVAL}"
        );
        return refused(StatusCode::NOT_FOUND, reason);
    };
    let working = recovery
        .tier
        .spawn(Caller::Operator.scope(work(recovery.clone())));
    match broker.node.stopping.run_until_cancelled(working).await {
        Some(Ok(Ok(body))) => Json(body).into_response(),
        Some(Ok(Err(error))) => refused(status_of(&error), error.to_string()),
        None | Some(Err(_)) => not_yet(pages),
    }
}

pub(super) fn status_of(error: &RecoveryError) -> StatusCode {
    match error {
        RecoveryError::Invalid(_) => StatusCode::BAD_REQUEST,
        RecoveryError::NotFound(_) => StatusCode::NOT_FOUND,
        RecoveryError::Disabled
        | RecoveryError::LevelTooLow
        | RecoveryError::ReadOnly
        | RecoveryError::Commit(SubmitError::Refused(_)) => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
