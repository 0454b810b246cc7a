//! How far groups that are coordinated here are behind, and the work of share groups.

use std::sync::atomic::Ordering;

use super::page::Page;
use crate::admin::lag::{GroupLag, Lags};
use strandline_services::coordinators::share::ShareService;

pub(super) fn render(page: &mut Page, lags: &Lags) {
    let offset: fn(&GroupLag) -> i64 = |lag| lag.committed;
    for (name, help, lags, read) in [
        (
            "kafka_consumergroup_current_offset",
            "Committed offset of a consumer group that this broker coordinates.",
            &lags.committed,
            offset,
        ),
        (
            "kafka_consumergroup_lag",
            "Records between the committed offset and the high watermark.",
            &lags.committed,
            |lag| lag.lag,
        ),
        (
            "kafka_sharegroup_start_offset",
            "Start offset of a share partition whose state this broker coordinates.",
            &lags.share,
            offset,
        ),
        (
            "kafka_sharegroup_lag",
            "Records below the high watermark whose delivery to the share group is not complete.",
            &lags.share,
            |lag| lag.lag,
        ),
    ] {
        page.family(name, "gauge", help);
        for lag in lags {
            let partition = lag.partition.partition.to_string();
            let labels = [
                ("group", lag.group.as_str()),
                ("topic", &lag.partition.topic),
                ("partition", &partition),
            ];
            page.sample(name, &labels, read(lag));
        }
    }
}

pub(super) fn render_share(page: &mut Page, share: &ShareService) {
    const SESSIONS: &str = "kafka_server_sharesessioncache_sharesessionscount";
    const ACKNOWLEDGED: &str = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    page.family(SESSIONS, "gauge", "Open share sessions.");
    page.sample(SESSIONS, &[], share.sessions().count());
    page.family(
        ACKNOWLEDGED,
        "counter",
        "Offsets that share consumers have acknowledged, by type.",
    );
    for (kind, count) in ["Gap", "Accept", "Release", "Reject", "Renew"]
        .into_iter()
        .zip(&share.acknowledged)
    {
        page.sample(
            ACKNOWLEDGED,
            &[("acktype", kind)],
            count.load(Ordering::Relaxed),
        );
    }
}
