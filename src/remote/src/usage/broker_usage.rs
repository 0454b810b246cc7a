//! The disk space, the traffic and the requests of one broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use minicbor::{Decode, Encode};
use strandline_metadata::PartitionImage;
use strandline_node::Node;
use strandline_replica::partition::PartitionManager;
use strandline_tiering::cost::{Counter, RateHistory, Traffic};
use strandline_tiering::meter::{Account, Operation};
use strandline_tiering::store::Caller;
use strandline_types::{BrokerId, TopicId};

use crate::Tier;
use crate::relay::far_followers;

#[derive(Clone, Encode, Decode)]
pub struct BrokerUsage {
    #[n(0)]
    pub seconds: f64,
    #[n(1)]
    pub accounts: BTreeMap<Account, Traffic>,
    #[n(2)]
    pub topics: BTreeMap<TopicId, ReplicaUsage>,
    #[n(3)]
    pub failed_writes: u64,
    /// An older release has only totals.
    #[n(4)]
    pub history: Option<RateHistory>,
    /// The relay's PUTs and GETs.
    #[cbor(n(5), default)]
    pub relay_requests: [u64; 2],
    #[cbor(n(6), default)]
    pub relay_notes: Vec<String>,
}

#[derive(Clone, Default, Encode, Decode)]
pub struct ReplicaUsage {
    #[n(0)]
    pub local_bytes: u64,
    /// Of the partitions that the broker leads.
    #[n(1)]
    pub unuploaded_bytes: u64,
    #[n(2)]
    pub produced_bytes: f64,
    #[n(3)]
    pub cross_zone_bytes: f64,
    #[cbor(n(4), default)]
    pub relayed_bytes: u64,
}

impl BrokerUsage {
    pub fn measure(node: &Node, partitions: &PartitionManager, tier: &Tier) -> Self {
        let image = node.quorum.image();
        let mut topics = BTreeMap::<_, ReplicaUsage>::new();
        for partition in partitions.all() {
            let usage = topics.entry(partition.id().topic_id).or_default();
            let view = partition.view();
            usage.local_bytes += view.local_bytes();
            if partition.is_leader() {
                let remote = image.remote_log(partition.id());
                let uploaded = remote.map_or(-1, |log| log.highest_remote_offset());
                let segments = view.segments.iter();
                let waiting = segments.filter(|segment| segment.base_offset > uploaded);
                usage.unuploaded_bytes += waiting.map(|segment| segment.bytes()).sum::<u64>();
            }
        }
        let rack = |id: &BrokerId| image.brokers.get(id)?.rack.as_ref();
        // A producer does not name its zone, so clients count as spread evenly over those of the brokers.
        let racks: BTreeSet<_> = image.brokers.keys().filter_map(rack).collect();
        let foreign_share = 1.0 - (racks.len().max(1) as f64).recip();
        let counters = node
            .metrics
            .topics
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        for (name, counters) in &counters {
            let Some(topic) = image.topic(name) else {
                continue;
            };
            let far =
                |state: &Arc<PartitionImage>| far_followers(&image, state, &state.replicas).count();
            let far_followers = topic.partitions.values().map(far).sum::<usize>() as f64
                * (topic.partitions.len().max(1) as f64).recip();
            let [produced, fetched, near, far] = [
                &counters.bytes_in,
                &counters.bytes_out,
                &counters.bytes_to_own_rack,
                &counters.bytes_to_other_racks,
            ]
            .map(|bytes| bytes.load(Ordering::Relaxed) as f64);
            let usage = topics.entry(topic.id).or_default();
            usage.produced_bytes = produced;
            usage.cross_zone_bytes = produced * (far_followers + foreign_share)
                + far
                + (fetched - near - far).max(0.0) * foreign_share;
        }
        for (id, bytes) in tier.relay.topics() {
            topics.entry(id).or_default().relayed_bytes = bytes.relayed;
        }
        let hedges = |operation| {
            let stores = tier.store.all();
            let counts = stores.map(|(_, store)| store.hedged_requests(Caller::Relay, operation));
            counts.sum::<u64>()
        };
        Self {
            relay_requests: [
                tier.relay.puts.load(Ordering::Relaxed) + hedges(Operation::Put),
                tier.relay.gets.load(Ordering::Relaxed) + hedges(Operation::Get),
            ],
            relay_notes: tier.relay.notes(),
            seconds: tier.opened.elapsed().as_secs_f64(),
            accounts: tier.store.meter.accounts(),
            topics,
            failed_writes: tier.store.meter.failed_writes(),
            history: None,
        }
    }

    /// The counters since the broker's start.
    pub(super) fn totals(&self, accounts: &BTreeMap<Account, Traffic>) -> BTreeMap<Counter, f64> {
        let accounts = accounts.iter().flat_map(|(&account, traffic)| {
            [
                (Counter::Puts(account), traffic.puts),
                (Counter::Gets(account), traffic.gets),
                (Counter::WrittenBytes(account), traffic.written_bytes),
                (Counter::ReadBytes(account), traffic.read_bytes),
            ]
        });
        let topics = self.topics.iter().flat_map(|(&id, usage)| {
            [
                (Counter::ProducedBytes(id), usage.produced_bytes),
                (Counter::CrossZoneBytes(id), usage.cross_zone_bytes),
                (Counter::RelayedBytes(id), usage.relayed_bytes as f64),
            ]
        });
        let relay = [Counter::RelayPuts, Counter::RelayGets]
            .into_iter()
            .zip(self.relay_requests.map(|count| count as f64));
        accounts
            .chain(topics)
            .chain(relay)
            .filter(|(_, total)| *total > 0.0)
            .collect()
    }
}
