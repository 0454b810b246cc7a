//! The end and start offsets from which the lag of a group is computed.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use strandline_client::{ClientOptions, Cluster, Key, list_offsets};
use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;
use strandline_types::TopicPartition;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

const PATIENCE: Duration = Duration::from_secs(2);

/// High watermarks: at once for partitions led here, for the rest from their leaders. Leaves out
/// those that cannot be learnt in time.
pub async fn end_offsets(
    node: &Node,
    partitions: &PartitionManager,
    connections: &BrokerConnections,
    wanted: BTreeSet<TopicPartition>,
) -> HashMap<TopicPartition, i64> {
    offsets_at(LATEST, node, partitions, connections, wanted).await
}

/// Log start offsets, on the terms of [`end_offsets`].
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
    let mut elsewhere: BTreeSet<Key> = BTreeSet::new();
    for tp in wanted {
        let here = partitions.get(&tp.topic, tp.partition);
        match here.filter(|p| p.is_leader()) {
            Some(led) => {
                let view = led.view();
                let offset = match timestamp {
                    EARLIEST => view.log_start_offset,
                    _ => view.high_watermark,
                };
                offsets.insert(tp, offset);
            }
            None => {
                elsewhere.insert((tp.topic.clone(), tp.partition));
            }
        }
    }
    if elsewhere.is_empty() {
        return offsets;
    }
    let image = node.quorum.image();
    let listener = &node.settings.inter_broker_listener;
    let brokers = image.live_brokers();
    let addresses: Vec<String> = brokers.filter_map(|b| b.address(listener)).collect();
    let options = ClientOptions {
        client_id: "strandline-lag".into(),
        request_timeout: PATIENCE,
        api_timeout: PATIENCE,
        security: connections.security.load().as_ref().clone(),
        ..ClientOptions::default()
    };
    let cluster = Cluster::new(&addresses.join(","), options);
    let asked = list_offsets(&cluster, &elsewhere, timestamp);
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(found)) => {
            for ((topic, partition), (offset, _)) in found {
                offsets.insert(TopicPartition::new(topic, partition), offset);
            }
        }
        Ok(Err(error)) => tracing::debug!(%error, "offsets for the lag could not be read"),
        Err(_) => tracing::debug!("leaders did not report offsets for the lag in time"),
    }
    offsets
}
