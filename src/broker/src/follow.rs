//! Following the metadata: each image goes to the parts of the broker that act on it, in this order: configuration,
//! partitions, metrics, fetchers, coordinators. Nothing here waits for a coordinator, which may itself wait for the next
//! image.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::ClusterImage;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::ControllerContext;
use strandline_metadata::features::{STRANDLINE_VERSION, TRANSACTION_VERSION};
use strandline_types::{BrokerId, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;
use crate::quotas::QuotaWindows;
use crate::security::node_config;

/// Between attempts to create a replica that found no space.
const CREATION_RETRY: Duration = Duration::from_secs(1);

/// Applies every image as it comes.
pub(crate) async fn follow(context: Arc<BrokerContext>, stop: CancellationToken) {
    let mut images = context.quorum.subscribe();
    let mut before = images.borrow().clone();
    loop {
        let image = images.borrow_and_update().clone();
        follow_image(&context, image.clone()).await;
        for topic in before
            .topics()
            .filter(|t| image.topic_by_id(t.id).is_none())
        {
            context.groups.topic_deleted(&topic.name);
        }
        before = image;
        tokio::select! {
            () = stop.cancelled() => return,
            changed = images.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(CREATION_RETRY), if context.partitions.has_postponed() => {}
        }
    }
}

pub(crate) async fn follow_image(context: &Arc<BrokerContext>, image: Arc<ClusterImage>) {
    let config = node_config(&context.settings, &image);
    context.set_config(config.clone());
    let windows = |prefix: &str| {
        let seconds = config.number(&format!("{prefix}.size.seconds")).max(1);
        let number = config.number(&format!("{prefix}.num")).clamp(1, 1000);
        (Duration::from_secs(seconds as u64), number as u32)
    };
    let windows = QuotaWindows {
        clients: windows("quota.window"),
        mutations: windows("controller.quota.window"),
    };
    context.quotas.follow(image.quotas(), windows);
    context.authorization.follow(&image.security, &config);
    context
        .partitions
        .log_dirs
        .set_reserve(reserve_bytes(&config));
    let rate = |key: &str| config.number(key);
    let (leader, follower) = (&context.leader_throttle, &context.follower_throttle);
    leader.set_rate(rate("leader.replication.throttled.rate"));
    follower.set_rate(rate("follower.replication.throttled.rate"));
    if let Some(tier) = &context.tier {
        tier.follow(&config);
    }
    let partitions = &context.partitions;
    let level = image.feature_level(STRANDLINE_VERSION);
    partitions.log_dirs.set_level(level);
    let is_first = partitions.applied_index() == 0;
    partitions.apply(image.clone(), config.clone()).await;
    if is_first {
        partitions.lower_checkpoints().await;
    }
    context
        .metrics
        .follow(image.topics().map(|t| (t.id.0, t.name.clone())));
    context.quorum.set_context(ControllerContext {
        broker: config.clone(),
        remote_enabled: context.tier.is_some(),
        ..ControllerContext::default()
    });
    context.fetchers.follow(context, &image);
    // A leader that has stepped aside, or still takes over, keeps its coordinators: they wait for it.
    let own = BrokerId(context.node_id());
    let led = |topic: &str| -> Vec<_> {
        let partitions = context.partitions.of_topic(topic).into_iter();
        let led = partitions.filter(|p| p.role().leader == Some(own));
        led.collect()
    };
    let memory = &context.memory.groups;
    let groups = &context.groups;
    groups.follow_partitions(&led(OFFSETS_TOPIC), &config, memory);
    let version = image.feature_level(TRANSACTION_VERSION);
    let transactions = &context.transactions;
    transactions.follow(&led(TRANSACTIONS_TOPIC), &config, version, memory);
}

/// Bytes that stay free on the disks of log directories.
pub(crate) fn reserve_bytes(config: &BrokerConfig) -> u64 {
    let bytes = config.number("strandline.log.dir.reserved.bytes");
    u64::try_from(bytes).unwrap_or(0)
}
