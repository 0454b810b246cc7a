//! Connections of clients, by listener.

use std::sync::atomic::Ordering;

use strandline_node::telemetry::Metrics;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    let name = "kafka_server_socket_server_metrics_connection_count";
    let help = "Connections of clients that are open.";
    let family = page.gauge(name, help);
    let counts = &metrics.connections.0;
    let listeners = counts.lock().expect("no holder panics").clone();
    for (listener, count) in listeners {
        let labels = [("listener", &*listener)];
        family.sample(&labels, count.load(Ordering::Relaxed));
    }
}
