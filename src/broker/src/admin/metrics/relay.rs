//! Replication through the bucket.

use std::sync::atomic::Ordering;

use strandline_api::Services;
use strandline_remote::relay::{Fallback, RelayStats};

use super::page::Page;

pub(super) fn render(page: &mut Page, broker: &Services, stats: &RelayStats) {
    let Some(relay) = &broker.relay else {
        return;
    };
    let help =
        "Bytes of relayed topics for followers in other racks. The path is `relay` or `direct`.";
    let family = page.counter("strandline_relay_bytes_total", help);
    let image = broker.node.quorum.image();
    for (id, bytes) in stats.topics() {
        if let Some(topic) = image.topic_by_id(id) {
            family.sample(&[("topic", &topic.name), ("path", "relay")], bytes.relayed);
            family.sample(&[("topic", &topic.name), ("path", "direct")], bytes.direct);
        }
    }
    let help = "Batches of relayed topics that were replicated directly.";
    let family = page.counter("strandline_relay_fallbacks_total", help);
    for (reason, label) in Fallback::ALL {
        family.sample(&[("reason", label)], stats.fallbacks(reason));
    }
    family.sample(
        &[("reason", "missing")],
        relay.received.misses.load(Ordering::Relaxed),
    );
    let help = "Bytes in use of strandline.relay.memory.bytes.";
    page.gauge("strandline_relay_memory_bytes", help)
        .set(relay.memory.used_bytes());
}
