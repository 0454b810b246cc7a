//! `strandline check CONFIG`: every effective value with its source, and whether the bucket answers.
//! On a terminal, a summary stands for the values.

use std::fmt;
use std::path::Path;

use strandline_broker::settings::{
    Properties, PropertySource, Settings, memory_defaults, open_stores,
};
use strandline_broker::{check_start, cluster_of, security_warnings};
use strandline_metadata::config::ConfigSource;
use strandline_metadata::config::keys;
use strandline_tiering::cost::PriceSheet;
use strandline_tiering::marker::{MarkerError, read_marker};
use strandline_tiering::store::{RemoteStore, store_setting};
use strandline_types::redact_setting;

use super::joined_lines::{HIDDEN, JoinedLines};
use super::tier_status::screen::{Detail, counted, grouped, some_of};

/// The kinds of warning about single properties that a summary shows.
const MAX_KINDS: usize = 6;

enum CheckError {
    /// A start would fail. The text hides the joined lines.
    Start(String),
    Strict {
        warnings: usize,
    },
}

impl fmt::Display for CheckError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(reason) => f.write_str(reason),
            Self::Strict { warnings } => write!(f, "{} (--strict)", counted(*warnings, "warning")),
        }
    }
}

/// With `strict`, every warning is an error.
pub async fn run(config: &Path, overrides: &[String], strict: bool) -> Result<(), String> {
    let reported = report(config, overrides, strict, Detail::of_stdout()).await;
    reported.map_err(|error| error.to_string())
}

/// `check --all`
pub(crate) async fn run_all(
    config: &Path,
    overrides: &[String],
    strict: bool,
) -> Result<(), String> {
    let reported = report(config, overrides, strict, Detail::All).await;
    reported.map_err(|error| error.to_string())
}

async fn report(
    config: &Path,
    overrides: &[String],
    strict: bool,
    detail: Detail,
) -> Result<(), CheckError> {
    let joined = JoinedLines::of_file(config);
    let checked = check(config, overrides, &joined, detail).await;
    match checked.map_err(|error| CheckError::Start(joined.hide(&error)))? {
        0 => println!("ok"),
        warnings if strict => return Err(CheckError::Strict { warnings }),
        warnings => println!("ok, but {}", counted(warnings, "warning")),
    }
    Ok(())
}

/// Returns the number of warnings.
async fn check(
    config: &Path,
    overrides: &[String],
    joined: &JoinedLines,
    detail: Detail,
) -> Result<usize, String> {
    let properties = super::load_properties(config, overrides)?;
    let settings = super::resolve(&properties, config)?;
    match detail {
        Detail::All => print_values(&properties, &settings, joined),
        Detail::Summary => println!(
            "settings: {} set, the others at their defaults (--all lists them)",
            properties.values.len()
        ),
    }
    println!("resources: {}", super::resources());
    let mut lines = check_start(&settings).map_err(|e| e.to_string())?;
    if detail == Detail::Summary {
        lines = with_directories_counted(lines);
    }
    for line in lines {
        println!("{}", joined.hide(&line));
    }
    PriceSheet::load(&settings.file()).map_err(|error| error.to_string())?;
    let security = security_warnings(&settings);
    if let Some(error) = security.iter().find(|warning| warning.is_error) {
        return Err(error.text.clone());
    }
    let mut warnings = Vec::new();
    // A container may have all its settings in the environment.
    if properties.values.is_empty() {
        warnings.push(format!("{} has no properties", config.display()));
    }
    match open_stores(&settings).await.map_err(|e| e.to_string())? {
        None if settings
            .file()
            .is_on(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE) =>
        {
            println!("tiered storage: on; only brokers use the store");
        }
        None => println!("tiered storage: off (remote.log.storage.system.enable)"),
        Some(store) => {
            for (id, store) in store.all() {
                let cluster_id = cluster_of(&settings);
                let checked = store.check_endpoint_variable(cluster_id.as_deref());
                checked.await.map_err(|e| e.of_any_store(id).to_string())?;
                let prepared = store.prepare().await;
                prepared.map_err(|e| e.of_any_store(id).to_string())?;
                let place = joined.hide(store.place());
                if store.deletes.are_denied() {
                    println!("tiered storage: {place} supports put, get, ranged get and list");
                    warnings.push(format!(
                        "{place} denies deletions, so the bucket grows and keeps deleted records"
                    ));
                } else {
                    println!(
                        "tiered storage: {place} supports put, get, ranged get, list and delete"
                    );
                }
                let owned = check_owner(id, store, &settings).await;
                owned.map_err(|e| e.to_string())?;
            }
        }
    }
    // At the end, where they are seen: there are hundreds of values.
    warnings.extend(settings.address_warning());
    warnings.extend(security.into_iter().map(|warning| warning.text));
    let of_properties = match detail {
        Detail::All => properties.warnings.clone(),
        Detail::Summary => grouped_by_reason(&properties.warnings),
    };
    for warning in of_properties.iter().chain(&warnings) {
        println!("warning: {}", joined.hide(warning));
    }
    Ok(properties.warnings.len() + warnings.len())
}

/// One line in place of those of several log directories.
fn with_directories_counted(lines: Vec<String>) -> Vec<String> {
    let (mut directories, others): (Vec<_>, Vec<_>) = lines
        .into_iter()
        .partition(|line| line.starts_with("log directory: "));
    let count = directories.len();
    if count > 1 {
        directories = vec![format!("log directories: all {count} can be written")];
    }
    [directories, others].concat()
}

/// One line for the properties that have the same warning. A rare warning is likelier to be a
/// mistake than a common one, so it comes first.
fn grouped_by_reason(warnings: &[String]) -> Vec<String> {
    let parts = warnings
        .iter()
        .map(|warning| match warning.split_once(": ") {
            Some((key, reason)) => (Some(key), reason),
            None => (None, warning.as_str()),
        });
    let mut groups = grouped(parts, |(_, reason)| (*reason).to_owned());
    // Kafka's files have many settings without effect, and those do no harm.
    groups.sort_by_key(|group| {
        let is_harmless = group
            .iter()
            .any(|(_, reason)| reason.starts_with("has no effect"));
        (is_harmless, group.len())
    });
    let shown = groups.iter().take(MAX_KINDS).filter_map(|group| {
        let (key, reason) = group.first()?;
        let keys = group
            .iter()
            .map(|(key, _)| key.unwrap_or_default().to_owned());
        Some(match key {
            Some(_) => format!("{}: {reason}", some_of(keys)),
            None => (*reason).to_owned(),
        })
    });
    let mut lines: Vec<_> = shown.collect();
    let hidden: usize = groups.iter().skip(MAX_KINDS).map(Vec::len).sum();
    if hidden > 0 {
        let hidden = counted(hidden, "more warning");
        lines.push(format!("and {hidden} about properties (--all lists them)"));
    }
    lines
}

enum OwnerError {
    Marker(MarkerError),
    OtherCluster {
        /// The setting and its value.
        prefix: String,
        owner: String,
        /// `None` if this node would found a cluster.
        own: Option<String>,
    },
}

impl fmt::Display for OwnerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Marker(error) => error.fmt(f),
            Self::OtherCluster { prefix, owner, own } => {
                write!(f, "{prefix}: it belongs to cluster {owner}, ")?;
                match own {
                    Some(own) => write!(f, "not to {own}"),
                    None => f.write_str("and this node would found a new one"),
                }
            }
        }
    }
}

/// Reports the owner of the prefix, and whether the log directories belong to the same cluster.
async fn check_owner(
    id: Option<&str>,
    store: &RemoteStore,
    settings: &Settings,
) -> Result<(), OwnerError> {
    let marker = read_marker(store).await.map_err(OwnerError::Marker)?;
    let Some(marker) = marker else {
        println!("tiered storage: no cluster has marked the prefix as its own yet");
        return Ok(());
    };
    let other_cluster = |own| OwnerError::OtherCluster {
        prefix: format!("{}: {}", store_setting(id, "url"), store.place()),
        owner: marker.cluster_id.clone(),
        own,
    };
    match cluster_of(settings) {
        Some(own) if own != marker.cluster_id => Err(other_cluster(Some(own))),
        None if founds_alone(settings) => Err(other_cluster(None)),
        _ => {
            println!(
                "tiered storage: the prefix belongs to cluster {} (store {})",
                marker.cluster_id, marker.store_id
            );
            Ok(())
        }
    }
}

/// Whether an empty node starts a cluster by itself, and adopts no prefix.
fn founds_alone(settings: &Settings) -> bool {
    let adopts = settings.file().is_set("strandline.remote.store.adopt");
    settings.founds_quorum && settings.voters.len() <= 1 && !adopts
}

fn print_values(properties: &Properties, settings: &Settings, joined: &JoinedLines) {
    let scaled = memory_defaults(&properties.to_map(), strandline_platform::memory_limit());
    for entry in settings.file().describe_all() {
        let source = match properties.values.get(&entry.def.name) {
            _ if scaled.contains_key(&entry.def.name) => "default for the memory limit",
            Some((_, PropertySource::File)) => "file",
            Some((_, PropertySource::Environment)) => "environment",
            Some((_, PropertySource::Override)) => "override",
            None if entry.source == ConfigSource::StaticBroker => "file, by a synonym",
            None => "default",
        };
        let value = match entry.value {
            Some(_) if entry.def.sensitive => HIDDEN.to_owned(),
            Some(value) if may_hold_secret(&value) || joined.are_in(&value) => HIDDEN.to_owned(),
            Some(value) => redact_setting(&entry.def.name, &value),
            None => "null".to_owned(),
        };
        println!("{}={value} ({source})", entry.def.name);
    }
}

/// A stray backslash may have appended a line with passwords to the value.
pub(super) fn may_hold_secret(value: &str) -> bool {
    let mut keys = ["password=", "jaas.config", "secret", ".key=", ".key.id="].into_iter();
    keys.any(|key| value.contains(key) && value.contains('='))
}
