//! One file per command.

pub mod authority;
pub mod check;
pub mod cluster;
pub(crate) mod connection;
pub mod debug_bundle;
pub mod demo;
pub mod dev;
pub mod health;
pub mod help_files;
mod joined_lines;
pub mod link;
#[doc(hidden)]
pub mod registry;
mod restore_report;
pub mod server;
pub mod tier_clone;
pub mod tier_cost;
pub mod tier_drill;
pub mod tier_measure;
pub mod tier_orphans;
pub mod tier_restore;
pub mod tier_restore_points;
pub mod tier_scrub;
pub mod tier_status;
pub mod tier_verify;
pub mod tools;
pub mod upgrade_status;

use std::ffi::OsString;
use std::path::Path;

use strandline_broker::Server;
use strandline_broker::settings::{Properties, PropertySource, Settings, key_of_variable};
use tokio_util::sync::CancellationToken;

use crate::service_manager;
use crate::stop_signal::StopSignal;

/// The properties of a file, with the environment and the overrides.
pub(crate) fn load_properties(config: &Path, overrides: &[String]) -> Result<Properties, String> {
    load_properties_where(config, overrides, |_| true)
}

fn load_properties_where(
    config: &Path,
    overrides: &[String],
    is_wanted: fn(&str) -> bool,
) -> Result<Properties, String> {
    let overrides = parse_overrides(overrides)?;
    Properties::load_where(Some(config), environment(), &overrides, is_wanted).map_err(|error| {
        let variables = environment().filter_map(|(name, _)| key_of_variable(&name));
        let replaced: Vec<_> = variables
            .chain(overrides.into_iter().map(|(key, _)| key))
            .collect();
        with_line(error.to_string(), config, |key| {
            !replaced.iter().any(|other| other == key)
        })
    })
}

/// An error includes the warnings about its key, such as that about quotes, which may explain it.
fn resolve(properties: &Properties, config: &Path) -> Result<Settings, String> {
    Settings::resolve(properties).map_err(|error| {
        let mut text = error.to_string();
        for (key, reason) in properties
            .warnings
            .iter()
            .filter_map(|w| w.split_once(": "))
        {
            if text.starts_with(&format!("{key}: ")) {
                text = format!("{text}; {reason}");
            }
        }
        with_line(text, config, |key| {
            matches!(properties.values.get(key), Some((_, PropertySource::File)))
        })
    })
}

/// Adds the place in the file to an error that begins with a key.
fn with_line(error: String, config: &Path, is_from_file: impl Fn(&str) -> bool) -> String {
    let key = error.split(": ").next().filter(|key| is_from_file(key));
    match key.and_then(|key| strandline_tools::place_of_property(config, key)) {
        Some(place) => format!("{error} ({place})"),
        None => error,
    }
}

/// The settings of a properties file, with the environment and the overrides.
fn load(config: &Path, overrides: &[String]) -> Result<Settings, String> {
    let properties = load_properties(config, overrides)?;
    resolve(&properties, config).inspect(|_| tell_oddities(&properties))
}

/// Prints a result as JSON, or for people.
fn print<T: serde::Serialize>(
    result: &T,
    json: bool,
    for_people: impl FnOnce(&T),
) -> Result<(), String> {
    if json {
        println!(
            "{}",
            serde_json::to_string(result).map_err(|e| e.to_string())?
        );
    } else {
        for_people(result);
    }
    Ok(())
}

/// RFC 3339, in UTC.
pub fn time(ms: i64) -> String {
    chrono::DateTime::from_timestamp_millis(ms).map_or_else(
        || ms.to_string(),
        |time| time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true),
    )
}

/// Shows on a terminal that `work` is in progress.
async fn with_spinner<T>(message: &'static str, work: impl Future<Output = T>) -> T {
    let spinner = indicatif::ProgressBar::new_spinner().with_message(message);
    spinner.enable_steady_tick(std::time::Duration::from_millis(100));
    let result = work.await;
    spinner.finish_and_clear();
    result
}

/// `KEY=VALUE` from the command line.
fn parse_overrides(overrides: &[String]) -> Result<Vec<(String, String)>, String> {
    overrides
        .iter()
        .map(|text| {
            let (key, value) = text.split_once('=').ok_or_else(|| {
                format!(
                    "--override {}: not KEY=VALUE",
                    text.split([':', ' ']).next().unwrap_or_default()
                )
            })?;
            Ok((key.trim().to_owned(), value.trim().to_owned()))
        })
        .collect()
}

/// The environment's variables; one that is no text sets no property.
fn environment() -> impl Iterator<Item = (String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text)
}

/// The CPUs and the memory that the defaults follow.
fn resources() -> String {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = strandline_platform::memory_limit();
    let memory = memory.map_or("none".to_owned(), |bytes| format!("{} MiB", bytes >> 20));
    format!("CPUs: {cpus}, memory limit: {memory}")
}

fn tell_oddities(properties: &Properties) {
    for warning in &properties.warnings {
        tracing::warn!("{warning}");
    }
}

/// Starts a server, and returns it with the token that a signal cancels. `None` if a signal has ended the start.
async fn start(
    settings: Settings,
    signal: Option<StopSignal>,
) -> Result<Option<(Server, CancellationToken)>, String> {
    let stop = signal.map_or_default(StopSignal::defer);
    let started = Server::start_unless(settings, &stop).await;
    let started = started.map_err(|e| e.to_string())?;
    if started.is_none() {
        tracing::info!("stopped cleanly during the start");
    }
    Ok(started.map(|server| (server, stop)))
}

/// Runs until `stop`, then stops cleanly; or until the process has lost its part in the cluster's metadata.
async fn serve(server: Server, stop: CancellationToken) -> Result<(), String> {
    service_manager::tell("READY=1");
    tokio::select! {
        () = stop.cancelled() => {}
        reason = server.failed() => {
            // Do not wait for flushes: other brokers lead, and the next start recovers.
            return Err(reason);
        }
    }
    tracing::info!("stopping");
    service_manager::tell("STOPPING=1");
    if !server.try_shutdown().await {
        return Err("stopped before the logs were closed, because a disk hangs or is slow; the next start recovers them".into());
    }
    tracing::info!("stopped cleanly");
    Ok(())
}
