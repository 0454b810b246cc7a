//! `strandline cluster status`.

use std::process::ExitCode;

use indicatif::HumanBytes;
use strandline_broker::operations::{
    ClusterHealth, ClusterPools, ClusterReport, ClusterStatus, ClusterStores, OutageTolerance,
    QuorumStatus,
};

use super::{balance, decommission};
use crate::commands::print;
use crate::commands::tier_status::duration;
use crate::http_get::Pages;

#[derive(clap::Args)]
pub struct Status {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: Status) -> Result<ExitCode, String> {
    let report: ClusterReport = arguments.pages.call("GET", "/cluster/status", &[]).await?;
    // 1 is an error of the command, and 2 one of its arguments.
    let (health, exit_status) = match report.status.health {
        ClusterHealth::Healthy => ("healthy", 0),
        ClusterHealth::Degraded => ("degraded", 3),
        ClusterHealth::Unavailable => ("partly unavailable", 4),
    };
    print(&report, arguments.json, |report| {
        let status = &report.status;
        let id = status.cluster_id.as_deref().unwrap_or("-");
        println!("Cluster {id} is {health}.");
        status
            .problems
            .iter()
            .for_each(|problem| println!("  {problem}"));
        print_brokers(status);
        print_summary(status);
        print_pools(report.pools.as_ref());
        print_stores(report.stores.as_ref());
        print_operations(status);
    })?;
    Ok(ExitCode::from(exit_status))
}

fn print_brokers(status: &ClusterStatus) {
    let bytes = |bytes: Option<u64>| bytes.map_or("-".to_owned(), |b| HumanBytes(b).to_string());
    println!(
        "\n{:<8} {:<9} {:>9} {:>8} {:>12} {:>12}  RACK",
        "BROKER", "STATE", "REPLICAS", "LEADERS", "LOCAL", "FREE"
    );
    for broker in &status.brokers {
        println!(
            "{:<8} {:<9} {:>9} {:>8} {:>12} {:>12}  {}",
            broker.id,
            broker.state,
            broker.replicas,
            broker.leaders,
            bytes(broker.local_bytes),
            bytes(broker.free_bytes),
            broker.rack.as_deref().unwrap_or("-").escape_debug()
        );
    }
}

fn print_summary(status: &ClusterStatus) {
    let quorum = status.quorum.as_ref();
    println!(
        "\nquorum         {}",
        quorum.map_or("no leader".to_owned(), quorum_line)
    );
    println!(
        "partitions     {}: {} under-replicated, {} below min.insync.replicas, {} offline",
        status.partitions,
        status.under_replicated_partitions,
        status.under_min_isr_partitions,
        status.offline_partitions
    );
    println!(
        "upload lag     {}, {} s",
        HumanBytes(status.copy_lag_bytes),
        status.copy_lag_ms / 1000
    );
    let age = status.restore_point_age_ms;
    let age = age.map_or("none".to_owned(), |ms| format!("{} s old", ms / 1000));
    println!("restore point  {age}");
}

fn print_pools(pools: Option<&ClusterPools>) {
    let Some(pools) = pools else {
        println!("pools          unknown: the broker that responded runs release 0.1.3 or older");
        return;
    };
    let count = pools.full.len();
    if pools.unreported.is_empty() {
        println!("pools          {count} full");
    } else {
        let ids = list(pools.unreported.iter().copied());
        println!("pools          {count} known to be full; unknown for broker(s) {ids}");
    }
    for pool in &pools.full {
        println!("  {pool}");
    }
}

fn list(ids: impl Iterator<Item = i32>) -> String {
    ids.map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}

fn print_stores(stores: Option<&ClusterStores>) {
    let Some(stores) = stores else {
        println!("store          unknown: the broker that responded runs an older release");
        return;
    };
    for status in &stores.checked {
        let working = list(status.working.iter().copied());
        let failing = list(status.failing.iter().map(|fault| fault.broker));
        let states = [("fails", failing), ("serves reads", working)].into_iter();
        let states: Vec<_> = states
            .filter(|(_, ids)| !ids.is_empty())
            .map(|(state, ids)| format!("{state} on broker(s) {ids}"))
            .collect();
        println!("store          {} {}", status.store, states.join("; "));
    }
    if stores.checked.is_empty() {
        return;
    }
    if !stores.unreported.is_empty() {
        let ids = list(stores.unreported.iter().copied());
        println!("store          unknown for broker(s) {ids}");
    }
    println!("store outage   the time that each disk can last:");
    for disk in &stores.disks {
        let time = tolerance(disk);
        println!("  broker {}, {}: {time}", disk.broker, disk.directory);
    }
}

fn tolerance(disk: &OutageTolerance) -> String {
    let time = match (disk.seconds, disk.write_bytes_per_second) {
        _ if disk.free_bytes == Some(0) => "none, because the disk is full".to_owned(),
        (Some(seconds), Some(rate)) => {
            let ms = i64::try_from(seconds)
                .unwrap_or(i64::MAX)
                .saturating_mul(1000);
            format!("{} at {}/s", duration(ms), HumanBytes(rate))
        }
        _ if disk.is_unlimited => "unlimited while no tiered topic is written".to_owned(),
        _ => "unknown".to_owned(),
    };
    match (&disk.obstacle, disk.evictable_bytes) {
        (Some(obstacle), _) => format!("{time}; no eviction: {obstacle}"),
        (None, Some(bytes)) => format!("{time}; {} can be evicted", HumanBytes(bytes)),
        (None, None) => time,
    }
}

fn print_operations(status: &ClusterStatus) {
    let decommissions = status.operations.decommissions.iter();
    let running = decommissions
        .filter(|p| !p.finished)
        .map(decommission::line);
    for line in running.chain(balance::line(&status.operations)) {
        println!("{line}");
    }
}

fn quorum_line(quorum: &QuorumStatus) -> String {
    let voters = quorum.voters.iter().map(|voter| {
        let note = if voter.reachable {
            ""
        } else {
            " (unreachable)"
        };
        format!("{}{note}", voter.id)
    });
    let voters = voters.collect::<Vec<_>>().join(", ");
    format!(
        "leader {} in epoch {}; voters {voters}",
        quorum.leader, quorum.epoch
    )
}
