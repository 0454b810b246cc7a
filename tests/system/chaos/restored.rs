//! The loss of all disks after an upgrade. The bucket then has objects of both releases, and a
//! restore from it must bring back the same records and committed offsets.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::RECOVERY;
use crate::cluster::Cluster;
use crate::workload;

/// The request for a restore point comes from outside the node's network namespace.
const SETTINGS: &str = "
strandline.remote.restore.point.interval.ms=5000
strandline.http.anonymous.changes.enable=true
";

/// Starts the stopped cluster, and replaces it by a restored one. No client may run.
pub async fn lose_and_restore(cluster: &mut Cluster, binary: &Path) -> Result<(), String> {
    for id in cluster.all_ids() {
        let file = cluster.node_directory(id).join("server.properties");
        let text = fs::read_to_string(&file).map_err(|e| e.to_string())?;
        fs::write(file, text + SETTINGS).map_err(|e| e.to_string())?;
    }
    start(cluster).await?;
    let before = Contents::of(cluster, binary).await?;
    let http = cluster.http_address(1);
    let creating = ["tier", "restore-points", "--create", "--http", &http];
    command(binary, &creating).await?;

    for id in cluster.all_ids() {
        cluster.kill(id);
        cluster.wipe(id)?;
    }
    let controller = cluster.all_ids().into_iter().max().unwrap_or(1);
    let file = cluster.node_directory(controller).join("server.properties");
    command(binary, &["tier", "restore", &file.to_string_lossy()]).await?;
    start(cluster).await?;

    let after = Contents::of(cluster, binary).await?;
    if let Some(difference) = before.0.symmetric_difference(&after.0).next() {
        let side = if before.0.contains(difference) {
            "lost"
        } else {
            "added"
        };
        return Err(format!("the restore has {side} {difference}"));
    }
    println!("  {} records and offsets are restored", after.0.len());
    Ok(())
}

async fn start(cluster: &mut Cluster) -> Result<(), String> {
    for id in cluster.all_ids() {
        cluster.launch(id)?;
    }
    // A restored cluster is in sync before it has created its topics.
    let has_topic = async || cluster.controller_and_leader(workload::TOPIC).await.1;
    strandline_tests::within(RECOVERY, "the topic has a leader", has_topic).await?;
    cluster.wait_until_in_sync(RECOVERY).await.map(drop)
}

/// One line for each record of the workload, and for each committed offset of its group.
struct Contents(BTreeSet<String>);

impl Contents {
    async fn of(cluster: &Cluster, binary: &Path) -> Result<Self, String> {
        let bootstrap = cluster.bootstrap();
        let describing = [
            "kafka-consumer-groups",
            "--bootstrap-server",
            &bootstrap,
            "--describe",
            "--group",
            workload::GROUP,
        ];
        let described = command(binary, &describing).await?;
        let rows = described.lines().filter(|l| l.starts_with(workload::GROUP));
        let mut lines: BTreeSet<_> = rows.map(str::to_owned).collect();
        if lines.is_empty() {
            return Err(format!("the group has no committed offset: {described}"));
        }
        let reading = tokio::task::spawn_blocking(move || workload::read_all(&bootstrap, RECOVERY));
        let records = reading.await.map_err(|e| e.to_string())??;
        lines.extend(records.iter().map(|record| format!("{record:?}")));
        Ok(Self(lines))
    }
}

/// Runs `strandline`, and returns its output. The store serves from this process meanwhile.
async fn command(binary: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary);
    command.args(arguments).args(["--connection", "none"]);
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    let output = output.map_err(|e| e.to_string())?;
    let output = output.map_err(|e| e.to_string())?;
    let printed = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {printed}{error}", arguments.join(" ")));
    }
    Ok(printed.into_owned())
}
