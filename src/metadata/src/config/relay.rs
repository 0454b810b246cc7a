//! The switch for replication through the bucket (ADR 83). The key needs level 4.

use std::collections::BTreeMap;

use strandline_types::is_internal_topic;

use crate::{ClusterImage, ConfigResource, TopicImage};

pub const RELAY_KEY: &str = "strandline.relay.enable";

pub fn is_relayed(overrides: &BTreeMap<String, String>) -> bool {
    overrides
        .get(RELAY_KEY)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl ClusterImage {
    /// Internal topics are never relayed.
    pub fn relayed_topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.configs
            .iter()
            .filter_map(|(resource, overrides)| match resource {
                ConfigResource::Topic(name)
                    if is_relayed(overrides) && !is_internal_topic(name) =>
                {
                    self.topic(name).map(|topic| &**topic)
                }
                _ => None,
            })
    }
}
