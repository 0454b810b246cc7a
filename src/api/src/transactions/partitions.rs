//! `AddPartitionsToTxn` and `AddOffsetsToTxn`: partitions join a transaction.

use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use strandline_coordinator::Producer;
use strandline_coordinator::transaction::{ClientVersion, Reply};
use strandline_types::{OFFSETS_TOPIC, TopicPartition, is_internal_topic};
use strandline_wire::ErrorCode;

use super::{coordinator, failure, fenced};
use crate::Call;
use strandline_coordinator_runtime::runtime::partition_for;
use strandline_coordinator_runtime::transactions::{VerificationRequest, verify_locally};
use strandline_replica::peer;

/// From this version on, brokers ask for their producers, with several transactions in a request.
const OF_BROKERS: i16 = 4;
const KNOWS_FENCED: i16 = 2;

/// The answer for one topic; `code` gives the error of each partition, in their order.
pub fn topic_result(
    topic: &AddPartitionsToTxnTopic,
    mut code: impl FnMut() -> ErrorCode,
) -> AddPartitionsToTxnTopicResult {
    let partitions = topic.partitions.iter().map(|index| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(*index)
            .with_partition_error_code(code().code())
    });
    AddPartitionsToTxnTopicResult::default()
        .with_name(topic.name.clone())
        .with_results_by_partition(partitions.collect())
}

/// One partition that may not join fails them all: nothing was tried with the others. `refusals` has an entry for each partition.
pub fn refuse_partitions(
    topics: &[AddPartitionsToTxnTopic],
    refusals: impl Fn(&AddPartitionsToTxnTopic) -> Vec<Option<ErrorCode>>,
) -> Option<m::AddPartitionsToTxnResponse> {
    let codes: Vec<_> = topics.iter().flat_map(refusals).collect();
    codes.iter().find(|code| code.is_some())?;
    let mut codes = codes.into_iter();
    let mut code = || {
        codes
            .next()
            .flatten()
            .unwrap_or(ErrorCode::OperationNotAttempted)
    };
    let topics = topics.iter().filter(|topic| !topic.partitions.is_empty());
    let results = topics.map(|topic| topic_result(topic, &mut code));
    let results = results.collect();
    Some(m::AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results))
}

pub async fn add_partitions_to_txn(
    call: &Call,
    request: m::AddPartitionsToTxnRequest,
) -> m::AddPartitionsToTxnResponse {
    if call.version >= OF_BROKERS {
        return for_brokers(call, request).await;
    }
    let image = call.image();
    let topics = request.v3_and_below_topics;
    let refused = refuse_partitions(&topics, |topic| {
        // As in Kafka: the positions of a group join by AddOffsetsToTxn.
        if is_internal_topic(&topic.name) {
            return vec![Some(ErrorCode::TopicAuthorizationFailed); topic.partitions.len()];
        }
        let found = image.topic(&topic.name);
        let is_there = |index: &i32| found.is_some_and(|t| t.partitions.contains_key(index));
        let refusal = |index| (!is_there(index)).then_some(ErrorCode::UnknownTopicOrPartition);
        topic.partitions.iter().map(refusal).collect()
    });
    if let Some(refused) = refused {
        return refused;
    }
    let producer = Producer {
        id: request.v3_and_below_producer_id.0,
        epoch: request.v3_and_below_producer_epoch,
    };
    let added = add(
        call,
        &request.v3_and_below_transactional_id,
        producer,
        partitions_of(&topics),
    );
    let code = fenced(call, added.await, KNOWS_FENCED);
    let results = topics.iter().map(|topic| topic_result(topic, || code));
    let results = results.collect();
    m::AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results)
}

fn partitions_of(topics: &[AddPartitionsToTxnTopic]) -> Vec<TopicPartition> {
    let all = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|index| TopicPartition::new(topic.name.as_str(), *index))
    });
    all.collect()
}

async fn add(
    call: &Call,
    id: &str,
    producer: Producer,
    partitions: Vec<TopicPartition>,
) -> ErrorCode {
    let partition = match coordinator(call, id) {
        Ok(partition) => partition,
        Err(code) => return code,
    };
    let id = id.to_owned();
    let reply = call
        .services
        .transactions
        .ask(partition, move |c, token, now| {
            let version = ClientVersion::V0;
            c.add_partitions(token, &id, producer, partitions, version, now)
        });
    match reply.await {
        Ok(Reply::AddPartitions(code)) => code,
        other => failure(other),
    }
}

/// The questions of leaders.
async fn for_brokers(
    call: &Call,
    request: m::AddPartitionsToTxnRequest,
) -> m::AddPartitionsToTxnResponse {
    if let Some(response) = peer::respond(call.services.clone(), &request).await {
        return response;
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let question = VerificationRequest {
            transactional_id: transaction.transactional_id.to_string(),
            producer: Producer {
                id: transaction.producer_id.0,
                epoch: transaction.producer_epoch,
            },
            partitions: partitions_of(&transaction.topics),
            adds: !transaction.verify_only,
        };
        let count = question.partitions.len();
        let codes = match coordinator(call, &transaction.transactional_id) {
            Ok(partition) => verify_locally(&call.services.transactions, partition, question).await,
            Err(code) => Err(code),
        };
        let mut codes = codes.unwrap_or_else(|code| vec![code; count]).into_iter();
        let mut code = || codes.next().unwrap_or(ErrorCode::UnknownServerError);
        let topics = transaction.topics.iter();
        let topics = topics.map(|topic| topic_result(topic, &mut code));
        let topics = topics.collect();
        results.push(
            AddPartitionsToTxnResult::default()
                .with_transactional_id(transaction.transactional_id)
                .with_topic_results(topics),
        );
    }
    m::AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
}

/// The partition that keeps the group's positions joins the transaction.
pub async fn add_offsets_to_txn(
    call: &Call,
    request: m::AddOffsetsToTxnRequest,
) -> m::AddOffsetsToTxnResponse {
    let answer = m::AddOffsetsToTxnResponse::default();
    if call.services.topics.ensure_offsets_topic().await.is_err() {
        return answer.with_error_code(ErrorCode::CoordinatorNotAvailable.code());
    }
    let image = call.image();
    let partitions = image.topic(OFFSETS_TOPIC).map_or(1, |t| t.partitions.len());
    let home = partition_for(&request.group_id, partitions as i32);
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let partitions = vec![TopicPartition::new(OFFSETS_TOPIC, home)];
    let code = add(call, &request.transactional_id, producer, partitions).await;
    answer.with_error_code(fenced(call, code, KNOWS_FENCED).code())
}
