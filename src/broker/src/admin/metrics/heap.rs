//! The heap by pool. Each named pool has a limit, so only growth of the rest can be a leak.
//!
//! The pools report their own counts, some of which are estimates or reservations. The rest is the
//! difference to the kernel's count, and so includes the freed memory that the allocator keeps.

use strandline_api::Services;
use strandline_log::write_buffer_bytes;
use strandline_node::limits::pool::{PoolUnit, PoolUsage};
use strandline_platform::resident_heap_bytes;
use strandline_quorum::Quorum;
use strandline_replica::partition::Partition;

use super::page::Page;

pub(super) fn render(page: &mut Page, broker: &Services, shared: &[PoolUsage]) {
    let of_bytes = shared.iter().filter(|pool| pool.unit == PoolUnit::Bytes);
    let mut pools: Vec<_> = of_bytes.map(|pool| (pool.name, pool.used as u64)).collect();
    pools.push(("write-buffers", write_buffer_bytes() as u64));
    pools.push(("read-buffers", Partition::free_read_buffer_bytes() as u64));
    if let Some(tier) = &broker.tier {
        pools.extend(tier.reader.cache.heap_bytes());
        pools.push(("remote-lookup-results", tier.lookup_results.heap_bytes()));
        pools.push(("uploads", tier.uploader.memory.reserved_bytes()));
    }
    if let Some(relay) = &broker.relay {
        pools.push(("relay", relay.memory.used_bytes() as u64));
    }
    render_pools(page, &broker.node.quorum, pools);
}

pub(super) fn render_controller(page: &mut Page, quorum: &Quorum) {
    render_pools(page, quorum, Vec::new());
}

fn render_pools(page: &mut Page, quorum: &Quorum, mut pools: Vec<(&str, u64)>) {
    pools.push(("metadata-log", quorum.log_heap_bytes()));
    let named: u64 = pools.iter().map(|(_, bytes)| bytes).sum();
    pools.extend(resident_heap_bytes().map(|all| ("rest", all.saturating_sub(named))));
    let help = "Heap memory by cache, buffer and pool. On Linux, the pool rest has the remainder of the resident heap, including freed memory that the allocator keeps. Reservations for requests, uploads and read-ahead make the rest look smaller while they last.";
    let family = page.gauge("strandline_heap_bytes", help);
    for (pool, bytes) in pools {
        family.sample(&[("pool", pool)], bytes);
    }
}
