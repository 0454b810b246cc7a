//! The results of the background tasks.

use std::sync::atomic::Ordering;

use strandline_node::telemetry::Metrics;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    let tasks = metrics.tasks();
    let name = "strandline_task_last_success_timestamp_seconds";
    let help =
        "End of the last successful run of a background task on this broker; 0 before the first.";
    page.family(name, "gauge", help);
    for (task, counters) in &tasks {
        let ms = counters.last_success_ms.load(Ordering::Relaxed);
        page.sample(name, &[("task", task)], ms as f64 / 1000.0);
    }
    let name = "strandline_task_failures_total";
    page.family(name, "counter", "Failed runs of a background task.");
    for (task, counters) in &tasks {
        let failures = counters.failures.load(Ordering::Relaxed);
        page.sample(name, &[("task", task)], failures);
    }
}
