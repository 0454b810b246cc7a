//! How far groups that are coordinated here are behind, and the work of share groups.

use super::page::Page;
use crate::admin::lag::{GroupLag, Lags};
use strandline_coordinator_runtime::share::ShareService;

pub(super) fn render(page: &mut Page, lags: &Lags) {
    let offset: fn(&GroupLag) -> Option<i64> = |lag| lag.committed;
    for (name, help, lags, read) in [
        (
            "kafka_consumergroup_current_offset",
            "Committed offset of a consumer group that this broker coordinates.",
            &lags.committed,
            offset,
        ),
        (
            "kafka_consumergroup_lag",
            "Records between the committed offset, or the log start offset if there is none, and the high watermark.",
            &lags.committed,
            |lag| Some(lag.lag),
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
            |lag| Some(lag.lag),
        ),
    ] {
        let family = page.gauge(name, help);
        for (lag, value) in lags.iter().filter_map(|lag| Some((lag, read(lag)?))) {
            let partition = lag.partition.partition.to_string();
            let mut labels = vec![
                ("group", lag.group.as_str()),
                ("topic", &lag.partition.topic),
                ("partition", &partition),
            ];
            // Dashboards for kafka_exporter expect this label.
            if name.starts_with("kafka_consumergroup_") {
                labels.push(("consumergroup", &lag.group));
            }
            family.sample(&labels, value);
        }
    }
}

pub(super) fn render_share(page: &mut Page, share: &ShareService) {
    let name = "kafka_server_sharesessioncache_sharesessionscount";
    let help = "Open share sessions.";
    page.gauge(name, help).set(share.sessions().count());
    let name = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    let help = "Offsets that share consumers have acknowledged, by type.";
    let family = page.counter(name, help);
    let kinds = ["Gap", "Accept", "Release", "Reject", "Renew"];
    for (kind, count) in kinds.into_iter().zip(&share.acknowledged) {
        family.sample(&[("acktype", kind)], count);
    }
    let name = "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_total";
    let help = "Dead letters written for the partitions that this broker leads.";
    page.counter(name, help).set(&share.dead_letters);
    let name = "strandline_share_dead_letters_blocked";
    let help = "Partitions of a share group whose dead letters cannot be written.";
    let family = page.gauge(name, help);
    for (group, partitions) in share.blocked_dead_letters() {
        family.sample(&[("group", &group)], partitions);
    }
}
