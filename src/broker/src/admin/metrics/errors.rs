//! Errors in answers, by API and code.

use strandline_node::telemetry::Metrics;
use strandline_wire::{ApiId, ErrorCode};

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    let name = "kafka_network_requestmetrics_errors_total";
    let help = "Errors in responses, by API and code: one for each topic, partition or group that has one.";
    let family = page.counter(name, help);
    let counts = metrics.errors.0.lock().expect("no holder panics").clone();
    for ((key, code), count) in counts {
        let (Some(api), Some(error)) = (ApiId::from_code(key), ErrorCode::from_code(code)) else {
            continue;
        };
        let request = format!("{api:?}");
        let labels = [("request", request.as_str()), ("error", error.name())];
        family.sample(&labels, count);
    }
}
