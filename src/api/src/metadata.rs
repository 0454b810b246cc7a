//! `Metadata` and `DescribeTopicPartitions`.
//!
//! While the quorum continues without this broker, because its metadata log hangs, the image is
//! stale (ADR 85). A response then names this broker as no leader, and `Metadata` lists only the
//! other brokers, so that the client sends its next request to one of those. The response names no
//! controller, which makes an admin client ask again.

use std::collections::BTreeSet;

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use strandline_metadata::config::keys;
use strandline_metadata::{ClusterImage, PartitionImage, TopicImage};
use strandline_security::authorizer::Resource;
use strandline_types::{BrokerId, TopicId, is_internal_topic, validate_topic_name};
use strandline_wire::ErrorCode;

use super::changes::Changes;
use super::{Call, operations, text};

/// A response with more partitions than this takes long enough to delay other connections.
const MANY_PARTITIONS: usize = 1000;

pub(crate) fn ids(brokers: &[BrokerId]) -> Vec<m::BrokerId> {
    brokers.iter().map(|b| m::BrokerId(b.0)).collect()
}

pub async fn metadata(call: &Call, request: m::MetadataRequest) -> m::MetadataResponse {
    let everything = match &request.topics {
        None => true,
        Some(topics) => topics.is_empty() && call.version == 0,
    };
    if is_large(
        &call.image(),
        request.topics.as_deref().filter(|_| !everything),
    ) {
        call.give_way().await;
    }
    let mut topics = Vec::new();
    let operations_asked = request.include_topic_authorized_operations;
    if everything {
        let image = call.image();
        let seen = image.topics().filter(|topic| call.sees_topic(&topic.name));
        topics.extend(seen.map(|topic| known_topic(call, topic, operations_asked)));
    } else {
        let may_create = call.version < 4 || request.allow_auto_topic_creation;
        for asked in chosen(request.topics.unwrap_or_default()) {
            topics.push(asked_topic(call, asked, may_create, operations_asked).await);
        }
    }
    let image = call.image();
    let cluster_operations = if request.include_cluster_authorized_operations {
        call.operations(Resource::CLUSTER)
    } else {
        operations::NOT_ASKED
    };
    let mut brokers = brokers(call, &image);
    let mut controller = m::BrokerId(call.services.node.controller_for_clients());
    if is_stale(call) {
        brokers.retain(|broker| broker.node_id.0 != call.services.node.id());
        controller = m::BrokerId(-1);
    }
    m::MetadataResponse::default()
        .with_brokers(brokers)
        .with_cluster_id(image.cluster_id.clone().map(text))
        .with_controller_id(controller)
        .with_topics(topics)
        .with_cluster_authorized_operations(cluster_operations)
}

fn is_stale(call: &Call) -> bool {
    call.services.node.quorum.is_left_behind()
}

/// Whether the response about these topics, or about all, has many entries.
fn is_large(image: &ClusterImage, asked: Option<&[MetadataRequestTopic]>) -> bool {
    let entries: usize = match asked {
        None => image.topics().map(|topic| topic.partitions.len()).sum(),
        Some(asked) if asked.len() > MANY_PARTITIONS => asked.len(),
        Some(asked) => asked
            .iter()
            .filter_map(|topic| match &topic.name {
                Some(name) if topic.topic_id.is_nil() => image.topic(name),
                _ => image.topic_by_id(TopicId(topic.topic_id)),
            })
            .map(|topic| topic.partitions.len())
            .sum(),
    };
    entries > MANY_PARTITIONS
}

/// Topics of a request, each once. As in Kafka, one id makes it a request by ids: names beside ids are ignored. (Kafka's
/// AdminClient sends an empty name with each id.)
fn chosen(mut topics: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_nil());
    let mut seen = BTreeSet::new();
    topics.retain_mut(|topic| {
        if by_id {
            topic.name = None;
        }
        let is_ignored = by_id && topic.topic_id.is_nil();
        !is_ignored && seen.insert((topic.topic_id, topic.name.clone()))
    });
    topics
}

fn brokers(call: &Call, image: &ClusterImage) -> Vec<MetadataResponseBroker> {
    let brokers = image.live_brokers().filter_map(|broker| {
        let (host, port) = call.advertised_endpoint(broker)?;
        let described = MetadataResponseBroker::default()
            .with_node_id(m::BrokerId(broker.id.0))
            .with_host(text(host))
            .with_port(port)
            .with_rack(broker.rack.clone().map(text));
        Some(described)
    });
    brokers.collect()
}

async fn asked_topic(
    call: &Call,
    asked: MetadataRequestTopic,
    may_create: bool,
    operations_asked: bool,
) -> MetadataResponseTopic {
    let failed = |code: ErrorCode| {
        MetadataResponseTopic::default()
            .with_error_code(code.code())
            .with_topic_id(asked.topic_id)
            .with_name(asked.name.clone())
            .with_topic_authorized_operations(match &asked.name {
                Some(name) => shown_operations(call, name, operations_asked),
                None => operations::NOT_ASKED,
            })
    };
    let Some(name) = &asked.name else {
        let image = call.image();
        return match image.topic_by_id(TopicId(asked.topic_id)) {
            Some(topic) if call.sees_topic(&topic.name) => {
                known_topic(call, topic, operations_asked)
            }
            _ => failed(ErrorCode::UnknownTopicId),
        };
    };
    if validate_topic_name(name).is_err() {
        return failed(ErrorCode::InvalidTopicException);
    }
    if call.image().topic(name).is_none() {
        // The topic may exist by now, and this broker would not see one that it creates.
        if is_stale(call) {
            return failed(ErrorCode::LeaderNotAvailable);
        }
        let config = call.services.node.config();
        if !(may_create && config.is_on(keys::AUTO_CREATE_TOPICS_ENABLE)) {
            return failed(ErrorCode::UnknownTopicOrPartition);
        }
        let Ok(_turn) = call.turn_to_change().await else {
            return failed(ErrorCode::LeaderNotAvailable);
        };
        if let Err(code) = call.services.topics.create_automatically(name).await {
            return failed(code);
        }
        Changes::note_created(call, name);
    }
    match call.image().topic(name) {
        Some(topic) => known_topic(call, topic, operations_asked),
        None => failed(ErrorCode::UnknownTopicOrPartition),
    }
}

fn known_topic(call: &Call, topic: &TopicImage, operations_asked: bool) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().map(|(index, p)| {
        let error = partition_error(call, topic, *index, p);
        MetadataResponsePartition::default()
            .with_error_code(error.code())
            .with_partition_index(*index)
            .with_leader_id(shown_leader(p, error))
            .with_leader_epoch(p.leader_epoch.0)
            .with_replica_nodes(ids(&p.replicas))
            .with_isr_nodes(ids(&p.isr))
            .with_offline_replicas(offline(call, p))
    });
    MetadataResponseTopic::default()
        .with_name(Some(m::TopicName(text(topic.name.to_string()))))
        .with_topic_id(topic.id.0)
        .with_is_internal(is_internal_topic(&topic.name))
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(shown_operations(call, &topic.name, operations_asked))
}

fn shown_operations(call: &Call, topic: &str, asked: bool) -> i32 {
    if asked {
        call.operations(Resource::topic(topic))
    } else {
        operations::NOT_ASKED
    }
}

/// Replicas that cannot be read: their broker is fenced, or their disk has failed.
fn offline(call: &Call, partition: &PartitionImage) -> Vec<m::BrokerId> {
    let image = call.image();
    let is_offline = |id: &&BrokerId| {
        partition.offline_replicas.contains(id)
            || image.brokers.get(*id).is_none_or(|broker| broker.fenced)
    };
    let replicas = partition.replicas.iter();
    replicas
        .filter(is_offline)
        .map(|id| m::BrokerId(id.0))
        .collect()
}

fn partition_error(
    call: &Call,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> ErrorCode {
    let mine = partition.leader.map(|l| l.0) == Some(call.services.node.id());
    // The image names this broker, but its disk has failed, it has resigned, or the image is stale.
    // A response without a leader makes the client ask again.
    let cannot_lead = || {
        let replica = call.services.partitions.get(&topic.name, index);
        is_stale(call) || replica.is_none_or(|p| p.is_offline() || !p.is_leader())
    };
    if partition.leader.is_none() || (mine && cannot_lead()) {
        ErrorCode::LeaderNotAvailable
    } else {
        ErrorCode::None
    }
}

fn shown_leader(partition: &PartitionImage, error: ErrorCode) -> m::BrokerId {
    let leader = partition.leader.filter(|_| error == ErrorCode::None);
    m::BrokerId(leader.map_or(-1, |l| l.0))
}

pub async fn describe_topic_partitions(
    call: &Call,
    request: m::DescribeTopicPartitionsRequest,
) -> m::DescribeTopicPartitionsResponse {
    let image = call.image();
    let mut names: Vec<String> = if request.topics.is_empty() {
        let seen = image.topics().filter(|topic| call.sees_topic(&topic.name));
        seen.map(|topic| topic.name.to_string()).collect()
    } else {
        request.topics.iter().map(|t| t.name.to_string()).collect()
    };
    names.sort();
    names.dedup();
    let cursor = request
        .cursor
        .as_ref()
        .map(|c| (c.topic_name.to_string(), c.partition_index));
    if let Some((first, from)) = &cursor {
        names.retain(|name| name >= first);
        let listed = request.topics.is_empty() || names.first() == Some(first);
        if !listed || *from < 0 {
            return refused_cursor(request);
        }
    }
    let config = call.services.node.config();
    let limit = config.number_of(keys::MAX_REQUEST_PARTITION_SIZE_LIMIT);
    let mut left = limit.min(request.response_partition_limit.into()).max(1) as usize;
    let mut response = m::DescribeTopicPartitionsResponse::default();
    for name in names {
        let from = match &cursor {
            Some((topic, partition)) if *topic == name => *partition,
            _ => 0,
        };
        if left == 0 {
            response.next_cursor = Some(next_cursor(&name, from));
            break;
        }
        let Some(topic) = image.topic(&name) else {
            let code = match validate_topic_name(&name) {
                Ok(()) => ErrorCode::UnknownTopicOrPartition,
                Err(_) => ErrorCode::InvalidTopicException,
            };
            response.topics.push(
                DescribeTopicPartitionsResponseTopic::default()
                    .with_error_code(code.code())
                    .with_topic_authorized_operations(call.operations(Resource::topic(&name)))
                    .with_name(Some(m::TopicName(text(name)))),
            );
            continue;
        };
        let wanted = topic.partitions.range(from..);
        let partitions: Vec<_> = wanted
            .take(left)
            .map(|(i, p)| described(call, topic, *i, p))
            .collect();
        left -= partitions.len();
        let next = from + partitions.len() as i32;
        let complete = topic.partitions.range(next..).next().is_none();
        response.topics.push(
            DescribeTopicPartitionsResponseTopic::default()
                .with_name(Some(m::TopicName(text(name.clone()))))
                .with_topic_id(topic.id.0)
                .with_is_internal(is_internal_topic(&topic.name))
                .with_partitions(partitions)
                .with_topic_authorized_operations(call.operations(Resource::topic(&name))),
        );
        if !complete {
            response.next_cursor = Some(next_cursor(&name, next));
            break;
        }
    }
    response
}

/// The response to a cursor that is not at a partition of the request's topics.
fn refused_cursor(
    request: m::DescribeTopicPartitionsRequest,
) -> m::DescribeTopicPartitionsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_name(Some(topic.name))
            .with_topic_authorized_operations(operations::NOT_ASKED)
    });
    m::DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

fn next_cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default()
        .with_topic_name(m::TopicName(text(topic)))
        .with_partition_index(partition)
}

fn described(
    call: &Call,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    let error = partition_error(call, topic, index, partition);
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(error.code())
        .with_partition_index(index)
        .with_leader_id(shown_leader(partition, error))
        .with_leader_epoch(partition.leader_epoch.0)
        .with_replica_nodes(ids(&partition.replicas))
        .with_isr_nodes(ids(&partition.isr))
        .with_offline_replicas(offline(call, partition))
        // Empty lists, not null: Kafka's Java client cannot read null here.
        .with_eligible_leader_replicas(Some(ids(&partition.eligible_leader_replicas)))
        .with_last_known_elr(Some(ids(partition.last_known_leader.as_slice())))
}
