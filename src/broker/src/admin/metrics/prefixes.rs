//! Whether this broker may use its bucket prefixes, and the orphans that it has last counted there.

use strandline_node::telemetry::Metrics;
use strandline_tiering::store::RemoteStore;

use super::page::Page;

pub(super) fn render(page: &mut Page, stores: &RemoteStore, metrics: &Metrics) {
    let name = "strandline_remote_prefix_owned";
    let help =
        "1 if the bucket prefix is known to be this quorum's; at 0 nothing is uploaded or deleted.";
    let family = page.gauge(name, help);
    for (id, store) in stores.all() {
        let labels = [("store", id.unwrap_or_default())];
        family.sample(&labels, u8::from(store.is_owned()));
    }

    let name = "strandline_remote_orphan_objects";
    let help = "Objects that no metadata name, at this broker's last listing of the bucket.";
    page.gauge(name, help).set(&metrics.orphan_objects);

    let name = "strandline_remote_orphan_bytes";
    let help = "Bytes of these objects.";
    page.gauge(name, help).set(&metrics.orphan_bytes);
}
