//! Restore points, restores and scrubs. Every broker has the same gauges, from the metadata.

use std::sync::atomic::Ordering;

use super::page::Page;
use strandline_remote::Recovery;

pub(super) fn render(page: &mut Page, recovery: &Recovery) {
    let (image, scrubber) = (recovery.node.quorum.image(), &recovery.scrubber);
    let state = &image.recovery().state;
    let seconds = |ms: i64| ms as f64 / 1000.0;
    for (name, help, value) in [
        (
            "strandline_restore_point_age_seconds",
            "Age of the newest complete restore point; without one, the time for which one has been due.",
            seconds(recovery.age_ms()),
        ),
        (
            "strandline_restore_point_interval_seconds",
            "Time between restore points; 0 if they are disabled.",
            seconds(recovery.interval_ms().unwrap_or(0)),
        ),
        (
            "strandline_restore_retention_paused",
            "1 from a restore until `tier restore --finish`.",
            image.recovery().pauses_retention().into(),
        ),
        (
            "strandline_restore_pending_partitions",
            "Partitions whose leaders download their records from a restore point.",
            image.pending_tails().count() as f64,
        ),
        (
            "strandline_remote_scrub_faults",
            "Unrepaired objects that the background scrub or the last full repair has found.",
            state.scrub.faults as f64,
        ),
        (
            "strandline_remote_scrub_finished_timestamp_seconds",
            "End of the last such pass; 0 before the first.",
            seconds(state.scrub.finished_ms.unwrap_or(0)),
        ),
    ] {
        page.family(name, "gauge", help);
        page.sample(name, &[], value);
    }
    for (name, help, value) in [
        (
            "strandline_remote_scrub_objects_total",
            "Objects that this broker has scrubbed.",
            &scrubber.objects,
        ),
        (
            "strandline_remote_scrub_bytes_total",
            "Bytes of these objects.",
            &scrubber.bytes,
        ),
        (
            "strandline_remote_scrub_repairs_total",
            "Objects that this broker has repaired.",
            &scrubber.repairs,
        ),
    ] {
        page.family(name, "counter", help);
        page.sample(name, &[], value.load(Ordering::Relaxed));
    }
}
