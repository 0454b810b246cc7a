//! The requests to the object store, the distance of the cold tier from the logs, and the cache of cold records.

use std::collections::BTreeMap;

use strandline_tiering::meter::Operation;

use super::page::Page;
use strandline_remote::Tier;

pub(super) fn render(page: &mut Page, tier: &Tier) {
    let name = "strandline_remote_requests_total";
    let help = "Requests to the object store.";
    let family = page.counter(name, help);
    for operation in Operation::ALL {
        let (ok, error, _) = tier.store.meter.read(operation);
        for (result, count) in [("ok", ok), ("error", error)] {
            let labels = [("op", operation.name()), ("result", result)];
            family.sample(&labels, count);
        }
    }
    let name = "strandline_remote_bytes_total";
    let help = "Bytes moved to and from the object store.";
    let family = page.counter(name, help);
    for operation in Operation::ALL {
        let labels = [("op", operation.name())];
        family.sample(&labels, tier.store.meter.read(operation).2);
    }
    let name = "strandline_remote_read_limit_bytes_per_second";
    let help = "The rate to which remote reads are slowed to protect produce latency; 0 while there is no limit.";
    page.gauge(name, help)
        .set(tier.governor.limit().unwrap_or(0.0).round());
    let mut topics: BTreeMap<String, (u64, f64, u64)> = BTreeMap::new();
    for status in tier.status.all().into_iter().filter(|s| s.leads) {
        let sums = topics.entry(status.topic).or_default();
        sums.0 += status.copy_lag_bytes;
        sums.1 = sums.1.max(status.copy_lag_ms as f64 / 1000.0);
        sums.2 += status.remote_bytes;
    }
    let name = "strandline_remote_copy_lag_bytes";
    let help = "Sealed bytes that are not in remote storage yet.";
    let family = page.gauge(name, help);
    for (topic, sums) in &topics {
        family.sample(&[("topic", topic)], sums.0);
    }
    let name = "strandline_remote_copy_lag_seconds";
    let help = "Age of the oldest sealed segment that is not in remote storage yet.";
    let family = page.gauge(name, help);
    for (topic, sums) in &topics {
        family.sample(&[("topic", topic)], sums.1);
    }
    let name = "strandline_remote_log_size_bytes";
    let help = "Readable bytes in remote storage, of the partitions that this broker leads.";
    let family = page.gauge(name, help);
    for (topic, sums) in &topics {
        family.sample(&[("topic", topic)], sums.2);
    }
    let reads = tier.reader.cache.read_stats();
    let name = "strandline_remote_read_ahead_bytes";
    let help = "Memory of remote records that are being downloaded or wait for their fetch.";
    page.gauge(name, help).set(tier.streams.held_bytes());
    let stats = tier.reader.cache.stats();
    for (name, help, value) in [
        (
            "strandline_remote_cache_disk_read_bytes_total",
            "Bytes read from the disk cache.",
            &reads.disk_bytes,
        ),
        (
            "strandline_remote_hedged_requests_total",
            "Slow GETs that were sent a second time.",
            &reads.hedged_requests,
        ),
        (
            "strandline_remote_read_ahead_revocations_total",
            "Times that the read-ahead of a partition was dropped for other readers.",
            &reads.revoked_streams,
        ),
        (
            "strandline_remote_cache_hits_total",
            "Chunks found in memory or on the cache disk.",
            &stats.hits,
        ),
        (
            "strandline_remote_cache_misses_total",
            "Chunks fetched from the bucket.",
            &stats.misses,
        ),
        (
            "strandline_remote_cache_evictions_total",
            "Chunks evicted from the memory cache.",
            &stats.evictions,
        ),
        (
            "strandline_remote_damaged_answers_total",
            "Responses of the object store with a checksum mismatch; each request was retried.",
            &stats.damaged,
        ),
        (
            "strandline_remote_failed_reads_total",
            "Remote reads that failed.",
            &tier.failed_reads,
        ),
        (
            "strandline_remote_failed_steps_total",
            "Steps of copying, deleting and retention that failed and are tried again.",
            &tier.failed_steps,
        ),
        (
            "strandline_remote_compaction_rounds_total",
            "Rounds of remote compaction.",
            &tier.rewrites.rounds,
        ),
        (
            "strandline_remote_compaction_written_bytes_total",
            "Bytes of segments that remote compaction has written.",
            &tier.rewrites.compacted_bytes,
        ),
        (
            "strandline_remote_merged_bytes_total",
            "Bytes of bundled segments that were merged or moved.",
            &tier.rewrites.merged_bytes,
        ),
        (
            "strandline_remote_converted_bytes_total",
            "Bytes of segments that were written to change their format, or to merge or trim Parquet files.",
            &tier.converted_bytes,
        ),
        (
            "strandline_remote_parquet_input_bytes_total",
            "Bytes of plain segments that were encoded as Parquet.",
            &tier.encoders.stats.segment_bytes,
        ),
        (
            "strandline_remote_parquet_output_bytes_total",
            "Bytes of the Parquet files that they became.",
            &tier.encoders.stats.parquet_bytes,
        ),
        (
            "strandline_remote_parquet_differing_blocks_total",
            "Parquet blocks that differed from their records after decoding, and were stored without rows.",
            &tier.encoders.stats.differing_blocks,
        ),
        (
            "strandline_remote_parquet_omitted_batches_total",
            "Batches that are stored in a Parquet file without rows, and so are missing in their table.",
            &tier.encoders.stats.omitted_batches,
        ),
        (
            "strandline_log_evicted_bytes_total",
            "Bytes of uploaded segments that left a filling disk before their local retention.",
            &tier.eviction.evicted_bytes,
        ),
    ] {
        page.counter(name, help).set(value);
    }
}
