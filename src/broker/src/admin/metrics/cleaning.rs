//! The log cleaner.

use std::sync::atomic::Ordering;

use strandline_replica::cleaner::LogCleaner;

use super::page::Page;

pub(super) fn render(page: &mut Page, cleaning: &LogCleaner) {
    let name = "kafka_log_logcleanermanager_max_dirty_percent";
    let help = "Dirty share of the dirtiest log that is due for compaction, in percent.";
    let percent = cleaning.most_dirty.load(Ordering::Relaxed);
    page.gauge(name, help).set(percent);

    let name = "kafka_log_logcleanermanager_uncleanable_partitions_count";
    let help = "Logs whose compaction failed in the last minutes.";
    page.gauge(name, help).set(cleaning.uncleanable());

    let name = "strandline_log_cleaner_bytes_total";
    let help = "Bytes that compaction has read and written.";
    page.counter(name, help).set(&cleaning.read_and_written);

    let name = "strandline_log_cleaner_rounds_total";
    let help = "Logs that were compacted.";
    page.counter(name, help).set(&cleaning.rounds);
}
