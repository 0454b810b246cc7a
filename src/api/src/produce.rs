//! Produce: validate without copying, hand to the partitions' owners in order of arrival, answer when `acks` is met.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use strandline_node::limits::quotas::QuotaKind;
use strandline_node::runtime::stop::{commit_timeout, patience};
use strandline_node::telemetry::disconnects::Cause;
use strandline_replica::partition::{Acks, AppendReply, Partition};
use strandline_types::acl::AclOperation;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, BatchOrigin, check_form};
use strandline_wire::frame::{finish_response, start_response};
use strandline_wire::primitive::DecodeError;
use strandline_wire::produce::{
    ProducePartition, ProducePartitionResponse, ProduceRequest, ProduceResponse, TopicKey,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Call;
use super::codec_threads::validated;
use super::first_produce::is_affordable;
use super::internal_topics::{Act, refuse};
use super::look_up::{current_leader, find};
use super::transactions::admit;
use crate::response::{Answer, PendingResponse};

/// The state of one partition of a request before the request is answered.
enum Outcome {
    Failed(ProducePartitionResponse),
    Appending {
        partition: Arc<Partition>,
        reply: oneshot::Receiver<AppendReply>,
    },
}

type TopicOutcomes = Vec<(TopicKey, Vec<Outcome>)>;

/// Validates and appends. When this returns, the order of the batches is settled.
pub async fn begin(call: Call, body: Bytes) -> Result<PendingResponse, DecodeError> {
    let used = body.len();
    let request = ProduceRequest::decode(call.version, body)?;
    let held = match call.hold_elements(request.elements).await {
        Ok(held) => held,
        Err(answer) => return Ok(async move { answer }.boxed()),
    };
    let acks = request.acks;
    let is_affordable = is_affordable(&call);
    let deadline = Instant::now() + commit_timeout(request.timeout_ms);
    let used = if is_affordable { used } else { 0 };
    let wait = call.peer.prepaid_throttle.unwrap_or_else(|| {
        let quotas = &call.services.quotas;
        let wait = quotas.spend(QuotaKind::Produce, call.spender(), used);
        call.peer.mute(wait);
        wait
    });
    if let Some(tier) = &call.services.tier {
        tier.governor.note_hot();
    }
    // After the wait for a quota, which remote reads do not cause.
    let began = std::time::Instant::now();
    let mut admission = admit(&call, &request).await;
    if !is_affordable {
        admission.refused = Some((
            ErrorCode::RequestTimedOut,
            "the producer_byte_rate quota is exceeded",
        ));
    }
    let mut topics: TopicOutcomes = Vec::with_capacity(request.topics.len());
    // Kafka's answer has no place for a topic without partitions.
    for topic in request
        .topics
        .into_iter()
        .filter(|t| !t.partitions.is_empty())
    {
        let mut outcomes = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.index;
            let outcome = if let Some((code, message)) = admission.refused {
                note_rejection(&call, &topic.topic, &partition, code);
                let message = Some(message.to_owned());
                Outcome::Failed(ProducePartitionResponse::error(index, code, message))
            } else {
                let origin = admission.of(&topic.topic, index);
                append(&call, &topic.topic, partition, acks, origin).await
            };
            outcomes.push(outcome);
        }
        // The request's bytes are free as soon as its batches are in their logs.
        topics.push((topic.topic.detached(), outcomes));
    }
    Ok(async move {
        let _held = held;
        let answer = answer(&call, topics, acks, deadline, wait).await;
        if let Some(tier) = &call.services.tier {
            tier.governor.note_produce(used, began);
        }
        answer
    }
    .boxed())
}

/// Keeps the producer's next batch from overtaking one whose whole request is rejected.
fn note_rejection(call: &Call, topic: &TopicKey, partition: &ProducePartition, code: ErrorCode) {
    if code.is_retriable()
        && let Ok(header) = BatchHeader::decode(&partition.records)
        && call.authorize(AclOperation::Write, topic).is_ok()
        && let Ok(found) = find(call, topic, partition.index)
    {
        found
            .refusals
            .note_unknown(&header, code, call.peer.connection_id());
    }
}

/// Appends one batch of the broker's own, as with `acks=all`.
pub(crate) async fn append_durably(
    call: &Call,
    topic: &TopicKey,
    partition: ProducePartition,
    deadline: Instant,
) -> ProducePartitionResponse {
    match append(call, topic, partition, -1, Ok(BatchOrigin::Plain)).await {
        Outcome::Failed(response) => response,
        Outcome::Appending { partition, reply } => wait(call, &partition, reply, deadline).await,
    }
}

async fn append(
    call: &Call,
    topic: &TopicKey,
    partition: ProducePartition,
    acks: i16,
    origin: Result<BatchOrigin, ErrorCode>,
) -> Outcome {
    let index = partition.index;
    let fail = |code, message: Option<String>| {
        Outcome::Failed(ProducePartitionResponse::error(index, code, message))
    };
    if let Err(code) = call.authorize(AclOperation::Write, topic) {
        return fail(code, None);
    }
    let found = match find(call, topic, index) {
        Ok(found) => found,
        Err(code) => return fail(code, None),
    };
    if let Err(error) = check_form(call.version, &partition.records) {
        return fail(error.code(), Some(error.to_string()));
    }
    if !(-1..=1).contains(&acks) {
        let message = "acks must be -1, 0 or 1".to_owned();
        return fail(ErrorCode::InvalidRequiredAcks, Some(message));
    }
    if let Err((code, reason)) = refuse(&found.topic_partition.topic, Act::Produce) {
        return fail(code, Some(reason));
    }
    if !found.is_leader() {
        let code = ErrorCode::NotLeaderOrFollower;
        if let Ok(header) = BatchHeader::decode(&partition.records) {
            found.refusals.note(&header, code);
        }
        return fail(code, None);
    }
    let bytes = partition.records.len() as u64;
    let origin = match origin {
        Ok(origin) => origin,
        Err(code) => {
            if code.is_retriable()
                && let Ok(header) = BatchHeader::decode(&partition.records)
            {
                found.refusals.note(&header, code);
            }
            return fail(
                code,
                Some("the transaction does not take the partition".into()),
            );
        }
    };
    let mut batch = match validated(call, &found, partition.records).await {
        Ok(batch) => batch,
        Err(failed) => return Outcome::Failed(ProducePartitionResponse { index, ..*failed }),
    };
    batch.origin = origin;
    if acks == -1 && !found.role().enough_in_sync {
        let message = format!(
            "fewer replicas are in sync than min.insync.replicas = {} requires",
            found.config().min_insync_replicas
        );
        found
            .refusals
            .note(&batch.header, ErrorCode::NotEnoughReplicas);
        return fail(ErrorCode::NotEnoughReplicas, Some(message));
    }
    if let Some(recovery) = &call.services.recovery
        && let Err(message) = recovery.before_produce().await
    {
        found
            .refusals
            .note(&batch.header, ErrorCode::NotEnoughReplicas);
        return fail(ErrorCode::NotEnoughReplicas, Some(message));
    }
    if !found.take_room(bytes) {
        let message = found.lack_of_room().to_owned();
        found
            .refusals
            .note(&batch.header, ErrorCode::KafkaStorageError);
        return fail(ErrorCode::KafkaStorageError, Some(message));
    }
    let header = batch.header;
    let wait = match acks {
        0 => Acks::None,
        1 => Acks::Leader,
        _ => Acks::All,
    };
    let connection = call.peer.connection_id();
    match found.append_from(connection, vec![batch], wait).await {
        Ok(reply) => {
            call.services.node.metrics.produced(
                &found.topic_partition.topic,
                bytes,
                header.record_count as u64,
            );
            Outcome::Appending {
                partition: found,
                reply,
            }
        }
        Err(error) => {
            found.refusals.note(&header, error.code());
            fail(error.code(), Some(error.to_string()))
        }
    }
}

async fn answer(
    call: &Call,
    topics: TopicOutcomes,
    acks: i16,
    deadline: Instant,
    throttled: Duration,
) -> Answer {
    let mut response = ProduceResponse::default();
    let mut failure = None;
    for (topic, outcomes) in topics {
        let mut answers = Vec::with_capacity(outcomes.len());
        for outcome in outcomes {
            let mut answer = match outcome {
                Outcome::Failed(answer) => answer,
                Outcome::Appending { partition, reply } => {
                    wait(call, &partition, reply, deadline).await
                }
            };
            if answer.error == ErrorCode::NotLeaderOrFollower {
                answer.current_leader = current_leader(call, &topic, answer.index);
            }
            if answer.error != ErrorCode::None && failure.is_none() {
                failure = Some((topic.name().map(str::to_owned), answer.index, answer.error));
            }
            call.services
                .node
                .metrics
                .answered(call.key, answer.error.code());
            answers.push(answer);
        }
        response.topics.push((topic, answers));
    }
    let wait = throttled.max(call.spend_time());
    response.throttle_time_ms = wait.as_millis() as i32;
    if acks == 0 {
        let Some((topic, partition, error)) = failure else {
            return Answer::Nothing;
        };
        let topic = topic.unwrap_or_else(|| "a topic by its id".into());
        let reason = format!("a produce with acks=0 to {topic}, partition {partition}: {error:?}");
        return call.close(Cause::FailedProduce, reason);
    }
    let mut writer = start_response(call.key, call.version, call.correlation_id);
    response.encode(call.version, &mut writer);
    Answer::Frame(finish_response(writer, Vec::new()))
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
