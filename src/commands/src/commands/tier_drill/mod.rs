//! `strandline tier drill CONFIG`: a read-only restore into a temporary directory, a broker on
//! loopback, and a consumer. The drill exits with 1 if anything is unreadable, or was not checked.

mod reading;
mod throttling;

use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use serde::Serialize;
use strandline_broker::Server;
use strandline_broker::restore::{ListedPoint, RestoreOptions, restore};
use strandline_broker::settings::{PropertySource, Settings};
use strandline_metadata::recovery::{POINT_INTERVAL, POINT_KEY};
use strandline_tiering::store::is_throttling;
use tokio::signal::unix::{SignalKind, signal};

use self::reading::Findings;
use self::throttling::Throttling;

const STORE_PREFIX: &str = "strandline.remote.store.";

#[derive(clap::Args)]
pub struct TierDrill {
    /// A properties file of the cluster. Only its stores and its restore point key are used.
    config: PathBuf,
    /// A property that overrides the file and the environment.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// The parent of the temporary directory, which needs space for all tails. Default: TMPDIR.
    #[arg(long, value_name = "DIRECTORY")]
    temp_dir: Option<PathBuf>,
    /// Do not decrypt SCRAM users and dynamic passwords, and so need no key.
    #[arg(long)]
    without_secrets: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Default, Serialize)]
struct DrillReport {
    ok: bool,
    restore_point: Option<ListedPoint>,
    /// At the start of the drill.
    age_seconds: Option<f64>,
    duration_seconds: f64,
    #[serde(flatten)]
    findings: Findings,
}

pub async fn run(arguments: TierDrill) -> Result<(), String> {
    let began = Instant::now();
    let parent = arguments
        .temp_dir
        .clone()
        .unwrap_or_else(std::env::temp_dir);
    let directory = tempfile::Builder::new()
        .prefix("strandline-drill-")
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir_in(&parent)
        .map_err(|e| format!("--temp-dir {}: {e}", parent.display()))?;
    let settings = settings(&arguments, directory.path())?;
    let mut report = DrillReport::default();
    let mut server = None;
    let result = tokio::select! {
        result = Box::pin(drill(&arguments, settings, &mut server, &mut report)) => result,
        reason = interruption() => Err(reason),
    };
    if let Some(server) = server {
        server.shutdown().await;
    }
    match result {
        Err(error) if is_throttling(&error) => report.findings.unchecked = Some(error),
        result => report.findings.faults.extend(result.err()),
    }
    report.ok = report.findings.faults.is_empty() && report.findings.unchecked.is_none();
    report.duration_seconds = began.elapsed().as_secs_f64();
    super::print(&report, arguments.json, print_report)?;
    match (report.findings.faults.first(), &report.findings.unchecked) {
        (Some(fault), _) => Err(format!("the drill has failed: {fault}")),
        (None, Some(reason)) => Err(format!(
            "the drill is incomplete; run it again later: {reason}"
        )),
        (None, None) => Ok(()),
    }
}

/// Lets the drill remove its directory. Returns the reason for which the drill ends.
async fn interruption() -> String {
    let signals = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
    let (mut interrupt, mut terminate) = match signals {
        [Ok(interrupt), Ok(terminate)] => (interrupt, terminate),
        [Err(error), _] | [_, Err(error)] => return format!("no signal handlers: {error}"),
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    "interrupted by a signal".to_owned()
}

/// A single node in `directory`, with the stores of the operator's file.
fn settings(arguments: &TierDrill, directory: &Path) -> Result<Settings, String> {
    // A copy of a node's file may refer to secrets that this machine lacks.
    let is_needed = |key: &str| {
        let is_for_writes = key.ends_with(".create.bucket") || key.ends_with(".adopt");
        key == POINT_KEY
            || key.starts_with("config.providers")
            || key.starts_with(STORE_PREFIX) && !is_for_writes
    };
    let mut properties =
        super::load_properties_where(&arguments.config, &arguments.overrides, is_needed)?;
    let logs = directory.join("log");
    let cache = directory.join("cache").display().to_string();
    for (key, value) in [
        ("node.id", "1"),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("strandline.http.listener", ""),
        ("remote.log.storage.system.enable", "true"),
        ("strandline.remote.cache.dir", &cache),
        ("strandline.remote.cache.bytes", "0"),
        ("offsets.topic.replication.factor", "1"),
        ("log.cleaner.enable", "false"),
        (POINT_INTERVAL, "-1"),
    ] {
        properties.set(key.to_owned(), value.to_owned(), PropertySource::Override);
    }
    Settings::resolve_with_log_dir(&properties, Some(logs)).map_err(|e| e.to_string())
}

#[expect(
    clippy::disallowed_methods,
    reason = "compared with the time of the restore point"
)]
async fn drill(
    arguments: &TierDrill,
    settings: Settings,
    server: &mut Option<Server>,
    report: &mut DrillReport,
) -> Result<(), String> {
    let now = chrono::DateTime::<chrono::Utc>::from(SystemTime::now());
    let mut options = RestoreOptions::default();
    options.is_read_only = true;
    options.skips_secrets = arguments.without_secrets;
    options.brokers = Some(1);
    options.point = strandline_broker::restore::PointChoice::Time(i64::MAX);
    let restored = restore(&settings, &options, &|_, _| {}).await;
    let restored = restored.map_err(|e| e.to_string())?;
    report.restore_point = restored.restore_point;
    report.age_seconds = restored
        .restore_point
        .map(|point| now.timestamp_millis().saturating_sub(point.time_ms) as f64 / 1000.0);
    report.findings.faults.extend(
        restored
            .unusable_objects
            .iter()
            .map(|one| format!("{}: {}", one.object, one.reason)),
    );
    let warnings = restored
        .warnings
        .iter()
        .filter(|warning| !warning.contains("fewer replicas"));
    report.findings.warnings.extend(warnings.cloned());
    let started = server.insert(Server::start(settings).await.map_err(|e| e.to_string())?);
    let address = started
        .addresses()
        .first()
        .ok_or("no listener for clients")?
        .to_string();
    let throttling = Throttling::of(started.stores().cloned());
    report.findings.read(&address, &restored, throttling).await
}

fn print_report(report: &DrillReport) {
    let findings = &report.findings;
    if let Some((point, age)) = report.restore_point.zip(report.age_seconds) {
        println!(
            "Restore point {}, taken at {}; its age is {age:.0} s",
            point.id,
            super::time(point.time_ms)
        );
        println!(
            "Read {} bytes: the tails of {} partition(s), and {} sample(s) of {} remote segment(s)",
            findings.bytes, findings.partitions, findings.remote_samples, findings.remote_segments
        );
        println!(
            "Checked {} committed offset(s) of {} group(s)",
            findings.committed_offsets, findings.groups
        );
    }
    for warning in &findings.warnings {
        println!("warning: {warning}");
    }
    for fault in &findings.faults {
        println!("FAULT: {fault}");
    }
    if let Some(reason) = &findings.unchecked {
        println!("not checked: {reason}");
    }
    let verdict = match (report.ok, findings.faults.is_empty()) {
        (true, _) => "passed",
        (false, true) => "stopped",
        (false, false) => "failed",
    };
    println!(
        "The drill has {verdict} in {:.1} s.",
        report.duration_seconds
    );
}
