//! `strandline tier cost`: dollars a month for each topic.

use std::path::PathBuf;

use indicatif::DecimalBytes;
use strandline_broker::is_worth_advice;
use strandline_tiering::cost::{CostReport, MeasuredUsage, TopicCost, WhatIf};

use super::tier_status::{aligned, duration};
use crate::http_get::Pages;

/// Below this period, the report warns of its rates.
const SHORT_PERIOD_SECONDS: f64 = 7.0 * 86_400.0;

#[derive(clap::Args)]
pub struct TierCost {
    /// Only this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Price other settings, and change nothing: retention.ms, retention.bytes, local.retention.ms,
    /// local.retention.bytes, segment.ms, segment.bytes, remote.storage.enable, strandline.relay.enable,
    /// strandline.remote.format, strandline.remote.storage.class.
    #[arg(long, value_name = "KEY=VALUE,…", value_parser = WhatIf::from_pairs)]
    what_if: Option<WhatIf>,
    /// A JSON file whose entries replace those of the broker's price sheet.
    #[arg(long, value_name = "FILE")]
    prices: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: TierCost) -> Result<(), String> {
    let mut query = Vec::new();
    if arguments
        .what_if
        .as_ref()
        .is_some_and(WhatIf::needs_samples)
    {
        query = vec![
            ("sample", Some("true")),
            ("topic", arguments.topic.as_deref()),
        ];
    }
    let measured = measure(&arguments.pages, &query).await;
    let mut measured = measured.map_err(|errors| errors.join("; "))?;
    if let Some(path) = &arguments.prices {
        let prices = measured.usage.prices.overridden_by(path);
        measured.usage.prices = prices.map_err(|reason| format!("--prices {reason}"))?;
    }
    let report = CostReport::compute(
        &measured,
        arguments.topic.as_deref(),
        arguments.what_if.unwrap_or_default(),
    )
    .map_err(|error| error.to_string())?;
    super::print(&report, arguments.json, print_report)
}

/// Asks the first broker that responds. Fails with the error of each.
async fn measure(
    pages: &Pages,
    query: &[(&str, Option<&str>)],
) -> Result<MeasuredUsage, Vec<String>> {
    let mut errors = Vec::new();
    for address in std::iter::once(pages.first_address()).chain(pages.addresses().skip(1)) {
        match pages.call_at(address, "GET", "/tier/usage", query).await {
            Err(error) => errors.push(error),
            Ok(usage) => return Ok(usage),
        }
    }
    Err(errors)
}

fn print_report(report: &CostReport) {
    println!(
        "US dollars a month. Prices: {} ({}).",
        report.prices_date, report.prices_source
    );
    println!(
        "The next month, at the steady rates of a period of {}. A burst counts once.",
        duration((report.period_seconds * 1000.0) as i64)
    );
    if report.period_seconds < SHORT_PERIOD_SECONDS {
        println!(
            "The period is under a week, so a nightly job or a daily rhythm may be missing from the rates."
        );
    }
    report
        .missing
        .iter()
        .for_each(|reason| println!("warning: the report is partial: {reason}"));
    if report.has_failing_uploads() {
        println!(
            "warning: {} of {} PUT-class requests failed. They are priced, and no savings are suggested; see `strandline tier status`.",
            report.failed_put_requests, report.put_requests
        );
    }
    println!();
    aligned(&rows(report)).for_each(|line| println!("{}", line.trim_end()));
    println!("\nPROJECTED is the total once the topic has filled its retention, or after a year.");
    if report.other_dollars_per_month > 0.0 {
        println!("(no topic) has deleted topics, and the metadata in restore points.");
    }
    let relayed: f64 = report
        .topics
        .iter()
        .map(|topic| topic.relay_saving_dollars_per_month)
        .sum();
    if relayed.abs() >= 0.005 {
        let effect = if relayed > 0.0 {
            format!("saves ${relayed:.2} after its requests")
        } else {
            format!("costs ${:.2} more than it saves", -relayed)
        };
        println!("The relay {effect}, and adds about 300 ms to each produce request.");
    }
    report
        .relay_notes
        .iter()
        .for_each(|note| println!("warning: {note}"));
    for note in &report.format_notes {
        println!("note: {note}.");
    }
    let savings = report.savings.iter().filter(|one| is_worth_advice(one));
    let savings: Vec<_> = savings.collect();
    if !report.what_if.is_empty() {
        let total = |amount: fn(&TopicCost) -> f64| {
            dollars(report.other_dollars_per_month + report.topics.iter().map(amount).sum::<f64>())
        };
        println!(
            "The table has the settings of --what-if: {} instead of {}, and projected {} instead of {}. Nothing was changed.",
            total(|topic| topic.dollars_per_month),
            total(|topic| topic.current_dollars_per_month),
            total(|topic| topic.projected_dollars_per_month),
            total(|topic| topic.current_projected_dollars_per_month)
        );
    } else if !savings.is_empty() {
        println!("\nThe largest projected savings, each on its own:");
        for saving in savings {
            println!(
                "  ${} on {}: {}\n    {}",
                dollars(saving.dollars_per_month),
                saving.topic,
                saving.effect,
                saving.command
            );
        }
    }
}

fn rows(report: &CostReport) -> Vec<Vec<String>> {
    let head = [
        "TOPIC",
        "REMOTE BYTES",
        "LOCAL DISK",
        "REMOTE STORAGE",
        "REQUESTS",
        "RESTORE POINTS",
        "CROSS-ZONE",
        "TOTAL",
        "WITHOUT TIERING",
        "PROJECTED",
    ];
    let row = |name: &str, bytes: u64, amounts: &[f64]| {
        [name.to_owned(), DecimalBytes(bytes).to_string()]
            .into_iter()
            .chain(amounts.iter().copied().map(dollars))
            .collect()
    };
    let other = report.other_dollars_per_month;
    let (mut rows, mut sums) = (
        vec![head.map(str::to_owned).to_vec()],
        [0.0, 0.0, 0.0, 0.0, 0.0, other, 0.0, other],
    );
    for topic in &report.topics {
        let amounts = [
            topic.dollars.parts().as_slice(),
            &[
                topic.dollars_per_month,
                topic.dollars_per_month_without_tiering,
                topic.projected_dollars_per_month,
            ],
        ]
        .concat();
        sums.iter_mut()
            .zip(&amounts)
            .for_each(|(sum, amount)| *sum += amount);
        rows.push(row(&topic.topic, topic.remote_bytes, &amounts));
    }
    if other > 0.0 {
        rows.push(
            [
                "(no topic)",
                "",
                "",
                "",
                "",
                "",
                "",
                &dollars(other),
                "",
                &dollars(other),
            ]
            .map(str::to_owned)
            .to_vec(),
        );
    }
    rows.push(row(
        "(total)",
        report
            .topics
            .iter()
            .map(|topic| topic.remote_bytes)
            .fold(0, u64::saturating_add),
        &sums,
    ));
    rows
}

fn dollars(amount: f64) -> String {
    if amount > 0.0 && amount < 0.01 {
        "<0.01".to_owned()
    } else {
        format!("{amount:.2}")
    }
}
