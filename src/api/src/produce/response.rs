//! Waits until each append of a produce request has met its `acks`, and builds the response.

use std::sync::Arc;
use std::time::Duration;

use strandline_node::runtime::stop::patience;
use strandline_node::telemetry::disconnects::Cause;
use strandline_replica::partition::{AppendReply, Partition};
use strandline_wire::ErrorCode;
use strandline_wire::frame::{finish_response, start_response};
use strandline_wire::produce::{ProducePartitionResponse, ProduceResponse, TopicKey};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::Call;
use crate::look_up::current_leader;
use crate::response::Answer as Response;

/// The state of one partition of a request that has no response yet.
pub(super) enum Outcome {
    Failed(ProducePartitionResponse),
    Appending {
        partition: Arc<Partition>,
        reply: oneshot::Receiver<AppendReply>,
    },
}

pub(super) type TopicOutcomes = Vec<(TopicKey, Vec<Outcome>)>;

impl Outcome {
    pub async fn response(self, call: &Call, deadline: Instant) -> ProducePartitionResponse {
        match self {
            Self::Failed(response) => response,
            Self::Appending { partition, reply } => wait(call, &partition, reply, deadline).await,
        }
    }
}

pub(super) async fn respond(
    call: &Call,
    topics: TopicOutcomes,
    acks: i16,
    deadline: Instant,
    throttled: Duration,
) -> Response {
    let mut response = ProduceResponse::default();
    let mut failure = None;
    for (topic, outcomes) in topics {
        let mut partitions = Vec::with_capacity(outcomes.len());
        for outcome in outcomes {
            let mut partition = outcome.response(call, deadline).await;
            if partition.error == ErrorCode::NotLeaderOrFollower {
                partition.current_leader = current_leader(call, &topic, partition.index);
            }
            if partition.error != ErrorCode::None && failure.is_none() {
                failure = Some((
                    topic.name().map(str::to_owned),
                    partition.index,
                    partition.error,
                ));
            }
            call.services
                .node
                .metrics
                .count_error(call.key, partition.error.code());
            partitions.push(partition);
        }
        let counts = &call.services.node.metrics.topic_requests;
        counts.produced(&topic, partitions.iter().map(|one| one.error));
        response.topics.push((topic, partitions));
    }
    let wait = throttled.max(call.spend_time());
    response.throttle_time_ms = wait.as_millis() as i32;
    if acks == 0 {
        let Some((topic, partition, error)) = failure else {
            return Response::Nothing;
        };
        let topic = topic.unwrap_or_else(|| "a topic by its id".into());
        let reason = format!("a produce with acks=0 to {topic}, partition {partition}: {error:?}");
        return call.close(Cause::FailedProduce, reason);
    }
    let mut writer = start_response(call.key, call.version, call.correlation_id);
    response.encode(call.version, &mut writer);
    Response::Frame(finish_response(writer, Vec::new()))
}

/// A replica that waits for its disk cannot tell its producers that it has lost the leadership.
async fn expiry(call: &Call, partition: &Partition, deadline: Instant) -> ErrorCode {
    let stopping = &call.services.node.stopping;
    while !partition.is_fenced() {
        let check = Instant::now() + Duration::from_secs(1);
        if check >= deadline
            || stopping
                .run_until_cancelled(tokio::time::sleep_until(check))
                .await
                .is_none()
        {
            patience(stopping, deadline).await;
            return ErrorCode::RequestTimedOut;
        }
    }
    ErrorCode::NotLeaderOrFollower
}

async fn wait(
    call: &Call,
    partition: &Partition,
    reply: oneshot::Receiver<AppendReply>,
    deadline: Instant,
) -> ProducePartitionResponse {
    let index = partition.topic_partition.partition;
    let reply = tokio::select! {
        biased;
        reply = reply => reply,
        // The batch is in the log and may still be committed.
        error = expiry(call, partition, deadline) => {
            return ProducePartitionResponse::error(index, error, None);
        }
    };
    let Ok(reply) = reply else {
        return ProducePartitionResponse::error(index, ErrorCode::NotLeaderOrFollower, None);
    };
    match reply.results.into_iter().next() {
        Some(Ok(info)) => ProducePartitionResponse {
            base_offset: info.base_offset,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: reply.log_start_offset,
            ..ProducePartitionResponse::error(index, ErrorCode::None, None)
        },
        Some(Err(error)) => {
            ProducePartitionResponse::error(index, error.code(), Some(error.to_string()))
        }
        None => ProducePartitionResponse::error(index, ErrorCode::UnknownServerError, None),
    }
}
