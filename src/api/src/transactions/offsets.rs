//! `TxnOffsetCommit`: positions of a group that take effect when a transaction is committed (KIP-447).

use kafka_protocol::messages as m;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use strandline_coordinator::{
    BatchKind, CommitPartition, MemberIdentity, OffsetAndMetadata, Producer, Reply,
};
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::TaskGrace;
use strandline_types::{OFFSETS_TOPIC, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::batch::BatchHeader;

use crate::Call;
use crate::groups::{home, optional, string};
use strandline_coordinator_runtime::transactions::{VerificationRequest, verify_transaction};

/// The version that adds the partition of the positions by itself (KIP-890).
const ADDS: i16 = 5;
/// The version whose clients know `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 4;

pub async fn txn_offset_commit(
    call: &Call,
    request: m::TxnOffsetCommitRequest,
) -> m::TxnOffsetCommitResponse {
    let image = call.image();
    let now = now_ms();
    let mut commits = Vec::new();
    let mut known = Vec::new();
    for topic in &request.topics {
        let found = image.topic(&topic.name);
        for p in &topic.partitions {
            let is_there = found.is_some_and(|t| t.partitions.contains_key(&p.partition_index));
            known.push(is_there);
            if is_there {
                let metadata = p.committed_metadata.as_ref().map(string);
                commits.push(CommitPartition {
                    topic: topic.name.to_string(),
                    partition: p.partition_index,
                    offset: OffsetAndMetadata {
                        offset: p.committed_offset,
                        leader_epoch: p.committed_leader_epoch,
                        metadata: metadata.unwrap_or_default(),
                        commit_timestamp_ms: now,
                        expire_timestamp_ms: None,
                    },
                });
            }
        }
    }
    let count = commits.len();
    let decided = if count == 0 {
        Vec::new()
    } else {
        let codes = commit(call, &request, commits).await;
        codes.unwrap_or_else(|code| vec![shown(call, code); count])
    };
    let mut decided = decided.into_iter();
    let mut known = known.into_iter();
    let mut code = || match known.next() {
        Some(true) => decided.next().unwrap_or(ErrorCode::UnknownServerError),
        _ => ErrorCode::UnknownTopicOrPartition,
    };
    // Kafka's response has a topic without partitions only if the topic is unknown.
    let topics = request
        .topics
        .iter()
        .filter(|t| !t.partitions.is_empty() || image.topic(&t.name).is_none());
    let topics = topics.map(|t| commit_result(t, &mut code));
    m::TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// The response for one topic; `code` gives the error of each partition, in their order.
pub fn commit_result(
    topic: &m::txn_offset_commit_request::TxnOffsetCommitRequestTopic,
    mut code: impl FnMut() -> ErrorCode,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|p| {
        TxnOffsetCommitResponsePartition::default()
            .with_partition_index(p.partition_index)
            .with_error_code(code().code())
    });
    TxnOffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}

async fn commit(
    call: &Call,
    request: &m::TxnOffsetCommitRequest,
    commits: Vec<CommitPartition>,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    } else if request.transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let group = request.group_id.to_string();
    let partition = home(call, &group)?;
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let verification = verify(call, request, partition, producer).await?;
    let member = MemberIdentity {
        member_id: string(&request.member_id),
        instance_id: optional(request.group_instance_id.as_ref()),
        generation: request.generation_id,
    };
    let kind = BatchKind::Transaction {
        producer,
        verification,
    };
    let id = group.clone();
    let command = crate::groups::on_behalf(call, &group, move |c, token, now| {
        c.commit_offsets_in_transaction(token, &id, &member, commits, kind, now)
    });
    let reply = call.services.groups.ask(partition, command);
    match reply.await? {
        Reply::OffsetCommit(codes) => Ok(codes),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Makes sure that the partition of the positions is in the transaction.
async fn verify(
    call: &Call,
    request: &m::TxnOffsetCommitRequest,
    partition: i32,
    producer: Producer,
) -> Result<Option<u64>, ErrorCode> {
    let found = call.services.partitions.get(OFFSETS_TOPIC, partition);
    let found = found.ok_or(ErrorCode::NotCoordinator)?;
    // Internal topics have no remote segments.
    if found.is_leader() && found.transactions.holds_batch(producer, || 0) {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    let adds = call.version >= ADDS;
    let header = BatchHeader::in_transaction(producer.id, producer.epoch);
    let begun = found.run_in_memory(move |owned| owned.begin_verification(&header, adds));
    let begun = found
        .for_client(&mut TaskGrace::default(), begun)
        .await
        .map_err(|_| ErrorCode::NotCoordinator)?;
    let Some(number) = begun.map_err(|error| error.code())? else {
        return Ok(None);
    };
    if adds || call.services.node.verifies_transactions() {
        let question = VerificationRequest {
            transactional_id: request.transactional_id.to_string(),
            producer,
            partitions: vec![TopicPartition::new(OFFSETS_TOPIC, partition)],
            adds,
        };
        let codes = verify_transaction(&call.services.transactions, question).await?;
        let refused = codes.into_iter().find(|code| *code != ErrorCode::None);
        refused.map_or(Ok(()), Err)?;
    }
    Ok(Some(number))
}

/// The codes that clients of this API know.
fn shown(call: &Call, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::TransactionAbortable if call.version < KNOWS_ABORTABLE => {
            ErrorCode::InvalidTxnState
        }
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::GroupIdNotFound => ErrorCode::IllegalGeneration,
        other => other,
    }
}
