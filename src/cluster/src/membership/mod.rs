//! This broker as a member of its cluster: it registers, shuts down in a controlled way, reserves
//! producer ids and creates internal topics. The active controller also fences brokers and balances
//! leaders.

pub mod controller;
pub mod cordon;
pub mod error_codes;
mod failure_detector;
mod hung_brokers;
mod lifecycle;
mod metadata_disk;
mod pause_detector;
pub mod producer_ids;
mod topic_creator;

use strandline_metadata::ClusterImage;
use strandline_metadata::config::{BrokerConfig, topic_value};

pub use lifecycle::{Lifecycle, LifecycleError};
#[doc(hidden)]
pub use metadata_disk::watch_metadata_disk;
pub use topic_creator::TopicCreator;

#[doc(hidden)]
pub fn min_isr_of(image: &ClusterImage, topic: &str, config: &BrokerConfig) -> usize {
    let min_isr = topic_value("min.insync.replicas", image.topic_configs(topic), config);
    min_isr.map_or(1, |text| text.trim().parse().unwrap_or(1))
}
