//! Series for single partitions and topics, under the names of Kafka and of `kafka_exporter`.
//!
//! Each family of partitions or requests has at most `strandline.metrics.max.partitions` series, for
//! the first names, with the internal topics last. One series with the name `(other)` stands for the
//! rest, apart from offsets.

use std::sync::Arc;

use strandline_api::Services;
use strandline_cluster::membership::min_isr_of;
use strandline_metadata::PartitionImage;
use strandline_metadata::config::keys;
use strandline_replica::partition::Partition;
use strandline_types::is_internal_topic;

use super::page::{Family, Page, Value};

/// No topic can have this name.
const OTHER: &str = "(other)";

struct Led<'a> {
    partition: &'a Partition,
    state: &'a PartitionImage,
    min_isr: usize,
}

#[derive(Clone, Copy)]
enum Rest {
    Summed,
    /// 1 only if every partition has 1.
    Least,
    /// A sum would mean nothing.
    Omitted,
}

type ReadLed = fn(&Led<'_>) -> f64;

const OF_LEADERS: [(&str, &str, Rest, ReadLed); 9] = [
    (
        "kafka_cluster_partition_replicascount",
        "Replicas of a partition that this broker leads.",
        Rest::Summed,
        |led| led.state.replicas.len().to_f64(),
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 if exactly min.insync.replicas are in sync.",
        Rest::Summed,
        |led| f64::from(led.state.isr.len() == led.min_isr),
    ),
    (
        "kafka_cluster_partition_underminisr",
        "1 if fewer than min.insync.replicas are in sync.",
        Rest::Summed,
        |led| f64::from(!led.partition.role().enough_in_sync),
    ),
    (
        "kafka_topic_partition_replicas",
        "Replicas of a partition that this broker leads.",
        Rest::Summed,
        |led| led.state.replicas.len().to_f64(),
    ),
    (
        "kafka_topic_partition_in_sync_replica",
        "Replicas of such a partition that are in sync.",
        Rest::Summed,
        |led| led.state.isr.len().to_f64(),
    ),
    (
        "kafka_topic_partition_under_replicated_partition",
        "1 if fewer replicas are in sync than assigned.",
        Rest::Summed,
        |led| f64::from(led.state.isr.len() < led.state.target_replicas().len()),
    ),
    (
        "kafka_topic_partition_leader_is_preferred",
        "1 if this broker is the preferred leader.",
        Rest::Least,
        |led| f64::from(led.state.replicas.first() == led.state.leader.as_ref()),
    ),
    (
        "kafka_topic_partition_current_offset",
        "The high watermark.",
        Rest::Omitted,
        |led| led.partition.view().high_watermark.to_f64(),
    ),
    (
        "kafka_topic_partition_oldest_offset",
        "The log start offset, in either tier.",
        Rest::Omitted,
        |led| led.partition.view().log_start_offset.to_f64(),
    ),
];

fn order(topic: &str) -> (bool, &str) {
    (is_internal_topic(topic), topic)
}

pub(super) fn render(page: &mut Page, broker: &Services, partitions: &[Arc<Partition>]) {
    let config = broker.node.config();
    let limit = config.number_of(keys::STRANDLINE_METRICS_MAX_PARTITIONS);
    let limit = usize::try_from(limit).unwrap_or(0);
    let image = broker.node.quorum.image();
    let mut partitions: Vec<&Partition> = partitions.iter().map(Arc::as_ref).collect();
    partitions.sort_by_key(|one| {
        (
            order(&one.topic_partition.topic),
            one.topic_partition.partition,
        )
    });

    let family = page.gauge(
        "kafka_log_log_size",
        "Bytes of a replica on this broker's disk.",
    );
    let sizes = partitions
        .iter()
        .map(|one| (*one, one.view().local_bytes().to_f64()));
    by_partition(family, limit, Rest::Summed, sizes);

    let is_elected = |one: &&Partition| one.is_leader() || one.awaited_replicas().is_some();
    let led = partitions
        .into_iter()
        .filter(is_elected)
        .filter_map(|partition| {
            let state = image.partition(partition.id())?;
            let wanted = min_isr_of(&image, &partition.topic_partition.topic, &config);
            Some(Led {
                partition,
                state,
                min_isr: state.replicas.len().min(wanted),
            })
        });
    let led: Vec<_> = led.collect();
    for (name, help, rest, read) in OF_LEADERS {
        let values = led.iter().map(|one| (one.partition, read(one)));
        by_partition(page.gauge(name, help), limit, rest, values);
    }

    let help = "Partitions of a topic. Only the first active broker has samples.";
    let topics = image.topics().filter(|_| broker.node.is_first_broker());
    // Dashboards count these series to show the number of topics, so none is left out.
    let family = page.gauge("kafka_topic_partitions", help);
    for topic in topics {
        family.sample(&[("topic", &topic.name)], topic.partitions.len().to_f64());
    }
    let id = broker.node.id().to_string();
    page.gauge("kafka_broker_info", "1 for this broker.")
        .sample(&[("id", &id)], 1);
    render_requests(page, broker, limit);
}

fn render_requests(page: &mut Page, broker: &Services, limit: usize) {
    let families = [
        ("totalproduce", "Partitions in produce requests."),
        (
            "failedproduce",
            "Partitions with an error in produce responses. A change of the leader is no failure.",
        ),
        (
            "totalfetch",
            "Partitions in fetch responses. A fetch session leaves out those without news.",
        ),
        (
            "failedfetch",
            "Partitions with an error in fetch responses. A change of the leader and an offset out of range are no failures.",
        ),
    ];
    let series = broker.node.metrics.topic_requests.series(limit);
    for (index, (name, help)) in families.into_iter().enumerate() {
        let family = page.counter(
            &format!("kafka_server_brokertopicmetrics_{name}requests_total"),
            help,
        );
        for (topic, totals) in &series {
            let total = totals.get(index).copied().unwrap_or(0);
            family.sample(&[("topic", topic.as_deref().unwrap_or(OTHER))], total);
        }
    }
}

/// `values` must be in their order.
fn by_partition<'a>(
    family: &mut Family,
    limit: usize,
    rest: Rest,
    mut values: impl Iterator<Item = (&'a Partition, f64)>,
) {
    for (partition, value) in values.by_ref().take(limit) {
        let name = &partition.topic_partition;
        let number = name.partition.to_string();
        family.sample(&[("topic", &name.topic), ("partition", &number)], value);
    }
    let values = values.map(|(_, value)| value);
    let of_rest = match rest {
        Rest::Summed => values.reduce(|a, b| a + b),
        Rest::Least => values.reduce(f64::min),
        Rest::Omitted => None,
    };
    if let Some(value) = of_rest {
        family.sample(&[("topic", OTHER), ("partition", OTHER)], value);
    }
}
