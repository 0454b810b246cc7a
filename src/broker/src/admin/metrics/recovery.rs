//! Restore points, restores and scrubs. Every broker has the same gauges, from the metadata.

use super::page::Page;
use strandline_remote::Recovery;

pub(super) fn render(page: &mut Page, recovery: &Recovery) {
    let image = recovery.node.quorum.image();
    let scrubber = &recovery.scrubber;
    let state = &image.recovery().state;
    let seconds = |ms: i64| ms as f64 / 1000.0;

    let name = "strandline_restore_point_age_seconds";
    let help = "Age of the newest complete restore point; without one, the time for which one has been due.";
    page.gauge(name, help).set(seconds(recovery.age_ms()));

    let name = "strandline_restore_point_interval_seconds";
    let help = "Time between restore points; 0 if they are disabled.";
    page.gauge(name, help)
        .set(seconds(recovery.interval_ms().unwrap_or(0)));

    let name = "strandline_restore_retention_paused";
    let help = "1 from a restore until `tier restore --finish`.";
    page.gauge(name, help)
        .set(u8::from(image.recovery().pauses_retention()));

    let name = "strandline_restore_pending_partitions";
    let help = "Partitions whose leaders download their records from a restore point.";
    page.gauge(name, help).set(image.pending_tails().count());

    let name = "strandline_remote_scrub_faults";
    let help = "Unrepaired objects that the background scrub or the last full repair has found.";
    page.gauge(name, help).set(state.scrub.faults);

    let name = "strandline_remote_scrub_finished_timestamp_seconds";
    let help = "End of the last such pass; 0 before the first.";
    page.gauge(name, help)
        .set(seconds(state.scrub.finished_ms.unwrap_or(0)));

    let name = "strandline_remote_scrub_objects_total";
    let help = "Objects that this broker has scrubbed.";
    page.counter(name, help).set(&scrubber.objects);

    let name = "strandline_remote_scrub_bytes_total";
    let help = "Bytes of these objects.";
    page.counter(name, help).set(&scrubber.bytes);

    let name = "strandline_remote_scrub_repairs_total";
    let help = "Objects that this broker has repaired.";
    page.counter(name, help).set(&scrubber.repairs);
}
