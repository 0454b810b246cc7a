//! Log directories and what lies in them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prometheus::proto::MetricType;
use strandline_log::DiskSpace;
use strandline_quorum::Quorum;
use strandline_remote::Tier;
use strandline_replica::partition::Partition;

use super::page::Page;
use strandline_api::Services;

const HUNG: &str = "strandline_log_dir_hung";
const HUNG_HELP: &str = "1 while a flush in a log directory, or of the metadata log, hangs.";
const SLOW: &str = "strandline_log_dir_slow";
const SLOW_HELP: &str = "1 while a log directory, or that of the metadata log, has recently had a slow flush or a hang.";

/// A controller that is no broker has only the directory of its metadata log.
pub(super) fn render_controller(page: &mut Page, quorum: &Quorum) {
    let path = quorum.directory().display().to_string();
    let is_hung = quorum.slow_disk().is_some_and(|disk| disk.is_hung);
    page.gauge(HUNG, HUNG_HELP)
        .sample(&[("dir", &path)], u8::from(is_hung));
    let is_slow = quorum.slow_disk().is_some_and(|disk| !disk.is_hung);
    page.gauge(SLOW, SLOW_HELP)
        .sample(&[("dir", &path)], u8::from(is_slow));
}

pub(super) fn render(page: &mut Page, broker: &Services, partitions: &[Arc<Partition>]) {
    let dirs = &broker.partitions.log_dirs.dirs;
    for (name, help, read) in [
        (
            "strandline_log_dir_size_bytes",
            "Size of the file system that holds a log directory.",
            DiskSpace::total_bytes as fn(&DiskSpace) -> u64,
        ),
        (
            "strandline_log_dir_available_bytes",
            "Free bytes of the file system that holds a log directory.",
            DiskSpace::available_bytes,
        ),
    ] {
        let family = page.gauge(name, help);
        for dir in dirs {
            let path = dir.path.display().to_string();
            family.sample(&[("dir", &path)], read(&dir.space));
        }
    }
    let name = "strandline_log_dir_offline";
    let help = "1 where a log directory has failed or could not be opened.";
    let family = page.gauge(name, help);
    let log_dirs = &broker.partitions.log_dirs;
    for (index, dir) in dirs.iter().enumerate() {
        let path = dir.path.display().to_string();
        family.sample(&[("dir", &path)], u8::from(log_dirs.is_failed(index)));
    }
    for dir in &log_dirs.absent {
        family.sample(&[("dir", &dir.path.display().to_string())], 1);
    }
    let name = "kafka_log_logmanager_offlinelogdirectorycount";
    let help = "Log directories that have failed or could not be opened.";
    let failed = (0..dirs.len()).filter(|index| log_dirs.is_failed(*index));
    page.gauge(name, help)
        .set(failed.count() + log_dirs.absent.len());
    for (name, help, affected) in [
        (HUNG, HUNG_HELP, log_dirs.hung_paths(&broker.node)),
        (SLOW, SLOW_HELP, log_dirs.slow_paths(&broker.node)),
    ] {
        let family = page.gauge(name, help);
        let paths = dirs.iter().map(|dir| &dir.path);
        for path in paths.chain(&affected).collect::<BTreeSet<_>>() {
            family.sample(
                &[("dir", &path.display().to_string())],
                u8::from(affected.contains(path)),
            );
        }
    }
    let name = "strandline_log_corrupt_segments";
    let help = "Local segments with a corrupt batch that is not repaired yet.";
    page.gauge(name, help)
        .set(log_dirs.health.corrupt.all().len());
    let name = "kafka_log_logflushstats_logflushrateandtimems";
    let help =
        "Time of a flush of appended records, which the records of several partitions share.";
    let family = page.family(name, MetricType::SUMMARY, help);
    family.times(&[], &log_dirs.flush_times);
    let name = "strandline_log_gathered_flushes_total";
    let help = "Flushes of busy topics that have waited for further appends.";
    page.counter(name, help).set(log_dirs.gathered_flushes());
    let name = "strandline_log_spare_bytes";
    let help = "Bytes of deleted segments that stay on this broker's disks until new segments are written over them.";
    let spare_bytes: u64 = partitions.iter().map(|p| p.old_bytes()).sum();
    page.gauge(name, help).set(spare_bytes);
    let mut local: BTreeMap<&str, u64> = BTreeMap::new();
    for partition in partitions {
        *local.entry(&partition.topic_partition.topic).or_default() +=
            partition.view().local_bytes();
    }
    let name = "strandline_local_log_size_bytes";
    let help = "Bytes of a topic's replicas on this broker's disks.";
    let family = page.gauge(name, help);
    for (topic, bytes) in local {
        family.sample(&[("topic", topic)], bytes);
    }
    if let Some(tier) = &broker.tier {
        render_outages(page, broker, tier);
    }
}

fn render_outages(page: &mut Page, broker: &Services, tier: &Tier) {
    let name = "strandline_log_dir_outage_tolerance_seconds";
    let help = "How long an outage of the object store a log directory can last at its write rate. Infinite while the logs would not grow, and NaN while the time is unknown.";
    let family = page.gauge(name, help);
    for disk in tier.outage_tolerances(&broker.node, &broker.partitions) {
        let seconds = match disk.seconds {
            Some(seconds) => seconds as f64,
            None if disk.is_unlimited => f64::INFINITY,
            None => f64::NAN,
        };
        family.sample(&[("dir", &disk.directory)], seconds);
    }
    let name = "strandline_log_evicted_unconfirmed_bytes_total";
    let help = "Bytes of uploaded segments that were evicted during an outage, without the object store's confirmation.";
    page.counter(name, help)
        .set(tier.eviction.unconfirmed_bytes());
}
