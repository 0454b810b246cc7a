//! Whether this broker may use its bucket prefixes, and the orphans that it has last counted there.

use std::sync::atomic::Ordering;

use strandline_node::telemetry::Metrics;
use strandline_tiering::store::RemoteStore;

use super::page::Page;

pub(super) fn render(page: &mut Page, stores: &RemoteStore, metrics: &Metrics) {
    let owned = "strandline_remote_prefix_owned";
    let help =
        "1 if the bucket prefix is known to be this quorum's; at 0 nothing is uploaded or deleted.";
    page.family(owned, "gauge", help);
    for (id, store) in stores.all() {
        let labels = [("store", id.unwrap_or_default())];
        page.sample(owned, &labels, u8::from(store.is_owned()));
    }
    for (name, help, value) in [
        (
            "strandline_remote_orphan_objects",
            "Objects that no metadata name, at this broker's last listing of the bucket.",
            &metrics.orphan_objects,
        ),
        (
            "strandline_remote_orphan_bytes",
            "Bytes of these objects.",
            &metrics.orphan_bytes,
        ),
    ] {
        page.family(name, "gauge", help);
        page.sample(name, &[], value.load(Ordering::Relaxed));
    }
}
