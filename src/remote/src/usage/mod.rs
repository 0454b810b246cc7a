//! Measures the usage of the whole cluster for `strandline tier cost`. Sizes in the bucket come from the metadata,
//! and all else from the brokers.

pub(crate) mod broker_usage;
mod formats;
pub(crate) mod history;
mod relay;
mod stored;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use strandline_metadata::config::upload_store_url;
use strandline_tiering::cost::{
    CheckBudget, ClusterUsage, CostSettings, Counter, MeasuredUsage, PriceSheet, RateHistory,
    TopicUsage, Traffic,
};
use strandline_tiering::meter::Account;
use strandline_tiering::restore_point::is_opted_out;
use strandline_types::TopicId;

#[doc(hidden)]
pub use self::formats::add_samples;
use self::stored::Stored;
use crate::Recovery;

/// Must run on the store's threads.
pub async fn measure(
    recovery: &Arc<Recovery>,
    prices: PriceSheet,
    bootstrap_server: String,
) -> MeasuredUsage {
    let image = recovery.image();
    let config = recovery.node.config();
    let url = upload_store_url(&config);
    let provider = url.split(':').next().unwrap_or_default().to_owned();
    let mut stored = Stored::measure(&recovery.tier, &image).await;
    let mut cluster = ClusterUsage {
        prices,
        provider,
        bootstrap_server,
        missing: std::mem::take(&mut stored.missing),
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

    let mut relay = relay::layout(&image, &config);
    let mut histories = Vec::new();
    let mut counter_rates = Vec::new();
    let responses = join_all(image.brokers.keys().map(|id| recovery.usage_of(*id))).await;
    for (id, response) in image.brokers.keys().zip(responses) {
        let Ok(broker) = response.map_err(|error| cluster.missing.push(error.to_string())) else {
            continue;
        };
        relay.notes.extend(
            broker
                .relay_notes
                .iter()
                .map(|note| format!("broker {id}: {note}")),
        );
        cluster.failed_put_requests += broker.failed_writes;
        for traffic in broker.accounts.values() {
            cluster.put_requests += traffic.puts as u64;
            cluster.get_requests += traffic.gets as u64;
        }
        for (id, own) in &broker.topics {
            topics.entry(*id).and_modify(|topic| {
                topic.local_bytes += own.local_bytes;
                topic.log_bytes += own.unuploaded_bytes;
            });
        }
        let seconds = broker.history.as_ref().map(RateHistory::seconds);
        let seconds = seconds.unwrap_or(broker.seconds);
        cluster.periods.insert(id.0, seconds.round());
        if let Some(history) = broker.history {
            histories.push(history);
        } else {
            let totals = broker.totals(&broker.accounts).into_iter();
            counter_rates.extend(totals.map(|(of, total)| (of, total / seconds.max(1.0))));
        }
    }
    counter_rates.extend(RateHistory::sum(histories).rates());
    let mut rates = BTreeMap::<_, Traffic>::new();
    for (counter, rate) in counter_rates {
        let total = match counter {
            Counter::Puts(account) => Some(&mut rates.entry(account).or_default().puts),
            Counter::Gets(account) => Some(&mut rates.entry(account).or_default().gets),
            Counter::WrittenBytes(account) => {
                Some(&mut rates.entry(account).or_default().written_bytes)
            }
            Counter::ReadBytes(account) => Some(&mut rates.entry(account).or_default().read_bytes),
            Counter::ProducedBytes(id) => topics.get_mut(&id).map(|topic| &mut topic.ingest),
            Counter::CrossZoneBytes(id) => topics.get_mut(&id).map(|topic| &mut topic.cross_zone),
            Counter::RelayedBytes(id) => {
                let topic = image
                    .topic_by_id(id)
                    .and_then(|topic| relay.topics.get_mut(&*topic.name));
                topic
                    .filter(|topic| topic.is_enabled)
                    .map(|topic| &mut topic.saved)
            }
            Counter::RelayPuts => Some(&mut relay.requests.puts),
            Counter::RelayGets => Some(&mut relay.requests.gets),
            _ => None,
        };
        if let Some(total) = total {
            *total += rate;
        }
    }
    if relay.topics.values().any(|topic| topic.saved > 0.0) {
        let other = rates.entry(Account::Other).or_default();
        other.puts = (other.puts - relay.requests.puts).max(0.0);
        other.gets = (other.gets - relay.requests.gets).max(0.0);
    }
    attribute_bundles(&mut topics, &mut rates);
    let saved = topics
        .values_mut()
        .filter(|topic| !is_opted_out(&image, &topic.topic));
    cluster.other_bytes = stored.other_bytes
        + attribute_restore_points(saved.collect(), stored.earlier_tail_bytes, &mut rates);
    rates
        .into_values()
        .for_each(|traffic| cluster.other += traffic);
    cluster.topics = topics.into_values().collect();
    let mut measured = MeasuredUsage::default();
    measured.usage = cluster;
    measured.relay = relay;
    measured.checks = CheckBudget::of(&config);
    formats::add_tables(&recovery.tier, &image, &mut measured).await;
    measured
}

/// Moves the requests of segments to the topics. Requests for segment bundles are split by bytes.
fn attribute_bundles(
    topics: &mut BTreeMap<TopicId, TopicUsage>,
    rates: &mut BTreeMap<Account, Traffic>,
) {
    let bundled: BTreeMap<_, _> = topics
        .keys()
        .filter_map(|id| Some((*id, rates.remove(&Account::Bundled(*id))?.written_bytes)))
        .collect();
    let per_byte = per_byte(rates, Account::SegmentBundles, bundled.values().sum());
    for (id, topic) in topics {
        topic.index_traffic = rates.remove(&Account::Indexes(*id)).unwrap_or_default();
        topic.log_traffic = rates.remove(&Account::Logs(*id)).unwrap_or_default();
        topic.log_traffic += per_byte * bundled.get(id).copied().unwrap_or(0.0);
    }
}

/// New records cause the requests for tail bundles, and the bytes that only earlier restore points
/// have. Returns the bytes that no topic pays for.
fn attribute_restore_points(
    topics: Vec<&mut TopicUsage>,
    earlier_bytes: u64,
    rates: &mut BTreeMap<Account, Traffic>,
) -> u64 {
    let ingest: f64 = topics.iter().map(|topic| topic.ingest).sum();
    let per_byte = per_byte(rates, Account::RestorePoints, ingest);
    let mut left = earlier_bytes;
    for topic in topics.into_iter().filter(|topic| topic.ingest > 0.0) {
        let bytes = left.min((earlier_bytes as f64 * topic.ingest / ingest) as u64);
        topic.restore_point_traffic = per_byte * topic.ingest;
        topic.stored.restore_points += bytes;
        left -= bytes;
    }
    left
}

/// Takes an account that is to be split, unless there are no bytes to split it by.
fn per_byte(rates: &mut BTreeMap<Account, Traffic>, account: Account, bytes: f64) -> Traffic {
    let traffic = (bytes > 0.0).then(|| rates.remove(&account)).flatten();
    traffic.map_or_else(Traffic::default, |traffic| traffic * bytes.recip())
}
