//! The process itself, as Prometheus' own client libraries report it.

use strandline_node::runtime::descriptors;
use strandline_platform::{open_file_descriptors, process_usage};

use super::page::Page;

pub(super) fn render(page: &mut Page) {
    let usage = process_usage();
    for (name, kind, help, value) in [
        (
            "process_cpu_seconds_total",
            "counter",
            "User and system time.",
            usage.map(|usage| usage.cpu_seconds),
        ),
        (
            "process_resident_memory_bytes",
            "gauge",
            "Resident memory.",
            usage.map(|usage| usage.resident_bytes),
        ),
        (
            "process_open_fds",
            "gauge",
            "Open file descriptors.",
            open_file_descriptors().map(|count| count as f64),
        ),
        (
            "process_max_fds",
            "gauge",
            "File descriptors that may be open (RLIMIT_NOFILE).",
            Some(descriptors::limit() as f64),
        ),
    ] {
        page.family(name, kind, help);
        if let Some(value) = value {
            page.sample(name, &[], value);
        }
    }
}
