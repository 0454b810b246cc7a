//! The routes of the cluster's status, stops, decommissions and balances. POST starts an operation and
//! DELETE cancels it. Both respond at once, with the state of all operations.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};
use serde_json::json;
use strandline_metadata::controller::{BalancingCommand, Refusal};
use strandline_quorum::SubmitError;
use strandline_types::BrokerId;

use super::access::refused;
use super::{Pages, broker_only, not_yet};
use strandline_cluster::balancing::{Balancer, BalancingError, StopRule};

/// A mistaken lease must not hold up every rollout for long.
const MAX_LEASE: Duration = Duration::from_secs(24 * 3600);

pub(super) fn routes() -> Router<Arc<Pages>> {
    Router::new()
        .route("/cluster/status", get(status))
        .route("/cluster/can-stop", get(can_stop))
        .route(
            "/cluster/stop-lease",
            post(take_lease).delete(release_lease),
        )
        .route("/cluster/tier", get(tier))
        .route("/cluster/operations", get(operations))
        .route(
            "/cluster/balance",
            get(preview).post(balance).delete(balance),
        )
        .route(
            "/cluster/decommission",
            post(decommission).delete(decommission),
        )
}

/// A parameter such as `dry_run` must not be ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BalanceQuery {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DecommissionQuery {
    broker: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StopQuery {
    node: i32,
    #[serde(default)]
    alone: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaseQuery {
    node: i32,
    #[serde(default)]
    alone: bool,
    duration_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReleaseQuery {
    node: i32,
}

fn stop_rule(query: &StopQuery) -> StopRule {
    if query.alone {
        StopRule::Alone
    } else {
        StopRule::Available
    }
}

fn unknown_node(node: BrokerId) -> BalancingError {
    SubmitError::Refused(Refusal::BrokerIdNotRegistered(node)).into()
}

/// Whether `?node=ID` can stop now, with the obstacles. With `alone=true`, every other node must be in sync.
async fn can_stop(State(pages): State<Arc<Pages>>, Query(query): Query<StopQuery>) -> Response {
    let node = BrokerId(query.node);
    run(&pages, async move |balancer| {
        let verdict = balancer.check_stop(node, stop_rule(&query)).await;
        verdict.ok_or_else(|| unknown_node(node))
    })
    .await
}

/// As `/cluster/can-stop`, and a yes takes the lease to stop for `duration_ms`. Below level 5, `has_lease` is false.
async fn take_lease(State(pages): State<Arc<Pages>>, Query(query): Query<LeaseQuery>) -> Response {
    let LeaseQuery {
        node,
        alone,
        duration_ms,
    } = query;
    let duration = Duration::from_millis(duration_ms);
    if duration.is_zero() || duration > MAX_LEASE {
        return refused(
            StatusCode::BAD_REQUEST,
            "a lease must last between 1 ms and 24 hours",
        );
    }
    let rule = stop_rule(&StopQuery { node, alone });
    let node = BrokerId(node);
    run(&pages, async move |balancer| {
        let verdict = balancer.lease_stop(node, rule, duration).await;
        verdict.ok_or_else(|| unknown_node(node))
    })
    .await
}

/// Ends the stop lease of `?node=ID`.
async fn release_lease(
    State(pages): State<Arc<Pages>>,
    Query(query): Query<ReleaseQuery>,
) -> Response {
    run(&pages, async move |balancer| {
        let node = BrokerId(query.node);
        let had_lease = balancer.release_stop(node).await?;
        if !had_lease {
            let verdict = balancer.check_stop(node, StopRule::Available).await;
            verdict.ok_or_else(|| unknown_node(node))?;
        }
        Ok(json!({"node": query.node, "had_lease": had_lease}))
    })
    .await
}

/// Brokers, controllers, replicas and faults of the whole cluster.
async fn status(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, async |balancer| Ok(balancer.cluster_report().await)).await
}

/// The local and remote offsets and the upload lag of every tiered partition.
async fn tier(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, async |balancer| Ok(balancer.tier_status().await)).await
}

/// The decommissions and the balance in progress.
async fn operations(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, async |balancer| Ok(balancer.operations().await)).await
}

/// The moves that a balance would make.
async fn preview(State(pages): State<Arc<Pages>>) -> Response {
    run(&pages, async |balancer| balancer.preview().await).await
}

/// POST starts a balance, and DELETE cancels it.
async fn balance(
    State(pages): State<Arc<Pages>>,
    method: Method,
    Query(BalanceQuery {}): Query<BalanceQuery>,
) -> Response {
    let command = if method == Method::POST {
        BalancingCommand::StartBalance
    } else {
        BalancingCommand::CancelBalance
    };
    run(&pages, async move |balancer| {
        balancer.commit(command).await?;
        Ok(balancer.operations().await)
    })
    .await
}

/// POST starts the decommission of `?broker=ID`, and DELETE cancels it.
async fn decommission(
    State(pages): State<Arc<Pages>>,
    method: Method,
    Query(query): Query<DecommissionQuery>,
) -> Response {
    let broker = BrokerId(query.broker);
    run(&pages, async move |balancer| {
        if method == Method::POST {
            balancer.start_decommission(broker).await?;
        } else {
            let cancel = BalancingCommand::CancelDecommission(broker);
            balancer.commit(cancel).await?;
        }
        Ok(balancer.operations().await)
    })
    .await
}

async fn run<T: Serialize, F: Future<Output = Result<T, BalancingError>>>(
    pages: &Pages,
    work: impl FnOnce(Arc<Balancer>) -> F,
) -> Response {
    let broker = match broker_only(pages) {
        Ok(handler) => handler.services(),
        Err(response) => return *response,
    };
    let working = work(broker.balancer.clone());
    match broker.node.stopping.run_until_cancelled(working).await {
        None => not_yet(pages),
        Some(Ok(body)) => Json(body).into_response(),
        Some(Err(error)) => refused(status_of(&error), error.to_string()),
    }
}

pub(super) fn status_of(error: &BalancingError) -> StatusCode {
    match error {
        BalancingError::Commit(SubmitError::Refused(Refusal::BrokerIdNotRegistered(_))) => {
            StatusCode::NOT_FOUND
        }
        BalancingError::LevelTooLow
        | BalancingError::Quorum(_)
        | BalancingError::Commit(SubmitError::Refused(_)) => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
