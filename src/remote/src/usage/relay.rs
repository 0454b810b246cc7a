//! The leaders and racks from which the cost report predicts the relay's saving.

use strandline_metadata::ClusterImage;
use strandline_metadata::config::{BrokerConfig, is_relayed};
use strandline_tiering::cost::RelayUsage;

use crate::relay::{Settings, far_followers, obstacle};

/// Without any rate.
pub(super) fn layout(image: &ClusterImage, config: &BrokerConfig) -> RelayUsage {
    let settings = Settings::of(config);
    let mut relay = RelayUsage::default();
    relay.interval_seconds = settings.interval.as_secs_f64();
    relay.min_bytes_per_second = settings.min_bytes_per_second as f64;
    for topic in image.topics() {
        let own = relay.topics.entry(topic.name.to_string()).or_default();
        own.is_enabled = is_relayed(image.topic_configs(&topic.name));
        own.obstacle = obstacle(image, config, topic).map(str::to_owned);
        for state in topic.partitions.values() {
            let followers: Vec<_> = far_followers(image, state, &state.replicas)
                .map(|id| id.0)
                .collect();
            if let Some(leader) = state.leader.filter(|_| !followers.is_empty()) {
                let leader = own.leaders.entry(leader.0).or_default();
                leader.partitions += 1;
                leader.replicas += followers.len() as u64;
                leader.followers.extend(followers);
            }
        }
    }
    relay
}
