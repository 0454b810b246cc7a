//! `strandline tier clone` and `tier undelete`: a new topic from a restore point.

use strandline_broker::restore::CloneReport;

use crate::http_get::Pages;

#[derive(clap::Args)]
pub struct TierClone {
    /// The topic whose records the new one gets.
    #[arg(long)]
    topic: String,
    /// The name of the new topic. An undeleted topic keeps its name by default.
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(route: &str, arguments: TierClone) -> Result<(), String> {
    let names = [
        ("topic", Some(arguments.topic.as_str())),
        ("to", arguments.to.as_deref()),
    ];
    let report: CloneReport = super::with_spinner(
        "creating the topic from a restore point",
        arguments.pages.call("POST", route, &names),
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
            "{} partition(s), {} remote segment(s) shared, {} bytes downloaded. Groups have no committed offsets for it.",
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
