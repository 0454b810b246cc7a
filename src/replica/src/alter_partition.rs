//! Sends the AlterPartition requests of leaders to the controller. All queued requests share one
//! command.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use strandline_metadata::controller::{Answer, Command, IsrChange, Refusal};
use strandline_node::telemetry::Metrics;
use strandline_quorum::{Quorum, SubmitError};
use strandline_types::{BrokerEpoch, BrokerId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::partition::IsrRequest;

/// The most requests in one command.
const MAX_REQUESTS_PER_COMMAND: usize = 10_000;
/// The pause before a request is sent again whose response was lost.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Forwards requests until the broker stops.
pub async fn forward_isr_requests(
    quorum: Arc<Quorum>,
    node_id: BrokerId,
    metrics: Arc<Metrics>,
    mut requests: mpsc::UnboundedReceiver<IsrRequest>,
    stop: CancellationToken,
) {
    let mut batch = Vec::new();
    let mut retries = JoinSet::new();
    loop {
        while retries.try_join_next().is_some() {}
        let received = tokio::select! {
            () = stop.cancelled() => return,
            received = requests.recv_many(&mut batch, MAX_REQUESTS_PER_COMMAND) => received,
        };
        if received == 0 {
            return;
        }
        let before = quorum.image();
        let submitting = submit(&quorum, node_id, &batch);
        let Some(results) = stop.run_until_cancelled(submitting).await else {
            return;
        };
        let mut lost = Vec::new();
        for (request, outcome) in batch.drain(..).zip(results) {
            let partition = &request.partition.topic_partition;
            tracing::debug!(%partition, granted = matches!(outcome, Outcome::Committed), "the controller responded to an AlterPartition request");
            match outcome {
                Outcome::Committed => {
                    let state = before.partition(request.partition.id());
                    let shrinks = state.is_some_and(|s| request.body().new_isr.len() < s.isr.len());
                    let counter = if shrinks {
                        &metrics.isr_shrinks
                    } else {
                        &metrics.isr_expands
                    };
                    counter.fetch_add(1, Ordering::Relaxed);
                }
                Outcome::Superseded => {}
                Outcome::Rejected => request.reject(),
                Outcome::Lost => lost.push(request),
            }
        }
        if lost.is_empty() {
            continue;
        }
        retries.spawn(async move {
            tokio::time::sleep(RETRY_BACKOFF).await;
            lost.into_iter().for_each(IsrRequest::repeat);
        });
    }
}

/// The outcome of an AlterPartition request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The request stays in flight until the metadata shows the new ISR.
    Committed,
    /// The partition has a newer state, which the metadata will show.
    Superseded,
    Rejected,
    /// The request may or may not have been committed.
    Lost,
}

fn outcome(result: Result<(), Refusal>) -> Outcome {
    match result {
        Ok(()) => Outcome::Committed,
        Err(Refusal::InvalidUpdateVersion | Refusal::Fenced(_)) => Outcome::Superseded,
        // The controller is behind this broker, or knows another incarnation of it.
        Err(Refusal::NotController | Refusal::StaleBrokerEpoch(_)) => Outcome::Lost,
        Err(_) => Outcome::Rejected,
    }
}

async fn submit(quorum: &Quorum, node_id: BrokerId, batch: &[IsrRequest]) -> Vec<Outcome> {
    let image = quorum.image();
    let broker_epoch = image
        .brokers
        .get(&node_id)
        .map_or(BrokerEpoch(-1), |b| b.epoch);
    let changes = batch.iter().map(|request| IsrChange {
        partition: request.partition.id(),
        leader_epoch: request.body().leader_epoch,
        partition_epoch: request.body().partition_epoch,
        new_isr: request.body().new_isr.clone(),
        recovered: request.body().recovered,
    });
    let command = Command::AlterIsr {
        broker: node_id,
        broker_epoch,
        changes: changes.collect(),
    };
    let all = |outcome: Outcome| vec![outcome; batch.len()];
    match quorum.submit(command).await {
        Ok(change) => match change.answer {
            Answer::Results(results) => results.into_iter().map(outcome).collect(),
            _ => all(Outcome::Lost),
        },
        Err(SubmitError::Refused(error)) => all(outcome(Err(error))),
        Err(SubmitError::Unavailable(reason)) => {
            tracing::debug!(%reason, "the response to an AlterPartition request was lost");
            all(Outcome::Lost)
        }
    }
}
