//! The log cleaner.

use std::sync::atomic::Ordering;

use strandline_replica::cleaner::LogCleaner;

use super::page::Page;

pub(super) fn render(page: &mut Page, cleaning: &LogCleaner) {
    for (name, help, value) in [
        (
            "kafka_log_logcleanermanager_max_dirty_percent",
            "Dirty share of the dirtiest log that is due for compaction, in percent.",
            cleaning.most_dirty.load(Ordering::Relaxed),
        ),
        (
            "kafka_log_logcleanermanager_uncleanable_partitions_count",
            "Logs whose compaction failed in the last minutes.",
            cleaning.uncleanable(),
        ),
    ] {
        page.family(name, "gauge", help);
        page.sample(name, &[], value);
    }
    for (name, help, value) in [
        (
            "strandline_log_cleaner_bytes_total",
            "Bytes that compaction has read and written.",
            &cleaning.read_and_written,
        ),
        (
            "strandline_log_cleaner_rounds_total",
            "Logs that were compacted.",
            &cleaning.rounds,
        ),
    ] {
        page.family(name, "counter", help);
        page.sample(name, &[], value.load(Ordering::Relaxed));
    }
}
