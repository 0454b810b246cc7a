//! The results of the background tasks.

use std::sync::atomic::Ordering;

use strandline_node::telemetry::Metrics;

use super::page::Page;

pub(super) fn render(page: &mut Page, metrics: &Metrics) {
    let tasks = metrics.tasks();
    let name = "strandline_task_last_success_timestamp_seconds";
    let help =
        "End of the last successful run of a background task on this broker; 0 before the first.";
    let family = page.gauge(name, help);
    for (task, counters) in &tasks {
        let ms = counters.last_success_ms.load(Ordering::Relaxed);
        family.sample(&[("task", task)], ms as f64 / 1000.0);
    }
    let name = "strandline_task_failures_total";
    let help = "Failed runs of a background task.";
    let family = page.counter(name, help);
    for (task, counters) in &tasks {
        family.sample(&[("task", task)], &counters.failures);
    }
}
