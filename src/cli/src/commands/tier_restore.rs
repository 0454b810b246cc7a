//! `strandline tier restore CONFIG`: prepares a controller's empty directories from the bucket, and
//! says what was recovered and what was not.

use std::path::PathBuf;

use indicatif::ProgressBar;
use strandline_broker::restore::{
    NameSource, OffsetRange, RestoreOptions, RestoreReport, RestoredTopic, restore,
};
use strandline_broker::settings::Properties;

#[derive(clap::Args)]
pub struct TierRestore {
    /// The properties file of one controller of the new cluster.
    config: PathBuf,
    /// A property that overrides the file and the environment.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// The name of the topic with this id. Default: the name in the bucket, or else the id.
    #[arg(long = "name", value_name = "ID=NAME", allow_hyphen_values = true)]
    names: Vec<String>,
    /// Create the topics when so many brokers are up. Default: the number of voters if this node is a broker too, and at
    /// least the replication factor.
    #[arg(long, value_name = "COUNT")]
    brokers: Option<u16>,
    /// The replication factor of all restored topics. Default: default.replication.factor.
    #[arg(long, value_name = "COUNT")]
    replication_factor: Option<u16>,
    /// A first user of the new cluster, written as for kafka-storage format.
    #[arg(long, value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
    /// Show what would be restored, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Take the prefix even if another cluster or another restore may still use it.
    #[arg(long)]
    force: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub async fn run(arguments: TierRestore) -> Result<(), String> {
    let overrides = super::parse_overrides(&arguments.overrides)?;
    let properties = Properties::load(Some(&arguments.config), super::environment(), &overrides)
        .map_err(|e| e.to_string())?;
    let settings = super::resolve(&properties)?;
    super::tell_oddities(&properties);
    let users = arguments
        .add_scram
        .iter()
        .map(|given| strandline_tools::first_user(given));
    let mut options = RestoreOptions::default();
    options.records = users
        .collect::<Result<_, _>>()
        .map_err(|failure| failure.stderr.unwrap_or_default())?;
    options.names = arguments.names;
    (options.brokers, options.replication_factor) =
        (arguments.brokers, arguments.replication_factor);
    (options.is_dry_run, options.is_forced) = (arguments.dry_run, arguments.force);

    let bar = ProgressBar::new(0);
    let progress = |done: usize, all: usize| {
        bar.set_length(all as u64);
        bar.set_position(done as u64);
    };
    let report = restore(&settings, &options, &progress).await;
    bar.finish_and_clear();
    let report = report.map_err(|e| e.to_string())?;
    if arguments.json {
        println!(
            "{}",
            serde_json::to_string(&report).map_err(|e| e.to_string())?
        );
    } else {
        print_report(&report);
    }
    Ok(())
}

fn print_report(report: &RestoreReport) {
    report.topics.iter().for_each(print_topic);
    if !report.unusable_objects.is_empty() {
        println!("\nUnusable objects (their records are restored where another object has them):");
    }
    for unusable in &report.unusable_objects {
        println!("  {}: {}", unusable.object, unusable.reason);
    }
    println!("\nNot recovered, because the bucket does not have them:");
    for kind in &report.not_recovered {
        println!("  - {kind}");
    }
    println!(
        "\nRestored topics have no retention limit and are not compacted. Set their retention.*, local.retention.* and cleanup.policy."
    );
    println!(
        "They get replication factor {}, once {} broker(s) are up.",
        report.replication_factor, report.brokers
    );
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
        println!("  was compacted; set cleanup.policy again");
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
            newest
                .map(|time| format!(", newest record {time}"))
                .unwrap_or_default()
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
