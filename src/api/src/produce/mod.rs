//! Produce: admits the batches of a request, passes them to their replicas in order of arrival, and
//! responds when `acks` is met. No batch is copied.
//!
//! Read next: `admission.rs`, which lists everything that can delay or reject a batch.

mod admission;
mod quota;
mod relay;
mod response;

use bytes::Bytes;
use futures::FutureExt;
use strandline_node::runtime::stop::commit_timeout;
use strandline_replica::partition::Acks;
use strandline_wire::ErrorCode;
use strandline_wire::batch::BatchOrigin;
use strandline_wire::primitive::DecodeError;
use strandline_wire::produce::{
    ProducePartition, ProducePartitionResponse, ProduceRequest, TopicKey,
};
use tokio::time::Instant;

pub use self::admission::ConnectionAdmission;
pub(crate) use self::admission::check_capacity;
use self::admission::{AdmittedBatch, admit_batch, admit_request, reject_with_request};
use self::response::{Outcome, TopicOutcomes, respond};
use crate::Call;
use crate::response::PendingResponse;

/// Validates and appends. When this returns, the order of the batches is settled.
pub async fn begin(call: Call, body: Bytes) -> Result<PendingResponse, DecodeError> {
    let request_bytes = body.len();
    let request = ProduceRequest::decode(call.version, body)?;
    let held = match call.hold_elements(request.elements).await {
        Ok(held) => held,
        Err(response) => return Ok(async move { response }.boxed()),
    };
    let acks = request.acks;
    let deadline = Instant::now() + commit_timeout(request.timeout_ms);
    let admission = admit_request(&call, &request, request_bytes).await;
    let mut topics: TopicOutcomes = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // Kafka's response has no place for a topic without partitions.
        if topic.partitions.is_empty() {
            continue;
        }
        let mut outcomes = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            outcomes.push(if let Some(error) = admission.error {
                Outcome::Failed(reject_with_request(&call, &topic.topic, &partition, error))
            } else {
                let origin = admission.transactions.of(&topic.topic, partition.index);
                append(&call, &topic.topic, partition, acks, origin).await
            });
        }
        // The request's bytes are free as soon as its batches are in their logs.
        topics.push((topic.topic.detached(), outcomes));
    }
    let charge = admission.charge;
    let began = admission.began;
    Ok(async move {
        let _held = held;
        let response = respond(&call, topics, acks, deadline, charge.throttle).await;
        if let Some(tier) = &call.services.tier {
            tier.governor.note_produce(charge.bytes, began);
        }
        response
    }
    .boxed())
}

/// Appends one batch of the broker's own, as with `acks=all`.
pub(crate) async fn append_durably(
    call: &Call,
    topic: &TopicKey,
    partition: ProducePartition,
    deadline: Instant,
) -> ProducePartitionResponse {
    let outcome = append(call, topic, partition, -1, Ok(BatchOrigin::Plain)).await;
    outcome.response(call, deadline).await
}

async fn append(
    call: &Call,
    topic: &TopicKey,
    requested: ProducePartition,
    acks: i16,
    origin: Result<BatchOrigin, ErrorCode>,
) -> Outcome {
    let index = requested.index;
    let bytes = requested.records.len() as u64;
    let AdmittedBatch { partition, batch } =
        match admit_batch(call, topic, requested, acks, origin).await {
            Ok(admitted) => admitted,
            Err(response) => return Outcome::Failed(*response),
        };
    let header = batch.header;
    let acks = match acks {
        0 => Acks::None,
        1 => Acks::Leader,
        _ => Acks::All,
    };
    let connection = call.peer.connection_id();
    match partition.append_from(connection, vec![batch], acks).await {
        Ok(reply) => {
            let metrics = &call.services.node.metrics;
            let records = header.record_count as u64;
            metrics.produced(&partition.topic_partition.topic, bytes, records);
            Outcome::Appending { partition, reply }
        }
        Err(error) => {
            partition.rejected_batches().note(&header, error.code());
            let message = Some(error.to_string());
            Outcome::Failed(ProducePartitionResponse::error(
                index,
                error.code(),
                message,
            ))
        }
    }
}
