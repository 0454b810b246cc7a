//! Bytes and records by topic.

use std::sync::atomic::AtomicU64;

use strandline_node::telemetry::{Metrics, TopicCounters};

use super::page::Page;

/// One counter of a topic.
type Read = fn(&TopicCounters) -> &AtomicU64;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    let topics = metrics.topics.read().expect("no holder panics");
    let families: [(&str, &str, Read); 3] = [
        (
            "kafka_server_brokertopicmetrics_bytesin_total",
            "Bytes of record batches produced.",
            |t| &t.bytes_in,
        ),
        (
            "kafka_server_brokertopicmetrics_bytesout_total",
            "Bytes of record batches fetched by consumers.",
            |t| &t.bytes_out,
        ),
        (
            "kafka_server_brokertopicmetrics_messagesin_total",
            "Records produced.",
            |t| &t.messages_in,
        ),
    ];
    for (name, help, read) in families {
        let family = page.counter(name, help);
        for (topic, counters) in topics.iter() {
            family.sample(&[("topic", topic)], read(counters));
        }
    }
}
