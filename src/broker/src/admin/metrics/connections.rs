//! Connections of clients, by listener.

use std::sync::atomic::Ordering;

use strandline_node::telemetry::Metrics;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    const NAME: &str = "kafka_server_socket_server_metrics_connection_count";
    page.family(NAME, "gauge", "Connections of clients that are open.");
    let listeners = metrics
        .connections
        .0
        .lock()
        .expect("no holder panics")
        .clone();
    for (listener, count) in listeners {
        let labels = [("listener", &*listener)];
        page.sample(NAME, &labels, count.load(Ordering::Relaxed));
    }
}
