//! Levels of this process's loggers at run time (`broker-loggers`).
//!
//! A logger is a module path, as `tracing` names its targets; `root` is the level of all that have none of their own. The
//! process that has installed a subscriber says how a change reaches it; without one (in tests) changes are only noted.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use strandline_types::sync::Mutex;
use tracing::level_filters::LevelFilter;

pub use super::moved_modules::with_moved_modules;
use super::moved_modules::{present_places, renamed_to};

pub const ROOT: &str = "root";
const LEVELS: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "OFF"];
/// Modules that always have a line in a description.
const KNOWN: [&str; 19] = [
    "strandline_api",
    "strandline_broker",
    "strandline_broker::api",
    "strandline_broker::cluster",
    "strandline_broker::network",
    "strandline_broker::partition",
    "strandline_broker::remote",
    "strandline_broker::tier",
    "strandline_cluster",
    "strandline_coordinator_runtime",
    "strandline_log",
    "strandline_node",
    "strandline_quorum",
    "strandline_remote",
    "strandline_replica",
    "strandline_replica::fetcher",
    "strandline_replica::partition",
    "strandline_services",
    "strandline_tiering",
];

type Install = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

struct Levels {
    set: BTreeMap<String, String>,
    install: Option<Install>,
}

fn shared() -> &'static Mutex<Levels> {
    static SHARED: OnceLock<Mutex<Levels>> = OnceLock::new();
    SHARED.get_or_init(|| {
        let set = BTreeMap::from([(ROOT.to_owned(), "INFO".to_owned())]);
        Mutex::new(Levels { set, install: None })
    })
}

/// Begins with the levels of a filter such as `info,openraft=off`; `install` takes a changed one into effect.
pub fn start(filter: &str, install: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) {
    let mut levels = shared().lock();
    for directive in filter.split(',').map(str::trim).filter(|d| !d.is_empty()) {
        let (name, level) = match directive.split_once('=') {
            Some(pair) => pair,
            None if directive.parse::<LevelFilter>().is_ok() => (ROOT, directive),
            None => (directive, "trace"),
        };
        levels.set.insert(name.to_owned(), level.to_uppercase());
    }
    levels.install = Some(Box::new(install));
}

/// Every logger with its level in effect.
pub fn levels() -> BTreeMap<String, String> {
    described(&shared().lock().set)
}

fn described(set: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut effective = BTreeMap::new();
    let mut shortest_first = Vec::from_iter(set);
    shortest_first.sort_by_key(|(name, _)| name.len());
    for (name, level) in shortest_first {
        effective.extend(present_places(name).map(|place| (place, level.clone())));
    }
    effective.extend(set.clone());
    let names = set.keys().map(String::as_str).chain(KNOWN);
    names
        .map(|name| {
            let place = renamed_to(name).unwrap_or_else(|| name.to_owned());
            let own = effective.get(&place).cloned();
            let level = own.unwrap_or_else(|| inherited(&effective, &place));
            (name.to_owned(), level)
        })
        .collect()
}

/// The level of the longest prefix of the name that has one, which is how `tracing` matches a target.
fn inherited(set: &BTreeMap<String, String>, name: &str) -> String {
    let prefixes = set.iter().filter(|(prefix, _)| name.starts_with(*prefix));
    let longest = prefixes.max_by_key(|(prefix, _)| prefix.len());
    let level = longest.map(|(_, level)| level).or_else(|| set.get(ROOT));
    level.cloned().unwrap_or_else(|| "INFO".into())
}

/// Whether changes (`None` takes a logger's own level away) could be made.
pub fn check(changes: &[(String, Option<String>)]) -> Result<(), String> {
    for (name, level) in changes {
        if name == ROOT && level.is_none() {
            return Err(format!(
                "Removing the log level of the {ROOT} logger is not allowed"
            ));
        }
        let legal = |l: &String| {
            LEVELS.contains(&l.to_uppercase().as_str()) || l.eq_ignore_ascii_case("FATAL")
        };
        if let Some(level) = level.as_ref().filter(|l| !legal(l)) {
            return Err(format!(
                "Cannot set the log level of {name} to {level} as it is not a supported log level. Valid log levels are {}",
                LEVELS.join(", ")
            ));
        }
        let path = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '.' | '$' | '-');
        if name.is_empty() || !name.chars().all(path) {
            return Err(format!("Logger {name} does not exist!"));
        }
    }
    Ok(())
}

/// Makes changes; they are in effect when this returns.
pub fn change(changes: Vec<(String, Option<String>)>) -> Result<(), String> {
    check(&changes)?;
    let mut levels = shared().lock();
    // A former name and the present one are one logger, whose last change counts.
    let present = |name: &str| renamed_to(name).unwrap_or_else(|| name.to_owned());
    let changes: BTreeMap<_, _> = changes
        .into_iter()
        .map(|(name, level)| (present(&name), (name, level)))
        .collect();
    let mut next = levels.set.clone();
    next.retain(|name, _| !changes.contains_key(&present(name)));
    for (name, level) in changes.into_values() {
        if let Some(level) = level.map(|level| level.to_uppercase()) {
            let is_fatal = level == "FATAL";
            next.insert(name, if is_fatal { "ERROR".into() } else { level });
        }
    }
    if let Some(install) = &levels.install {
        let directives: Vec<String> = next
            .iter()
            .map(|(name, level)| {
                if name == ROOT {
                    level.to_lowercase()
                } else {
                    format!("{name}={}", level.to_lowercase())
                }
            })
            .collect();
        install(&directives.join(","))?;
    }
    levels.set = next;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_name_and_the_present_one_show_the_level_in_effect() {
        let both = |set: &[(&str, &str)]| {
            let set = set.iter().map(|(n, l)| ((*n).to_owned(), (*l).to_owned()));
            let levels = described(&set.collect());
            ["strandline_broker::tier", "strandline_broker::remote"]
                .map(|name| levels[name].clone())
        };
        assert_eq!(both(&[("strandline_broker::tier", "DEBUG")]), ["DEBUG"; 2]);
        assert_eq!(both(&[("strandline_broker::remote", "WARN")]), ["WARN"; 2]);
        assert_eq!(both(&[("strandline", "TRACE")]), ["TRACE"; 2]);
        let contradicting = [
            ("strandline_broker::tier", "DEBUG"),
            ("strandline_broker::remote", "WARN"),
        ];
        assert_eq!(both(&contradicting), ["WARN"; 2]);
    }

    #[test]
    fn levels_are_inherited_checked_and_taken_away() {
        let set = |name: &str, level: Option<&str>| {
            change(vec![(name.to_owned(), level.map(str::to_owned))])
        };
        assert_eq!(levels()["strandline_broker::tier"], "INFO");
        set("strandline_broker", Some("debug")).unwrap();
        assert_eq!(levels()["strandline_broker::tier"], "DEBUG");
        assert_eq!(levels()["strandline_replica::partition"], "DEBUG");
        assert_eq!(levels()["strandline_log"], "INFO");
        assert!(set("strandline_broker", Some("LOUD")).is_err());
        assert!(set(ROOT, None).is_err());
        assert!(set("a b", Some("INFO")).is_err());
        set("strandline_broker", None).unwrap();
        assert_eq!(levels()["strandline_broker::tier"], "INFO");
        set("strandline_broker::tier", Some("trace")).unwrap();
        set("strandline_broker::remote", None).unwrap();
        assert_eq!(levels()["strandline_broker::tier"], "INFO");
    }
}
