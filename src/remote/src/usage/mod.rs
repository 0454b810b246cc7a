//! Measures the usage of the whole cluster for `strandline tier cost`. Sizes in the bucket come from the metadata,
//! and all else from the brokers.

pub(crate) mod broker_usage;
mod stored;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use strandline_metadata::config::upload_store_url;
use strandline_tiering::cost::{ClusterUsage, CostSettings, PriceSheet, TopicUsage, Traffic};
use strandline_tiering::meter::Account;
use strandline_types::TopicId;

use self::stored::Stored;
use crate::Recovery;

/// Must run on the store's threads.
pub async fn measure(
    recovery: &Arc<Recovery>,
    prices: PriceSheet,
    bootstrap_server: String,
) -> ClusterUsage {
    let image = recovery.image();
    let config = recovery.node.config();
    let url = upload_store_url(&config);
    let provider = url.split(':').next().unwrap_or_default().to_owned();
    let mut stored = Stored::measure(&recovery.tier, &image).await;
    let mut cluster = ClusterUsage {
        prices,
        provider,
        bootstrap_server,
        missing: stored.missing,
        other_bytes: stored.other_bytes,
        ..ClusterUsage::default()
    };
    let mut topics = BTreeMap::new();
    for topic in image.topics() {
        let usage = TopicUsage {
            topic: topic.name.to_string(),
            settings: CostSettings::of(image.topic_configs(&topic.name), &config),
            partitions: topic.partitions.len() as u64,
            replication_factor: topic.replication_factor() as u64,
            stored: stored.topics.remove(&topic.id).unwrap_or_default(),
            ..TopicUsage::default()
        };
        topics.insert(topic.id, usage);
    }
    for (partition, log) in image.remote_logs() {
        topics
            .entry(partition.topic_id)
            .and_modify(|topic| topic.log_bytes += log.readable_bytes());
    }

    let mut rates = BTreeMap::<_, Traffic>::new();
    let responses = join_all(image.brokers.keys().map(|id| recovery.usage_of(*id))).await;
    for (id, response) in image.brokers.keys().zip(responses) {
        let Ok(broker) = response.map_err(|error| cluster.missing.push(error.to_string())) else {
            continue;
        };
        let per_second = broker.seconds.max(1.0).recip();
        cluster.periods.insert(id.0, broker.seconds.round());
        cluster.failed_put_requests += broker.failed_writes;
        for (account, traffic) in broker.accounts {
            cluster.put_requests += traffic.puts as u64;
            cluster.get_requests += traffic.gets as u64;
            *rates.entry(account).or_default() += traffic * per_second;
        }
        for (id, own) in broker.topics {
            topics.entry(id).and_modify(|topic| {
                topic.local_bytes += own.local_bytes;
                topic.log_bytes += own.unuploaded_bytes;
                topic.ingest += own.produced_bytes * per_second;
                topic.cross_zone += own.cross_zone_bytes * per_second;
            });
        }
    }
    attribute(&mut topics, &stored.tails, &mut rates);
    rates
        .into_values()
        .for_each(|traffic| cluster.other += traffic);
    cluster.topics = topics.into_values().collect();
    cluster
}

/// Moves requests to the topics. Requests for shared objects are split by bytes.
fn attribute(
    topics: &mut BTreeMap<TopicId, TopicUsage>,
    tails: &BTreeMap<TopicId, u64>,
    rates: &mut BTreeMap<Account, Traffic>,
) {
    let bundled: BTreeMap<_, _> = topics
        .keys()
        .filter_map(|id| Some((*id, rates.remove(&Account::Bundled(*id))?.written_bytes)))
        .collect();
    let mut per_byte = |account, bytes: f64| {
        if bytes > 0.0 {
            rates.remove(&account).unwrap_or_default() * bytes.recip()
        } else {
            Traffic::default()
        }
    };
    let bundles = per_byte(Account::SegmentBundles, bundled.values().sum());
    let points = per_byte(Account::RestorePoints, tails.values().sum::<u64>() as f64);
    for (id, topic) in topics {
        topic.index_traffic = rates.remove(&Account::Indexes(*id)).unwrap_or_default();
        topic.log_traffic = rates.remove(&Account::Logs(*id)).unwrap_or_default();
        topic.log_traffic += bundles * bundled.get(id).copied().unwrap_or(0.0);
        topic.restore_point_traffic = points * tails.get(id).copied().unwrap_or(0) as f64;
    }
}
