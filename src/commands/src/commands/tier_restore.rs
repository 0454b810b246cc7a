//! `strandline tier restore CONFIG`: prepares a controller's empty directories from the bucket, and
//! says what was recovered and what was not.

use std::io::IsTerminal;
use std::path::PathBuf;

use indicatif::ProgressBar;
use strandline_broker::restore::{
    PointChoice, PointList, RestoreOptions, SupersededPoint, UndoReport, restore, undo,
};

use super::restore_report::print_report;
use crate::http_get::Pages;

const NAMED_POINTS: usize = 10;

#[derive(clap::Args)]
pub struct TierRestore {
    /// The properties file of one controller of the new cluster.
    #[arg(required_unless_present = "finish")]
    config: Option<PathBuf>,
    /// A property that overrides the file and the environment.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// The restore point with this id. Default: the newest complete one.
    #[arg(long, value_name = "ID", group = "source")]
    point: Option<u64>,
    /// The newest restore point that is not later than this time, such as 2026-05-01T12:00:00Z.
    #[arg(long, value_parser = crate::values::time, group = "source")]
    time: Option<i64>,
    /// Restore the remote segments alone, as from a bucket without restore points.
    #[arg(long, group = "source")]
    salvage: bool,
    /// Accept a restore point with unavailable partitions or lost bundles. Transactions may then be incomplete.
    #[arg(long)]
    allow_partial: bool,
    /// Leave out SCRAM users and dynamic passwords, if their key is lost.
    #[arg(long)]
    without_secrets: bool,
    /// For a drill: neither this command nor the restored cluster writes to the bucket.
    #[arg(long)]
    read_only: bool,
    /// Resume retention in the restored cluster, which must be running, and delete the restore points that it has left behind.
    #[arg(long, conflicts_with_all = ["source", "read_only"])]
    finish: bool,
    /// Give the prefix back to the cluster that had it before the last restore, and fence the restored cluster.
    #[arg(long, conflicts_with_all = ["source", "read_only", "finish", "allow_partial", "without_secrets", "names", "brokers", "replication_factor", "add_scram"])]
    undo: bool,
    /// For a salvage: the name of the topic with this id. Default: the name in the bucket, or else the id.
    #[arg(long = "name", value_name = "ID=NAME", allow_hyphen_values = true)]
    names: Vec<String>,
    /// Create the topics when so many brokers are up. Default: those of the restore point, as far as
    /// this configuration allows.
    #[arg(long, value_name = "COUNT")]
    brokers: Option<u16>,
    /// The replication factor of all restored topics. Default: each topic's own; in a salvage, default.replication.factor.
    #[arg(long, value_name = "COUNT")]
    replication_factor: Option<u16>,
    /// A first user of the new cluster, written as for kafka-storage format.
    #[arg(long, value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
    /// Show what would happen, and write nothing. Fails if it finds a reason for which the real command would stop.
    #[arg(long)]
    dry_run: bool,
    /// Take the prefix even if another cluster or another restore may still use it, or remote segments are missing.
    /// With --undo: accept the loss of the restored cluster's records. With --finish: do not ask.
    #[arg(long)]
    force: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: TierRestore) -> Result<(), String> {
    let Some(config) = arguments.config.as_deref().filter(|_| !arguments.finish) else {
        return finish(arguments).await;
    };
    let settings = super::load(config, &arguments.overrides)?;
    if !arguments.dry_run && !arguments.read_only && std::io::stderr().is_terminal() {
        let store = settings.file().get("strandline.remote.store.url");
        if let Some(url) = store.filter(|url| !url.is_empty()) {
            eprintln!(
                "This command changes the owner of {} (from {}).",
                strandline_types::redact_url(&url),
                config.display()
            );
        }
    }
    let users = arguments
        .add_scram
        .iter()
        .map(|given| strandline_tools::first_user(given));
    let mut options = RestoreOptions::default();
    options.records = users
        .collect::<Result<_, _>>()
        .map_err(|failure| failure.stderr.unwrap_or_default())?;
    options.names = arguments.names;
    let salvage = arguments.salvage.then_some(PointChoice::Salvage);
    options.point = arguments
        .point
        .map(PointChoice::Id)
        .or(arguments.time.map(PointChoice::Time))
        .or(salvage)
        .unwrap_or_default();
    options.allows_partial = arguments.allow_partial;
    options.skips_secrets = arguments.without_secrets;
    options.is_read_only = arguments.read_only;
    (options.brokers, options.replication_factor) =
        (arguments.brokers, arguments.replication_factor);
    (options.is_dry_run, options.is_forced) = (arguments.dry_run, arguments.force);
    if arguments.undo {
        let report = undo(&settings, &options).await.map_err(|e| e.to_string())?;
        super::print(&report, arguments.json, print_undo)?;
        return report.stop_reason.map_or(Ok(()), Err);
    }

    let bar = ProgressBar::new(0);
    let progress = |done: usize, all: usize| {
        if bar.is_finished() {
            bar.reset();
        }
        bar.set_length(all as u64);
        bar.set_position(done as u64);
        // A full bar would hide the lines about the wait for the old cluster.
        if done >= all {
            bar.finish_and_clear();
        }
    };
    let report = restore(&settings, &options, &progress).await;
    bar.finish_and_clear();
    let report = report.map_err(|e| e.to_string())?;
    super::print(&report, arguments.json, print_report)?;
    report.stop_reason.map_or(Ok(()), Err)
}

/// Without `--http`, a properties file gives the address.
async fn finish(mut arguments: TierRestore) -> Result<(), String> {
    if let Some(config) = arguments
        .config
        .as_deref()
        .filter(|_| arguments.pages.http.is_none())
    {
        let properties = super::load_properties(config, &arguments.overrides)?;
        arguments.pages.default_to_node(&properties)?;
    }
    let is_asked = std::io::stdin().is_terminal() && !arguments.json && !arguments.force;
    if arguments.dry_run || is_asked {
        let list: PointList = arguments
            .pages
            .call("GET", "/tier/restore-points", &[])
            .await?;
        if arguments.dry_run {
            let report = serde_json::json!({"deleted_restore_points": list.superseded});
            return super::print(&report, arguments.json, |_| {
                println!("--finish would delete {}.", describe(&list.superseded));
            });
        }
        if !list.superseded.is_empty() {
            confirm(&format!(
                "This deletes {}. Continue?",
                describe(&list.superseded)
            ))?;
        }
    }
    let response: Finished = arguments
        .pages
        .call("POST", "/tier/restore/finish", &[])
        .await?;
    super::print(&response, arguments.json, |response| {
        if response.was_paused {
            println!(
                "The restore is finished, and retention resumes. The cluster deletes {}.",
                describe(&response.deleted_restore_points)
            );
        } else {
            println!("No restore is in progress, and retention is not paused.");
        }
    })
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Finished {
    was_paused: bool,
    #[serde(default)]
    deleted_restore_points: Vec<SupersededPoint>,
}

fn describe(superseded: &[SupersededPoint]) -> String {
    let name = |point: &SupersededPoint| format!("{} ({})", point.id, super::time(point.time_ms));
    let points = match superseded {
        [] => return "no restore point ahead of its retention".to_owned(),
        [first, .., last] if superseded.len() > NAMED_POINTS => {
            format!("from {} to {}", name(first), name(last))
        }
        all => all.iter().map(name).collect::<Vec<_>>().join(", "),
    };
    format!(
        "{} restore point(s) that the restore has left behind, and the records that only they have: {points}",
        superseded.len()
    )
}

fn confirm(question: &str) -> Result<(), String> {
    eprint!("{question} [y/N] ");
    let mut line = String::new();
    std::io::stdin()
        .read_line(&mut line)
        .map_err(|e| e.to_string())?;
    let is_accepted = ["y", "yes"].contains(&line.trim().to_lowercase().as_str());
    is_accepted
        .then_some(())
        .ok_or_else(|| "nothing was changed".to_owned())
}

fn print_undo(report: &UndoReport) {
    for loss in &report.losses {
        println!("warning: {loss}");
    }
    let (old, new) = (&report.cluster_id, &report.fenced_cluster_id);
    if report.undone {
        println!(
            "Cluster {old} has the prefix again. Start its nodes; those that run resume by themselves.\n\
             Cluster {new} is fenced. Stop it; `strandline tier orphans` lists its objects."
        );
    } else if report.stop_reason.is_some() {
        println!(
            "Dry run: only with --force would cluster {old} get the prefix back from cluster {new}."
        );
    } else {
        println!("Dry run: cluster {old} would get the prefix back from cluster {new}.");
    }
}
