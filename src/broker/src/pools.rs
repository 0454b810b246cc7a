//! The list of the resources that a broker's clients share. A pool of this list has metrics and an
//! alert, and `cluster status` names it while it is full.

use strandline_api::Services;
use strandline_coordinator_runtime::groups::memory_pools;
use strandline_metadata::config::keys;
use strandline_node::limits::pool::{PoolUnit, PoolUsage};
use strandline_remote::Tier;

use crate::network::SocketServer;

/// Runs for each scrape and each report. A name is a metric's label, so no two pools share one.
pub(crate) fn pools(
    broker: &Services,
    sockets: &SocketServer,
    http_responses: PoolUsage,
) -> Vec<PoolUsage> {
    let mut pools = Vec::new();
    pools.extend(broker.memory.pools());
    pools.extend(broker.node.lanes.pools());
    pools.extend(sockets.pools());
    pools.push(http_responses);
    pools.push(broker.listeners.handshake_usage());
    pools.extend(broker.fetch_sessions.pools());
    pools.extend(memory_pools(&broker.memory.groups));
    pools.push(broker.partitions.producer_pool_usage());
    pools.push(broker.share.pool());
    pools.push(broker.registry().pool(&broker.node));
    pools.extend(broker.tier.iter().flat_map(|tier| remote_pools(tier)));
    pools
}

fn remote_pools(tier: &Tier) -> [PoolUsage; 2] {
    let usage = tier.streams.usage();
    let in_flight = usage.wanted_gets.min(usage.max_gets);
    let mut gets = PoolUsage::new("remote-gets", PoolUnit::Slots, in_flight, usage.max_gets);
    gets.waiting = usage.wanted_gets.saturating_sub(in_flight);
    gets.is_full = gets.waiting >= gets.limit;
    let read_ahead = PoolUsage {
        name: "remote-read-ahead",
        setting: Some(keys::STRANDLINE_REMOTE_CACHE_MEMORY_BYTES.name()),
        unit: PoolUnit::Bytes,
        used: usage.held_bytes as usize,
        limit: usage.limit_bytes as usize,
        waiting: usage.waiting,
        is_full: usage.is_full,
        used_when_full: None,
        largest_user: usage
            .largest_tenant
            .map(|(name, bytes)| (name, bytes as usize)),
    };
    [read_ahead, gets]
}
