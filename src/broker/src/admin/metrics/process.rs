//! The process itself, as Prometheus' own client libraries report it.

use prometheus::proto::MetricType::{COUNTER, GAUGE};
use strandline_node::runtime::descriptors;
use strandline_platform::{disk_traffic, open_file_descriptors, process_usage};

use super::page::Page;
use super::rates::Rates;

pub(super) fn render(page: &mut Page) {
    let usage = process_usage();
    let traffic = disk_traffic();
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
        (
            "kafka_server_kafkaserver_linux_disk_read_bytes",
            GAUGE,
            "Bytes that the process has read from disks, without the page cache.",
            traffic.map(|(read, _)| read as f64),
        ),
        (
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            GAUGE,
            "Bytes that the process has written to disks.",
            traffic.map(|(_, written)| written as f64),
        ),
    ] {
        let family = page.family(name, kind, help);
        if let Some(value) = value {
            family.set(value);
        }
    }
}

/// One pool of threads does the work of Kafka's network processors and of its request handlers.
pub(super) fn render_idleness(page: &mut Page, rates: &Rates) {
    let idle = rates.idle_share();
    let name = "kafka_network_socketserver_networkprocessoravgidle_percent";
    let help =
        "The recent share of time, from 0 to 1, in which the threads that serve clients were idle.";
    page.gauge(name, help).set(idle);

    let name = "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent";
    let help = "The same value, because those threads also handle the requests.";
    page.gauge(name, help).set(idle);
}
