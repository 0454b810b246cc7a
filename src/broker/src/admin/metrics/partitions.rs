//! The replicas that live here, and the bytes between them and others.

use std::sync::Arc;

use strandline_metadata::config::keys;
use strandline_node::telemetry::Metrics;
use strandline_replica::partition::Partition;

use super::page::Page;
use strandline_api::Services;

pub(super) fn render(page: &mut Page, broker: &Services, partitions: &[Arc<Partition>]) {
    let offline = partitions.iter().filter(|p| p.is_offline()).count();
    let offline = offline
        + broker
            .partitions
            .failed_count()
            .saturating_sub(broker.partitions.delayed_count());
    let led: Vec<_> = partitions.iter().filter(|p| p.is_leader()).collect();
    // An elected replica that waits for the others serves nobody, which the alerts must show.
    let is_elected = |p: &&Arc<Partition>| p.is_leader() || p.awaited_replicas().is_some();
    let elected: Vec<_> = partitions.iter().filter(is_elected).collect();
    let image = broker.node.quorum.image();
    // Kafka's margin behind the longest transaction.
    let config = broker.node.config();
    let longest_ms = config.number_of(keys::TRANSACTION_MAX_TIMEOUT_MS) + 5 * 60 * 1000;
    let late = |p: &&&Arc<Partition>| p.has_late_transaction(longest_ms);
    let is_short = |p: &&&Arc<Partition>| {
        let state = image.partition(p.id());
        state.is_some_and(|s| s.isr.len() < s.target_replicas().len())
    };

    let name = "kafka_server_replicamanager_underreplicatedpartitions";
    let help = "Partitions that this broker leads with fewer replicas in sync than assigned.";
    let short = elected.iter().filter(is_short);
    page.gauge(name, help).set(short.count());

    let name = "kafka_server_replicamanager_underminisrpartitioncount";
    let help =
        "Partitions that this broker leads with fewer replicas in sync than min.insync.replicas.";
    let below_min_isr = elected.iter().filter(|p| !p.role().enough_in_sync);
    page.gauge(name, help).set(below_min_isr.count());

    let name = "kafka_server_replicamanager_partitionswithlatetransactionscount";
    let help = "Partitions that this broker leads with a hanging transaction: kafka-transactions find-hanging names it.";
    page.gauge(name, help).set(led.iter().filter(late).count());

    let name = "kafka_server_replicamanager_offlinereplicacount";
    let help = "Replicas on failed log directories, or whose log does not open, lacks a file or contradicts its remote segments.";
    page.gauge(name, help).set(offline);

    let name = "kafka_server_replicamanager_partitioncount";
    let help = "Replicas on this broker that are online.";
    let online = partitions.iter().filter(|p| !p.is_offline());
    page.gauge(name, help).set(online.count());

    let name = "kafka_server_replicamanager_leadercount";
    let help = "Partitions that this broker leads.";
    page.gauge(name, help).set(led.len());
}

pub(super) fn render_replication(page: &mut Page, metrics: &Metrics) {
    let name = "kafka_server_replicamanager_isrshrinks_total";
    let help = "ISR shrinks of the partitions that this broker leads.";
    page.counter(name, help).set(&metrics.isr_shrinks);

    let name = "kafka_server_replicamanager_isrexpands_total";
    let help = "ISR expansions of the partitions that this broker leads.";
    page.counter(name, help).set(&metrics.isr_expands);

    let name = "kafka_server_brokertopicmetrics_replicationbytesin_total";
    let help = "Bytes of record batches that this broker's followers have fetched from leaders.";
    page.counter(name, help).set(&metrics.replication_bytes_in);

    let name = "kafka_server_brokertopicmetrics_replicationbytesout_total";
    let help = "Bytes of record batches that this broker's leaders have sent to followers.";
    page.counter(name, help).set(&metrics.replication_bytes_out);

    let name = "strandline_hanging_transactions_total";
    let help = "Hanging transactions that this broker completed because no coordinator was going to send their markers.";
    page.counter(name, help)
        .set(&metrics.hanging_transactions_ended);
}
