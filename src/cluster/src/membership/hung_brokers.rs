//! Resigns the replicas of brokers whose metadata log hangs (ADR 85).
//!
//! Such a broker learns of no new partition and no new controller, so it cannot do that itself.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::Command;
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_quorum::Quorum;
use strandline_replica::partition::hung_replica_resigns;
use strandline_types::{BrokerId, TopicIdPartition};

use super::min_isr_of;

const INTERVAL: Duration = Duration::from_millis(500);
/// Further replicas follow after the [`INTERVAL`].
const REPLICAS_PER_COMMAND: usize = 10_000;

pub(super) async fn resign_hung_brokers(
    quorum: &Quorum,
    term: u64,
    config: &BrokerConfig,
    last: &mut Instant,
) {
    if last.elapsed() < INTERVAL {
        return;
    }
    *last = Instant::now();
    let image = quorum.image();
    let presences = quorum.presences();
    let slow: BTreeMap<_, _> = image
        .live_brokers()
        .filter_map(|broker| {
            Some((
                broker.id,
                presences.slow_disk(broker.id.0, broker.incarnation)?,
            ))
        })
        .collect();
    for broker in image.live_brokers() {
        let id = broker.id;
        if !slow.get(&id).is_some_and(|disk| disk.is_hung) {
            continue;
        }
        let partitions = resigning(&image, config, id, |other| !slow.contains_key(&other));
        let count = partitions.len();
        if count == 0 {
            continue;
        }
        let command = Command::ReplicasFull {
            id,
            epoch: broker.epoch,
            partitions,
        };
        match quorum.submit_as_controller(term, command).await {
            Ok(_) => {
                tracing::warn!(broker = %id, count, "replicas have resigned, because their broker's metadata log hangs");
            }
            Err(error) => {
                tracing::warn!(broker = %id, %error, "the replicas of a broker whose metadata log hangs could not resign");
            }
        }
    }
}

fn resigning(
    image: &ClusterImage,
    config: &BrokerConfig,
    broker: BrokerId,
    is_healthy: impl Fn(BrokerId) -> bool,
) -> Vec<TopicIdPartition> {
    let mut config = config.clone();
    config
        .dynamic_default
        .clone_from(image.configs(&ConfigResource::Broker(None)));
    let mut partitions = Vec::new();
    for topic in image.topics() {
        let min_isr = min_isr_of(image, &topic.name, &config);
        for (partition, state) in &topic.partitions {
            if hung_replica_resigns(broker, state, min_isr, |id| {
                image.is_active(id) && is_healthy(id)
            }) {
                partitions.push(TopicIdPartition {
                    topic_id: topic.id,
                    partition: *partition,
                });
            }
        }
    }
    partitions.truncate(REPLICAS_PER_COMMAND);
    partitions
}
