//! `strandline tier restore-points`: lists restore points, or takes one.

use std::path::PathBuf;

use strandline_broker::restore::{ListedPoint, PointList, list_restore_points};

use crate::http_get::Pages;

const ROUTE: &str = "/tier/restore-points";

#[derive(clap::Args)]
pub struct RestorePoints {
    /// A properties file that names the bucket. No cluster needs to run.
    #[arg(conflicts_with_all = ["http", "command_config", "create"])]
    config: Option<PathBuf>,
    /// A property that overrides the file and the environment.
    #[arg(long = "override", value_name = "KEY=VALUE", requires = "config")]
    overrides: Vec<String>,
    /// Take a restore point now, and list only that one. Exits with 1 if it is partial.
    #[arg(long)]
    create: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: RestorePoints) -> Result<(), String> {
    let mut created = None::<ListedPoint>;
    if arguments.create {
        created = Some(
            super::with_spinner(
                "taking a restore point",
                arguments.pages.call("POST", ROUTE, &[]),
            )
            .await?,
        );
    }
    let mut list: PointList = match &arguments.config {
        Some(config) => list_restore_points(&super::load(config, &arguments.overrides)?)
            .await
            .map_err(|e| e.to_string())?,
        None => arguments.pages.call("GET", ROUTE, &[]).await?,
    };
    if let Some(point) = created {
        list.restore_points = vec![point];
    }
    super::print(&list, arguments.json, |list| {
        println!("{:<14} {:<25} {:<9} BRANCH", "ID", "TIME", "STATE");
        for point in &list.restore_points {
            println!(
                "{:<14} {:<25} {:<9} {}",
                point.id,
                super::time(point.time_ms),
                if point.complete {
                    "complete"
                } else {
                    "partial"
                },
                point.branch
            );
        }
        for branch in &list.branches {
            let source = branch
                .restored_from
                .map(|id| format!(" from restore point {id}"));
            println!(
                "Branch {} is cluster {}, restored{}{}",
                branch.branch,
                branch.cluster_id,
                source.unwrap_or_default(),
                if branch.undone { ", and undone" } else { "" }
            );
        }
        if !list.superseded.is_empty() {
            println!(
                "{} further restore point(s) stay until `strandline tier restore --finish`",
                list.superseded.len()
            );
        }
        list.warnings
            .iter()
            .for_each(|warning| println!("warning: {warning}"));
    })?;
    created
        .filter(|point| !point.complete)
        .map_or(Ok(()), |point| {
            Err(format!("restore point {} is partial", point.id))
        })
}
