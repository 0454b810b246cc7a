//! Requests by API, and connections that the broker closed.

use prometheus::proto::MetricType;
use strandline_node::telemetry::Metrics;
use strandline_node::telemetry::disconnects::Disconnects;
use strandline_wire::ApiId;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    let name = "kafka_network_requestmetrics_totaltimems";
    let help = "Time from a request's arrival to its response.";
    let family = page.family(name, MetricType::SUMMARY, help);
    for (key, latencies) in metrics.requests.read().expect("no holder panics").iter() {
        let Some(api) = ApiId::from_code(*key) else {
            continue;
        };
        let request = format!("{api:?}");
        family.times(&[("request", request.as_str())], latencies);
    }
}

pub(super) fn render_disconnects(page: &mut Page, disconnects: &Disconnects) {
    let name = "strandline_connections_closed_total";
    let help = "Client connections that the broker closed, by cause.";
    let family = page.counter(name, help);
    for (cause, count) in disconnects.counts() {
        family.sample(&[("cause", cause.name())], count);
    }
}
