//! `DescribeProducers`, from the partition's own log.

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use strandline_log::ActiveProducer;
use strandline_replica::partition::TaskGrace;
use strandline_types::validate_topic_name;
use strandline_wire::ErrorCode;
use strandline_wire::produce::TopicKey;

use crate::look_up::{find, topic_key};
use crate::message::AnswerRoom;
use crate::{Call, text};

pub async fn describe_producers(
    call: &Call,
    request: m::DescribeProducersRequest,
) -> m::DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut room = AnswerRoom::of(call);
    let mut grace = TaskGrace::default();
    for topic in request.topics {
        let key = topic_key(&topic.name);
        let knows_topic = call.image().topic(&topic.name).is_some();
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let answer = PartitionResponse::default().with_partition_index(index);
            let found = match validate_topic_name(&topic.name) {
                Ok(()) if room.is_spent() => Err(ErrorCode::InvalidRequest),
                Ok(()) => producers(call, &mut grace, &key, index).await,
                Err(_) => Err(ErrorCode::InvalidTopicException),
            };
            let refused = answer.clone();
            let described = match found {
                Ok(active) => answer.with_active_producers(active.into_iter().map(shown).collect()),
                Err(code) if knows_topic => answer.with_error_code(code.code()),
                // As in Kafka, a text for topics only.
                Err(code) => answer
                    .with_error_code(code.code())
                    .with_error_message(Some(text(code.message()))),
            };
            let refused = || refused.with_error_code(ErrorCode::InvalidRequest.code());
            partitions.push(room.admit(described, refused));
        }
        topics.push(
            TopicResponse::default()
                .with_name(topic.name)
                .with_partitions(partitions),
        );
    }
    m::DescribeProducersResponse::default().with_topics(topics)
}

async fn producers(
    call: &Call,
    grace: &mut TaskGrace,
    topic: &TopicKey,
    index: i32,
) -> Result<Vec<ActiveProducer>, ErrorCode> {
    // Followers know the producers as well: `find-hanging --broker-id` asks every replica.
    let partition = find(call, topic, index)?;
    let listing =
        partition.run_in_memory(|owned| owned.log().producers().active().collect::<Vec<_>>());
    let mut all = partition
        .for_client(grace, listing)
        .await
        .map_err(|e| e.code())?;
    all.sort_by_key(|producer| producer.producer_id);
    Ok(all)
}

fn shown(producer: ActiveProducer) -> ProducerState {
    let first = producer.current_transaction_first_offset;
    ProducerState::default()
        .with_producer_id(m::ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.producer_epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp_ms)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(first.unwrap_or(-1))
}
