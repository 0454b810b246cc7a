//! The topics that a user may describe, with their sizes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use strandline_metadata::{ClusterImage, TopicImage};
use strandline_types::acl::AclOperation;
use strandline_types::{TopicId, TopicIdPartition, is_internal_topic};
use uuid::Uuid;

use crate::console::page::{name_filter, page_of};
use crate::console::warnings::Warnings;
use crate::console::{Reply, UserClient};
use strandline_api::forwarding::TopicSize;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TopicsQuery {
    filter: String,
    internal: bool,
    sort: TopicOrder,
    page: usize,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TopicOrder {
    #[default]
    Name,
    Size,
    Partitions,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicQuery {
    topic: String,
}

#[derive(Serialize)]
struct TopicRow {
    name: Arc<str>,
    id: Uuid,
    internal: bool,
    tiered: bool,
    /// The link that writes a mirror.
    link: Option<String>,
    partitions: usize,
    replication_factor: usize,
    under_replicated: usize,
    offline: usize,
    /// These two are sums over the leaders, and unknown unless each has reported.
    offsets: Option<i64>,
    local_bytes: Option<u64>,
    remote_bytes: u64,
}

impl TopicRow {
    fn new(image: &ClusterImage, topic: &TopicImage, sizes: &BTreeMap<TopicId, TopicSize>) -> Self {
        let states = || topic.partitions.values();
        let size = sizes
            .get(&topic.id)
            .filter(|size| size.partitions == topic.partitions.len() as u64);
        let remote = topic.partitions.keys().filter_map(|&partition| {
            image.remote_log(TopicIdPartition {
                topic_id: topic.id,
                partition,
            })
        });
        Self {
            name: topic.name.clone(),
            id: topic.id.0,
            internal: is_internal_topic(&topic.name),
            tiered: image.is_tiered(topic.id),
            link: crate::console::denials::link_of(image, topic.id).map(str::to_owned),
            partitions: topic.partitions.len(),
            replication_factor: topic.replication_factor(),
            under_replicated: states()
                .filter(|s| s.isr.len() + s.adding_replicas.len() < s.replicas.len())
                .count(),
            offline: states().filter(|state| state.leader.is_none()).count(),
            offsets: size.map(|size| size.offsets),
            local_bytes: size.map(|size| size.local_bytes),
            remote_bytes: remote
                .map(|log| log.readable_bytes())
                .fold(0, u64::saturating_add),
        }
    }
}

impl UserClient {
    pub async fn list_topics(self, query: TopicsQuery) -> Reply {
        let (sizes, warnings) = self.topic_sizes().await;
        let image = self.image();
        let matches = name_filter(&query.filter);
        let is_listed = |name: &str| {
            (query.internal || !is_internal_topic(name)) && matches(name) && self.sees_topic(name)
        };
        let topics = image.topics().filter(|topic| is_listed(&topic.name));
        let mut rows: Vec<_> = topics
            .map(|topic| TopicRow::new(&image, topic, &sizes))
            .collect();
        rows.sort_by_cached_key(|row| {
            let rank = match query.sort {
                TopicOrder::Name => 0,
                TopicOrder::Size => row
                    .local_bytes
                    .unwrap_or(0)
                    .saturating_add(row.remote_bytes),
                TopicOrder::Partitions => row.partitions as u64,
            };
            (Reverse(rank), row.name.clone())
        });
        let (topics, paging) = page_of(rows, query.page);
        let denial = self.denial_on_any_topic(AclOperation::Create);
        Ok(json!({"topics": topics, "paging": paging, "warnings": warnings, "denial": denial}))
    }

    pub async fn describe_topic(self, query: TopicQuery) -> Reply {
        let topic = self.topic(&query.topic)?;
        let (sizes, warnings) = self.topic_sizes().await;
        Ok(json!({
            "topic": TopicRow::new(&self.image(), &topic, &sizes),
            "denials": self.topic_denials(&topic.name),
            "warnings": warnings,
        }))
    }

    async fn topic_sizes(&self) -> (BTreeMap<TopicId, TopicSize>, Warnings) {
        let mut sizes = BTreeMap::<_, TopicSize>::new();
        let mut warnings = Warnings::default();
        let calls = self
            .live_brokers()
            .into_iter()
            .map(|broker| self.handler.topic_sizes(broker));
        for report in join_all(calls).await {
            for (topic, size) in warnings.note(report).unwrap_or_default() {
                sizes.entry(topic).or_default().add(size);
            }
        }
        (sizes, warnings)
    }
}
