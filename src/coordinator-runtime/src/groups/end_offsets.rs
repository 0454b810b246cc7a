//! The end and start offsets from which the lag of a group is computed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;
use strandline_types::{BrokerId, PartitionId, TopicPartition};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::{ApiKey, text};

const TIMEOUT: Duration = Duration::from_secs(2);

type PartitionsByTopic = BTreeMap<Arc<str>, Vec<PartitionId>>;

/// The high watermarks of partitions. Other brokers are asked for the partitions that they lead.
/// Leaves out the partitions whose leaders do not respond in time.
pub async fn end_offsets(
    node: &Node,
    partitions: &PartitionManager,
    connections: &BrokerConnections,
    wanted: BTreeSet<TopicPartition>,
) -> HashMap<TopicPartition, i64> {
    offsets_at(LATEST, node, partitions, connections, wanted).await
}

/// The log start offsets, with the same limits as [`end_offsets`].
pub async fn start_offsets(
    node: &Node,
    partitions: &PartitionManager,
    connections: &BrokerConnections,
    wanted: BTreeSet<TopicPartition>,
) -> HashMap<TopicPartition, i64> {
    offsets_at(EARLIEST, node, partitions, connections, wanted).await
}

async fn offsets_at(
    timestamp: i64,
    node: &Node,
    partitions: &PartitionManager,
    connections: &BrokerConnections,
    wanted: BTreeSet<TopicPartition>,
) -> HashMap<TopicPartition, i64> {
    let mut offsets = HashMap::new();
    let mut by_leader = BTreeMap::<BrokerId, PartitionsByTopic>::new();
    let image = node.quorum.image();
    for tp in wanted {
        let local = partitions.get(&tp.topic, tp.partition);
        if let Some(led) = local.filter(|p| p.is_leader()) {
            let view = led.view();
            let offset = match timestamp {
                EARLIEST => view.log_start_offset,
                _ => view.high_watermark,
            };
            offsets.insert(tp, offset);
        } else {
            let topic = image.topic(&tp.topic);
            let state = topic.and_then(|topic| topic.partitions.get(&tp.partition));
            if let Some(leader) = state.and_then(|state| state.leader) {
                let topics = by_leader.entry(leader).or_default();
                topics.entry(tp.topic).or_default().push(tp.partition);
            }
        }
    }
    let requests = by_leader
        .into_iter()
        .map(|(leader, topics)| offsets_of(node, connections, leader, topics, timestamp));
    offsets.extend(join_all(requests).await.into_iter().flatten());
    offsets
}

/// Uses the connections between brokers, which `max.connections` does not limit.
async fn offsets_of(
    node: &Node,
    connections: &BrokerConnections,
    leader: BrokerId,
    topics: PartitionsByTopic,
    timestamp: i64,
) -> Vec<(TopicPartition, i64)> {
    let partition = |index| {
        ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_timestamp(timestamp)
    };
    let topics = topics.into_iter().map(|(name, indexes)| {
        ListOffsetsTopic::default()
            .with_name(m::TopicName(text(&*name)))
            .with_partitions(indexes.into_iter().map(partition).collect())
    });
    // With a replica id, `ClusterAction` suffices. A consumer's request needs `Describe` on the
    // topic.
    let request = m::ListOffsetsRequest::default()
        .with_replica_id(m::BrokerId(node.id()))
        .with_topics(topics.collect());
    let calling = connections.call(leader, (ApiKey::ListOffsets, 7), &request, TIMEOUT);
    let response: m::ListOffsetsResponse = match tokio::time::timeout(TIMEOUT, calling).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => {
            tracing::debug!(%leader, %error, "offsets for the lag could not be read");
            return Vec::new();
        }
        Err(_) => {
            tracing::debug!(%leader, "a leader did not report offsets for the lag in time");
            return Vec::new();
        }
    };
    let mut offsets = Vec::new();
    for topic in response.topics {
        let name: Arc<str> = topic.name.as_str().into();
        for found in topic.partitions.iter().filter(|one| one.error_code == 0) {
            let tp = TopicPartition::new(name.clone(), found.partition_index);
            offsets.push((tp, found.offset));
        }
    }
    offsets
}
