//! The metrics that clients have pushed (KIP-714).

use super::page::Page;
use strandline_api::telemetry::ClientTelemetry;

pub(super) fn render(page: &mut Page, telemetry: &ClientTelemetry) {
    let name = "strandline_client_telemetry_dropped_series_total";
    let help = "Series that clients have pushed and that exceeded a limit or were malformed.";
    page.counter(name, help).set(telemetry.dropped_series());
    let pushes = telemetry.pushes();
    let each = pushes
        .iter()
        .flat_map(|push| push.series.iter().map(move |series| (push, series)));
    let mut all: Vec<_> = each.collect();
    all.sort_by_key(|(_, series)| &series.name);
    for same in all.chunk_by(|(_, a), (_, b)| a.name == b.name) {
        let name = same.first().map_or("", |(_, series)| &series.name);
        let family = if name.ends_with("_total") {
            page.counter(name, "Pushed by a client.")
        } else {
            page.gauge(name, "Pushed by a client.")
        };
        for (push, series) in same {
            let labels = push.labels.iter().chain(&series.labels);
            let labels: Vec<_> = labels
                .map(|(name, value)| (name.as_str(), value.as_str()))
                .collect();
            family.sample(&labels, series.value);
        }
    }
}
