//! Replication through the bucket (ADR 83). A leader carries each batch into the memory of its
//! followers in other racks *before* it appends the batch. Their fetches then get a reference.
//!
//! Nothing here decides about a log. After any failure the request proceeds, and a fetch gets the
//! whole batch. Shards and fetchers never wait for the store.
//!
//! | module | job |
//! |---|---|
//! | `admission` | decides whether a request waits, and adds its batches to the open object |
//! | `pace` | the rate that pays for the requests, and trials that find slow clients; pure |
//! | `backlog` | finds a slow client by the age of its records; pure |
//! | `failures` | the rate of failures that ends the relay to a follower, and the probes after it; pure |
//! | `shipment` | writes an object, and has each follower read its section |
//! | `section` | the format; pure |
//! | `references` | replaces batches in a follower's fetch |
//! | `stats` | counters, and notes for an operator |

mod admission;
mod backlog;
mod error;
mod failures;
#[cfg(test)]
mod limited_producer;
mod pace;
mod references;
mod section;
mod shipment;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use strandline_metadata::config::{BrokerConfig, RELAY_KEY, TopicConfig, keys};
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{ClusterImage, PartitionImage, TopicImage};
use strandline_node::Node;
use strandline_node::limits::memory::Budget;
use strandline_replica::BrokerConnections;
use strandline_replica::relayed::RelayedBodies;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, is_internal_topic};
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub use admission::{Offer, RelayClient, Ticket};
pub use shipment::ReadSection;

pub use crate::relay_stats::{Fallback, RelayStats};

use self::admission::OpenObject;
use self::failures::{FailureRate, Probes};
use self::pace::RateGate;
use self::references::Delivered;
use crate::Tier;
use crate::relay_stats::LoggedFailure;

/// Between two looks at the topics' settings and at expired bodies.
const UPKEEP: Duration = Duration::from_secs(1);

pub struct Relay {
    node: Arc<Node>,
    connections: Arc<BrokerConnections>,
    tier: Arc<Tier>,
    store_id: Option<String>,
    pub memory: Budget,
    pub received: Arc<RelayedBodies>,
    /// Whether any topic has the setting.
    is_on: AtomicBool,
    state: Mutex<State>,
    is_full: Notify,
    delivered: Mutex<Delivered>,
}

struct State {
    settings: Settings,
    open: Option<OpenObject>,
    next_number: u64,
    rate: RateGate,
    /// Since the last interval. Without traffic, no probe is worth its requests.
    has_traffic: bool,
    failure_rates: BTreeMap<BrokerId, FailureRate>,
    /// The followers that get only probes.
    failing: BTreeMap<BrokerId, Probes>,
    recovered: BTreeMap<BrokerId, Probes>,
    logged: BTreeMap<BrokerId, LoggedFailure>,
}

#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub interval: Duration,
    timeout: Duration,
    pub min_bytes_per_second: u64,
}

impl Settings {
    pub fn of(config: &BrokerConfig) -> Self {
        let number = |key| config.number_of(key).max(0) as u64;
        let interval = Duration::from_millis(number(keys::STRANDLINE_RELAY_INTERVAL_MS).max(1));
        Self {
            interval,
            timeout: Duration::from_millis(number(keys::STRANDLINE_RELAY_TIMEOUT_MS))
                .max(interval * 2),
            min_bytes_per_second: number(keys::STRANDLINE_RELAY_MIN_BYTES_PER_SECOND),
        }
    }
}

/// The `replicas` that are known to be in another rack than the partition's leader.
pub(crate) fn far_followers<'a>(
    image: &'a ClusterImage,
    state: &PartitionImage,
    replicas: &'a [BrokerId],
) -> impl Iterator<Item = BrokerId> + use<'a> {
    let rack = |id: &BrokerId| image.brokers.get(id)?.rack.as_ref();
    let own = state.leader.as_ref().and_then(rack);
    replicas
        .iter()
        .copied()
        .filter(move |id| rack(id).zip(own).is_some_and(|(its, own)| its != own))
}

/// The reason why the setting can save nothing on a topic, whatever its traffic.
pub(crate) fn obstacle(
    image: &ClusterImage,
    config: &BrokerConfig,
    topic: &TopicImage,
) -> Option<&'static str> {
    let mut partitions = topic.partitions.values();
    if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
        Some("the cluster is below strandline.version 4")
    } else if is_internal_topic(&topic.name) {
        Some("internal topics are never relayed")
    } else if image
        .links()
        .mirror(topic.id)
        .is_some_and(|mirror| mirror.is_read_only())
    {
        Some("a mirror is replicated directly until its promotion")
    } else if !partitions.any(|state| {
        far_followers(image, state, &state.replicas)
            .next()
            .is_some()
    }) {
        Some("no follower has another broker.rack than its leader")
    } else if TopicConfig::resolve(image.topic_configs(&topic.name), config).compression_type
        != "producer"
    {
        Some("with its compression.type, the leader may change each batch")
    } else {
        None
    }
}

impl Relay {
    pub fn new(node: Arc<Node>, connections: Arc<BrokerConnections>, tier: Arc<Tier>) -> Self {
        let config = node.config();
        let own_store = config
            .get("strandline.relay.store")
            .filter(|id| !id.is_empty());
        let memory = config.number_of(keys::STRANDLINE_RELAY_MEMORY_BYTES);
        Self {
            store_id: own_store.or_else(|| tier.uploader.store_id.clone()),
            memory: Budget::new(usize::try_from(memory).unwrap_or(0)),
            received: Arc::default(),
            is_on: AtomicBool::new(false),
            state: Mutex::new(State {
                settings: Settings::of(&config),
                open: None,
                // A follower may still have bodies from before a restart.
                next_number: rand::random(),
                rate: RateGate::default(),
                has_traffic: false,
                failure_rates: BTreeMap::new(),
                failing: BTreeMap::new(),
                recovered: BTreeMap::new(),
                logged: BTreeMap::new(),
            }),
            is_full: Notify::new(),
            delivered: Mutex::default(),
            node,
            connections,
            tier,
        }
    }

    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Must run on the store's threads. Cancel safe: a dropped object releases its requests.
    pub async fn run(self: Arc<Self>) {
        let mut shipments = JoinSet::new();
        let (mut tick, mut kept_up, mut applied) = (Instant::now(), Instant::now(), None);
        loop {
            let interval = if self.is_on() {
                self.state.lock().settings.interval
            } else {
                UPKEEP
            };
            tick = (tick + interval).max(Instant::now());
            // An early object begins a new interval.
            if tokio::time::timeout_at(tick.into(), self.is_full.notified())
                .await
                .is_ok()
            {
                tick = Instant::now();
            }
            while shipments.try_join_next().is_some() {}
            let open = self.state.lock().open.take();
            for object in open.into_iter().chain(self.probe()) {
                shipments.spawn(self.clone().ship(object));
            }
            if kept_up.elapsed() >= UPKEEP.mul_f64(0.9) {
                kept_up = Instant::now();
                let image = self.node.quorum.image();
                if applied.replace(image.applied_index) != Some(image.applied_index) {
                    self.follow(&image);
                }
                if self.is_on() {
                    self.tier
                        .relay
                        .may_have_objects
                        .store(true, Ordering::Relaxed);
                    self.state.lock().settings = Settings::of(&self.node.config());
                }
                self.received.expire(kept_up);
                self.delivered.lock().expire(kept_up);
            }
        }
    }

    fn follow(&self, image: &ClusterImage) {
        let mut topics = self.tier.relay.topics.lock();
        topics.retain(|id, _| image.topic_by_id(*id).is_some());
        let mut were_on: Vec<_> = Vec::new();
        for (id, topic) in topics.iter_mut() {
            were_on.extend(std::mem::take(&mut topic.is_enabled).then_some(*id));
        }
        for topic in image.relayed_topics() {
            topics.entry(topic.id).or_default().is_enabled = true;
            if were_on.binary_search(&topic.id).is_err()
                && self.node.is_first_broker()
                && let Some(reason) = obstacle(image, &self.node.config(), topic)
            {
                tracing::warn!(topic = %topic.name, reason, "{RELAY_KEY} saves nothing");
            }
        }
        self.is_on.store(
            topics.values().any(|topic| topic.is_enabled),
            Ordering::Relaxed,
        );
        drop(topics);
        let state = &mut *self.state.lock();
        let is_live = |id: &BrokerId| image.live_brokers().any(|broker| broker.id == *id);
        for followers in [&mut state.failing, &mut state.recovered] {
            followers.retain(|id, _| is_live(id));
        }
        state.failure_rates.retain(|id, _| is_live(id));
        state.logged.retain(|id, _| state.failing.contains_key(id));
    }
}
