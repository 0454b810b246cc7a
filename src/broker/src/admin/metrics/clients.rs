//! The metrics that clients have pushed (KIP-714).

use super::page::Page;
use strandline_api::telemetry::ClientTelemetry;

pub(super) fn render(page: &mut Page, telemetry: &ClientTelemetry) {
    const DROPPED: &str = "strandline_client_telemetry_dropped_series_total";
    page.family(
        DROPPED,
        "counter",
        "Series that clients have pushed and that exceeded a limit or were malformed.",
    );
    page.sample(DROPPED, &[], telemetry.dropped_series());
    let pushes = telemetry.pushes();
    let each = pushes
        .iter()
        .flat_map(|push| push.series.iter().map(move |series| (push, series)));
    let mut all: Vec<_> = each.collect();
    all.sort_by_key(|(_, series)| &series.name);
    let mut family = "";
    for (push, series) in all {
        if family != series.name {
            family = &series.name;
            let kind = if family.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            page.family(family, kind, "Pushed by a client.");
        }
        let labels = push.labels.iter().chain(&series.labels);
        let labels: Vec<_> = labels
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        page.sample(family, &labels, series.value);
    }
}
