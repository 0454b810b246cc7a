//! Prometheus metrics, one file a subject: Kafka's names where Kafka has the metric, `strandline_` for the cold tier. Hot
//! paths touch counters; gauges are read when scraped.

mod cleaning;
mod clients;
mod connections;
mod details;
mod disks;
mod errors;
mod groups;
mod heap;
mod links;
mod memory;
mod page;
mod partitions;
mod pools;
mod prefixes;
mod prices;
mod process;
mod quorum;
mod raft;
mod rates;
mod recovery;
mod relay;
mod requests;
mod security;
mod tasks;
mod tier;
mod topics;

use strandline_quorum::Quorum;
use strandline_replica::cleaner::LogCleaner;

use self::page::Page;
pub(crate) use self::rates::Rates;
use crate::admin::lag::group_lags;
use strandline_api::Services;

/// The whole page.
pub async fn render(broker: &Services, cleaner: &LogCleaner, rates: &Rates) -> String {
    let mut page = Page::default();
    let partitions = broker.partitions.all();
    topics::render(&mut page, &broker.node.metrics);
    partitions::render_replication(&mut page, &broker.node.metrics);
    requests::render(&mut page, &broker.node.metrics);
    errors::render(&mut page, &broker.node.metrics);
    connections::render(&mut page, &broker.node.metrics);
    requests::render_disconnects(&mut page, &broker.node.metrics.disconnects);
    security::render(&mut page, broker);
    memory::render(&mut page, &broker.memory, &broker.fetch_sessions);
    let shared = broker.node.pools().unwrap_or_default();
    pools::render(&mut page, &shared);
    heap::render(&mut page, broker, &shared);
    partitions::render(&mut page, broker, &partitions);
    details::render(&mut page, broker, &partitions);
    disks::render(&mut page, broker, &partitions);
    cleaning::render(&mut page, cleaner);
    groups::render(&mut page, &group_lags(broker).await);
    groups::render_share(&mut page, &broker.share);
    links::render(&mut page, &broker.links.metrics());
    process::render(&mut page);
    process::render_idleness(&mut page, rates);
    quorum::render(&mut page, &broker.node.quorum);
    raft::render(&mut page, &broker.node.quorum, rates);
    tasks::render(&mut page, &broker.node.metrics);
    if let Some(tier) = &broker.tier {
        tier::render(&mut page, tier);
        relay::render(&mut page, broker, &tier.relay);
        prices::render(&mut page, &broker.node).await;
        prefixes::render(&mut page, &tier.store, &broker.node.metrics);
    }
    if let Some(recovery) = &broker.recovery {
        recovery::render(&mut page, recovery);
    }
    clients::render(&mut page, &broker.telemetry);
    page.into_text()
}

/// The page of a process that is a controller only.
pub fn render_controller(quorum: &Quorum, rates: &Rates) -> String {
    let mut page = Page::default();
    quorum::render(&mut page, quorum);
    raft::render(&mut page, quorum, rates);
    disks::render_controller(&mut page, quorum);
    heap::render_controller(&mut page, quorum);
    process::render(&mut page);
    page.into_text()
}
