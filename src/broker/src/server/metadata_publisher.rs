//! Following the metadata: each image goes to the parts of the broker that act on it, in this order: configuration,
//! partitions, metrics, fetchers, coordinators. Nothing here waits for a coordinator, which may itself wait for the next
//! image.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use strandline_metadata::config::keys;
use strandline_metadata::controller::ControllerContext;
use strandline_metadata::features::{LEVEL_5, STRANDLINE_VERSION, TRANSACTION_VERSION};
use strandline_metadata::{ClusterImage, PartitionImage, TopicImage};
use strandline_node::config::{HotConfig, reserve_bytes};
use strandline_node::limits::quotas::QuotaWindows;
use strandline_node::security::node_config;
use strandline_replica::ReplicaFetchers;
use strandline_types::{BrokerId, OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};
use tokio_util::sync::CancellationToken;

use strandline_api::RequestHandler;
use strandline_coordinator_runtime::groups::GroupCluster;

/// Between attempts to create a replica that found no space.
const CREATION_RETRY: Duration = Duration::from_secs(1);

/// The components that follow the metadata.
pub(super) struct MetadataPublisher {
    pub handler: RequestHandler,
    pub fetchers: Arc<ReplicaFetchers>,
    pub published: ArcSwap<ClusterImage>,
}

impl MetadataPublisher {
    /// Applies every image as it comes.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let broker = self.handler.services();
        let mut images = broker.node.quorum.subscribe();
        let mut before = images.borrow().clone();
        loop {
            let image = images.borrow_and_update().clone();
            self.publish(image.clone()).await;
            let changed = image.changed_topics(&before).into_iter();
            let changed = changed.filter_map(|name| before.topic(name));
            for topic in changed.filter(|topic| image.topic_by_id(topic.id).is_none()) {
                broker.groups.running.topic_deleted(&topic.name);
            }
            before = image;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = images.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(CREATION_RETRY), if broker.partitions.has_postponed() => {}
            }
        }
    }

    pub async fn publish(&self, image: Arc<ClusterImage>) {
        let broker = self.handler.services();
        let node = &broker.node;
        let partitions = &broker.partitions;
        let groups = &broker.groups;
        let config = node_config(&node.settings, &image);
        node.set_config(config.clone());
        let windows = |size, count| {
            let seconds = config.number_of(size).max(1);
            let number = config.number_of(count).clamp(1, 1000);
            (Duration::from_secs(seconds as u64), number as u32)
        };
        let windows = QuotaWindows {
            clients: windows(keys::QUOTA_WINDOW_SIZE_SECONDS, keys::QUOTA_WINDOW_NUM),
            mutations: windows(
                keys::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS,
                keys::CONTROLLER_QUOTA_WINDOW_NUM,
            ),
        };
        broker.quotas.follow(image.quotas(), windows);
        broker.authorization.follow(&image.security, &config);
        partitions.log_dirs.set_reserve(reserve_bytes(&config));
        let rate = |key| config.number_of(key);
        broker
            .leader_throttle
            .set_rate(rate(keys::LEADER_REPLICATION_THROTTLED_RATE));
        self.fetchers
            .set_throttled_rate(rate(keys::FOLLOWER_REPLICATION_THROTTLED_RATE));
        self.fetchers
            .set_balance_rate(rate(keys::STRANDLINE_BALANCE_THROTTLE_BYTES_PER_SECOND));
        if let Some(tier) = &broker.tier {
            tier.follow(&config);
        }
        groups.follow_cluster(GroupCluster::new(image.clone(), &config));
        let level = image.feature_level(STRANDLINE_VERSION);
        partitions.log_dirs.set_level(level);
        let recycling_ms = config.number_of(keys::STRANDLINE_LOG_DIR_RECYCLING_MS) as u64;
        let recycling_ms = if level >= LEVEL_5 { recycling_ms } else { 0 };
        partitions.log_dirs.set_recycling_ms(recycling_ms);
        partitions.log_dirs.set_gathering(
            config.number_of(keys::STRANDLINE_LOG_DIR_GATHERING_MS) as u64,
            config.number_of(keys::STRANDLINE_LOG_DIR_GATHERING_MIN_BYTES_PER_SECOND) as u64,
        );
        let cache_bytes = config.number_of(keys::STRANDLINE_LOG_DIR_FOLLOWER_CACHE_BYTES);
        // With a replica selector, consumers read from followers too.
        let serves_followers = HotConfig::of(&config).prefers_near_replicas;
        let cache_bytes = u64::try_from(cache_bytes)
            .ok()
            .filter(|_| !serves_followers);
        partitions.log_dirs.set_follower_cache_bytes(cache_bytes);
        let is_first = partitions.applied_index() == 0;
        let table = partitions.table();
        partitions
            .apply_ahead_of(image.clone(), config.clone(), node.quorum.subscribe())
            .await;
        if is_first {
            partitions.lower_checkpoints().await;
        }
        let before = self.published.swap(image.clone());
        let changed = image.changed_topics(&before).into_iter();
        let changed: Vec<_> = changed
            .map(|name| [&before, &image].map(|image| image.topic(name)))
            .collect();
        if changed
            .iter()
            .any(|[old, new]| old.map(|topic| topic.id) != new.map(|topic| topic.id))
        {
            node.metrics
                .follow(image.topics().map(|t| (t.id.0, t.name.clone())));
        }
        node.quorum.set_context(ControllerContext {
            broker: config.clone(),
            remote_enabled: broker.tier.is_some(),
            ..ControllerContext::default()
        });
        if before.brokers != image.brokers
            || !Arc::ptr_eq(&table, &partitions.table())
            || changed.iter().any(|[old, new]| {
                old.zip(*new)
                    .is_some_and(|(old, new)| sources_differ(old, new))
            })
        {
            self.fetchers.follow(&image);
        }
        // A leader that has stepped aside, or still takes over, keeps its coordinators: they wait for it.
        let own = BrokerId(node.id());
        let led = |topic: &str| -> Vec<_> {
            let here = partitions.of_topic(topic).into_iter();
            let led = here.filter(|p| p.role().leader == Some(own));
            led.collect()
        };
        let memory = &broker.memory.groups;
        groups.follow_partitions(&led(OFFSETS_TOPIC), &config, memory);
        broker.share.states.follow(&led(SHARE_GROUPS_TOPIC), memory);
        let version = image.feature_level(TRANSACTION_VERSION);
        let transactions = &broker.transactions;
        transactions.follow(&led(TRANSACTIONS_TOPIC), &config, version, memory);
    }
}

/// Whether a follower of the topic may have to fetch from another broker, or from none.
fn sources_differ(old: &TopicImage, new: &TopicImage) -> bool {
    let differ = |(old, new): (&Arc<PartitionImage>, &Arc<PartitionImage>)| {
        old.leader != new.leader || old.offline_replicas != new.offline_replicas
    };
    old.partitions
        .values()
        .zip(new.partitions.values())
        .any(differ)
}
