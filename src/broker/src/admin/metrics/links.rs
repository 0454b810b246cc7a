//! The cluster links.

use strandline_link::LinkMetrics;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &LinkMetrics) {
    let help = "Bytes that this broker has copied into mirrors.";
    page.counter("strandline_link_copied_bytes_total", help)
        .set(metrics.copied_bytes);
    let help = "Partitions of mirrors that this broker cannot copy. The first broker adds failed mirrors and the problems of whole links.";
    page.gauge("strandline_link_problems", help)
        .set(metrics.problems);
    let help =
        "Offsets up to the source's last known end, in the partitions that this broker copies.";
    let family = page.gauge("strandline_link_lag_offsets", help);
    for ((link, topic), lag) in &metrics.lags {
        family.sample(&[("link", link), ("topic", topic)], *lag);
    }
    let help = "Offsets that the source has deleted before they were copied. Only the first broker has this series.";
    let family = page.counter("strandline_link_skipped_offsets_total", help);
    for ((link, topic), count) in &metrics.skipped_offsets {
        family.sample(&[("link", link), ("topic", topic)], *count);
    }
}
