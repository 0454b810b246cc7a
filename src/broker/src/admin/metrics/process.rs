//! The process itself, as Prometheus' own client libraries report it.

use prometheus::proto::MetricType::{COUNTER, GAUGE};
use strandline_node::runtime::descriptors;
use strandline_platform::{open_file_descriptors, process_usage};

use super::page::Page;

pub(super) fn render(page: &mut Page) {
    let usage = process_usage();
    for (name, kind, help, value) in [
        (
            "process_cpu_seconds_total",
            COUNTER,
            "User and system time.",
            usage.map(|usage| usage.cpu_seconds),
        ),
        (
            "process_resident_memory_bytes",
            GAUGE,
            "Resident memory.",
            usage.map(|usage| usage.resident_bytes),
        ),
        (
            "process_open_fds",
            GAUGE,
            "Open file descriptors.",
            open_file_descriptors().map(|count| count as f64),
        ),
        (
            "process_max_fds",
            GAUGE,
            "File descriptors that may be open (RLIMIT_NOFILE).",
            Some(descriptors::limit() as f64),
        ),
    ] {
        let family = page.family(name, kind, help);
        if let Some(value) = value {
            family.set(value);
        }
    }
}
