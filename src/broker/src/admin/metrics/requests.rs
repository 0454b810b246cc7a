//! Requests by API, and connections that the broker closed.

use strandline_node::telemetry::Metrics;
use strandline_node::telemetry::disconnects::Disconnects;
use strandline_wire::ApiId;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    const NAME: &str = "kafka_network_requestmetrics_totaltimems";
    page.family(
        NAME,
        "summary",
        "Time from a request's arrival to its response.",
    );
    for (key, latencies) in metrics.requests.read().expect("no holder panics").iter() {
        let Some(api) = ApiId::from_code(*key) else {
            continue;
        };
        let request = format!("{api:?}");
        page.summary(NAME, &[("request", request.as_str())], latencies);
    }
}

pub(super) fn render_disconnects(page: &mut Page, disconnects: &Disconnects) {
    const NAME: &str = "strandline_connections_closed_total";
    let help = "Client connections that the broker closed, by cause.";
    page.family(NAME, "counter", help);
    for (cause, count) in disconnects.counts() {
        page.sample(NAME, &[("cause", cause.name())], count);
    }
}
