//! Prints what a restore has recovered, and what it has not.

use strandline_broker::restore::{NameSource, OffsetRange, RestoreReport, RestoredTopic};

pub fn print_report(report: &RestoreReport) {
    match report.restore_point {
        Some(point) => {
            println!(
                "Restore point {}, taken at {}",
                point.id,
                super::time(point.time_ms)
            );
            report.topics.iter().for_each(print_summary);
        }
        None => report.topics.iter().for_each(print_topic),
    }
    if !report.unusable_objects.is_empty() {
        println!("\nUnusable objects (their records are restored where another object has them):");
    }
    for unusable in &report.unusable_objects {
        println!("  {}: {}", unusable.object, unusable.reason);
    }
    println!("\nNot recovered:");
    for kind in &report.not_recovered {
        println!("  - {kind}");
    }
    if report.restore_point.is_some() {
        println!(
            "\nThe topics are created once {} broker(s) are up.",
            report.brokers
        );
        if report.fewest_brokers < report.brokers {
            println!(
                "{} suffice if no further one comes for 30 s.",
                report.fewest_brokers
            );
        }
    } else {
        println!(
            "\nRestored topics have no retention limit and are not compacted. Set their retention.*, local.retention.* and cleanup.policy."
        );
        println!(
            "They get replication factor {}, once {} broker(s) are up.",
            report.replication_factor, report.brokers
        );
    }
    if report.read_only {
        println!("Read-only: the cluster never writes to the bucket, and retention stays paused.");
    } else if report.retention_paused {
        println!(
            "Retention stays paused until you run `strandline tier restore --finish` on the running cluster."
        );
    }
    for warning in &report.warnings {
        println!("warning: {warning}");
    }
    match &report.cluster_id {
        Some(id) => println!(
            "Restored as cluster {id}. Start this node, and all other nodes with empty directories."
        ),
        None => println!("Dry run: nothing was written."),
    }
}

fn print_summary(topic: &RestoredTopic) {
    let all = || topic.partitions.iter();
    println!(
        "Topic {}: {} partition(s), replication factor {}, {} offsets, {} remote segments, {} bytes to download",
        topic.topic,
        all().len(),
        topic.replication_factor,
        all()
            .map(|found| found.end_offset.saturating_sub(found.start_offset))
            .sum::<i64>(),
        all().map(|found| found.segments).sum::<usize>(),
        all().map(|found| found.tail_bytes).sum::<u64>()
    );
    for found in all() {
        if found.was_unavailable {
            println!(
                "  partition {} was unavailable, and ends at offset {}",
                found.partition, found.end_offset
            );
        }
        for lost in &found.lost {
            println!(
                "  partition {}: LOST: offsets {} to {}",
                found.partition, lost.first_offset, lost.last_offset
            );
        }
    }
}

fn print_topic(topic: &RestoredTopic) {
    println!(
        "Topic {} (id {}, or {})",
        topic.topic, topic.id, topic.kafka_id
    );
    if topic.name_source == NameSource::Id {
        let reason = topic
            .recorded_name
            .as_ref()
            .map(|name| format!("its name {name:?} is not available"));
        println!(
            "  {}; --name {}=NAME gives it one",
            reason.as_deref().unwrap_or("the bucket has no name for it"),
            topic.id
        );
    }
    if topic.was_compacted {
        println!("  was compacted at some time; set cleanup.policy again if it still should be");
    }
    for found in &topic.partitions {
        let newest = found
            .max_timestamp_ms
            .and_then(chrono::DateTime::from_timestamp_millis);
        println!(
            "  partition {}: start offset {}, end offset {}, {} segments, {} bytes{}",
            found.partition,
            found.start_offset,
            found.end_offset,
            found.segments,
            found.bytes,
            newest.map_or_default(|time| format!(", newest record {time}"))
        );
        for OffsetRange {
            first_offset,
            last_offset,
        } in &found.lost
        {
            println!("    LOST: offsets {first_offset} to {last_offset}");
        }
        for OffsetRange {
            first_offset,
            last_offset,
        } in &found.diverged
        {
            println!(
                "    left out: an earlier leader's records at offsets {first_offset} to {last_offset}, which a later leader has truncated"
            );
        }
    }
}
