//! The `min.insync.replicas` that decides about eligible leader replicas (KIP-966).
//!
//! A leader commits nothing while a replica outside the ISR is eligible. So the controller ends the eligibility as
//! soon as the ISR has the lowest minimum that the leader may apply.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::ControllerContext;
use crate::image::{ClusterImage, PartitionImage, TopicImage};
use crate::record::{ConfigResource, MetadataRecord};

pub(super) const MIN_ISR: &str = "min.insync.replicas";

fn min_isr_in(configs: &BTreeMap<String, String>) -> Option<usize> {
    configs.get(MIN_ISR)?.trim().parse().ok()
}

/// The lowest minimum that a leader of the topic may apply. The controller knows no broker's file but its own.
pub(super) fn lowest_min_isr(
    image: &ClusterImage,
    context: &ControllerContext,
    topic: &TopicImage,
) -> usize {
    let of_broker = |id| min_isr_in(image.configs(&ConfigResource::Broker(id)));
    let of_brokers = || {
        let default = of_broker(None).or_else(|| min_isr_in(&context.broker.file));
        // This runs for each changed partition, so the usual case must not search the topic.
        if image
            .brokers
            .keys()
            .all(|id| of_broker(Some(*id)).is_none())
        {
            return default;
        }
        let has_replica = |id| topic.partitions.values().any(|p| p.replicas.contains(id));
        let leaders = image.brokers.keys().filter(|id| has_replica(*id));
        leaders
            .map(|id| of_broker(Some(*id)).or(default).unwrap_or(1))
            .min()
    };
    let min_isr = min_isr_in(image.topic_configs(&topic.name)).or_else(of_brokers);
    min_isr.unwrap_or(1).max(1)
}

/// Whether the leader may advance the high watermark.
pub(super) fn may_commit(state: &PartitionImage, min_isr: usize) -> bool {
    state.isr.len() >= min_isr.min(state.replicas.len())
}

/// The records that end the eligibility of replicas whose leaders may commit after `changes` to `resource`.
/// The minimum may have been lowered earlier, in a file or under release 0.1.3, so `changes` may be empty.
pub(super) fn end_eligibility(
    image: &ClusterImage,
    context: &ControllerContext,
    resource: &ConfigResource,
    changes: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let is_min_isr = |record: &&MetadataRecord| matches!(record, MetadataRecord::Config { key, .. } if key == MIN_ISR);
    let mut image = Cow::Borrowed(image);
    if let Some(change) = changes.iter().find(is_min_isr) {
        image.to_mut().apply(change.clone());
    }
    let topics: Vec<_> = match resource {
        ConfigResource::Topic(name) => image.topic(name).into_iter().collect(),
        ConfigResource::Broker(_) => image.topics().collect(),
        ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => Vec::new(),
    };
    let mut records = Vec::new();
    let has_eligible = |state: &PartitionImage| !state.eligible_leader_replicas.is_empty();
    for topic in topics {
        if !topic.partitions.values().any(|state| has_eligible(state)) {
            continue;
        }
        let min_isr = lowest_min_isr(&image, context, topic);
        for (partition, state) in &topic.partitions {
            if may_commit(state, min_isr) && has_eligible(state) {
                let mut state = PartitionImage::clone(state);
                state.eligible_leader_replicas.clear();
                state.partition_epoch += 1;
                records.push(MetadataRecord::Partition {
                    topic_id: topic.id,
                    partition: *partition,
                    state,
                });
            }
        }
    }
    records
}
