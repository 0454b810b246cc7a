//! `strandline tier clone` and `tier undelete`: a new topic from a restore point.

use strandline_broker::restore::CloneReport;

use crate::http_get::Pages;

#[derive(clap::Args)]
pub struct TierClone {
    /// The topic whose records the new one gets.
    #[arg(long)]
    topic: String,
    /// The name of the new topic. Default: the name that the deleted topic had.
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Take the topic that had the name at this restore point.
    #[arg(long, value_name = "ID")]
    point: Option<u64>,
    /// Chooses among several topics that have had the name.
    #[arg(long, value_name = "ID")]
    topic_id: Option<String>,
    /// The retention.ms of the new topic, which applies at once: milliseconds, a duration such as 7d, or -1 for unlimited.
    /// Default: that of the source.
    #[arg(long, value_name = "MS", allow_negative_numbers = true, value_parser = strandline_metadata::config::quantity::parse_millis)]
    retention_ms: Option<i64>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(route: &str, arguments: TierClone) -> Result<(), String> {
    let point = arguments.point.map(|id| id.to_string());
    let retention_ms = arguments.retention_ms.map(|ms| ms.to_string());
    let parameters = [
        ("topic", Some(arguments.topic.as_str())),
        ("to", arguments.to.as_deref()),
        ("point", point.as_deref()),
        ("topic_id", arguments.topic_id.as_deref()),
        ("retention_ms", retention_ms.as_deref()),
    ];
    let report: CloneReport = super::with_spinner(
        "creating the topic from a restore point",
        arguments.pages.call("POST", route, &parameters),
    )
    .await?;
    super::print(&report, arguments.json, |report| {
        println!(
            "Created topic {} with the records that {} had at {} (restore point {}).",
            report.topic,
            arguments.topic,
            super::time(report.restore_point.time_ms),
            report.restore_point.id
        );
        println!(
            "{} partition(s), {} remote segment(s) shared, {} bytes downloaded. Groups have no committed offsets for it, and its retention applies at once (--retention-ms).",
            report.end_offsets.len(),
            report.shared_segments,
            report.downloaded_bytes
        );
        report
            .warnings
            .iter()
            .for_each(|warning| println!("warning: {warning}"));
    })
}
