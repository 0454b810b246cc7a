//! Logger names of release 6b1f8dc, in which all of the server was the crate `strandline_broker`.
//! A former name still sets the level of the code that it covered.

const BROKER: &str = "strandline_broker";

/// Modules that log and exist no more, and their successors, without `strandline_`. The first
/// successor has most of the code.
#[rustfmt::skip]
const RENAMED: &[(&str, &[&str])] = &[
    ("::background_threads", &["node::runtime::background_threads"]),
    ("::cleaning", &["replica::cleaner"]),
    ("::cluster::fetcher", &["replica::fetcher"]),
    ("::cluster::isr", &["replica::alter_partition"]),
    ("::cluster::standing", &["replica::log_dir_monitor"]),
    ("::connection", &["broker::network::connection"]),
    ("::descriptors", &["node::runtime::descriptors"]),
    ("::disconnects", &["node::telemetry::disconnects"]),
    ("::founding", &["broker::server::founding"]),
    ("::http", &["broker::admin::http"]),
    ("::lag", &["broker::admin::lag"]),
    ("::listener", &["broker::network::acceptor"]),
    ("::metadata_place", &["broker::server::metadata_place"]),
    ("::partition", &["replica::partition"]),
    ("::quorum_options", &["broker::server::quorum_options"]),
    ("::retention", &["replica::retention"]),
    ("::security", &["node::security", "broker::admin::audit", "broker::network::reconfiguration"]),
    ("::security::audit", &["node::security::audit", "broker::admin::audit"]),
    ("::security::follow", &["broker::network::reconfiguration"]),
    ("::security::links", &["node::security::controllers"]),
    ("::stop", &["node::runtime::stop"]),
    ("::tier", &["broker::remote"]),
    ("::topic_creation", &["broker::cluster::topic_creator"]),
    ("::transactions", &["broker::coordinators::transactions"]),
];

/// Modules that still exist, and the parts that have left them.
const SPLIT: &[(&str, &[&str])] = &[
    ("", &["node", "replica"]),
    (
        "::cluster",
        &[
            "replica::alter_partition",
            "replica::connections",
            "replica::fetcher",
            "replica::leadership_check",
            "replica::log_dir_monitor",
        ],
    ),
];

/// The successors of a module that exists no more, or of one inside it.
fn successors(name: &str) -> impl Iterator<Item = String> {
    let inside = move |(former, places): &'static (&str, &[&str])| {
        let rest = name.strip_prefix(BROKER)?.strip_prefix(former)?;
        (rest.is_empty() || rest.starts_with("::")).then_some((rest, *places))
    };
    let closest = RENAMED
        .iter()
        .filter_map(inside)
        .min_by_key(|(rest, _)| rest.len());
    closest.into_iter().flat_map(|(rest, places)| {
        places
            .iter()
            .map(move |place| format!("strandline_{place}{rest}"))
    })
}

/// The present name of a logger whose module exists no more.
pub(super) fn renamed_to(name: &str) -> Option<String> {
    successors(name).next()
}

/// The other modules to which the level of the logger `name` applies.
pub(super) fn present_places(name: &str) -> impl Iterator<Item = String> {
    let split = SPLIT
        .iter()
        .filter(move |(module, _)| name.strip_prefix(BROKER) == Some(module));
    let parts = split.flat_map(|(_, parts)| *parts);
    successors(name).chain(parts.map(|part| format!("strandline_{part}")))
}

/// A filter in which the former name of a module also applies to its present place.
pub fn with_moved_modules(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',').map(str::trim) {
        let name = directive.split(['[', '=']).next().unwrap_or_default();
        let rest = directive.strip_prefix(name).unwrap_or_default();
        directives.extend(present_places(name).map(|place| place + rest));
    }
    // Of two directives for one module the later one counts.
    directives.push(filter.to_owned());
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_name_of_a_module_still_sets_its_level() {
        for (filter, added) in [
            (
                "info,strandline_broker::tiering=off,strandline_log=debug",
                "",
            ),
            (
                "strandline_broker=debug",
                "strandline_node=debug,strandline_replica=debug,",
            ),
            (
                "info,strandline_broker::tier=debug",
                "strandline_broker::remote=debug,",
            ),
            (
                "strandline_broker::partition::flusher",
                "strandline_replica::partition::flusher,",
            ),
            (
                "strandline_broker::cluster::isr=off",
                "strandline_replica::alter_partition=off,",
            ),
        ] {
            assert_eq!(with_moved_modules(filter), format!("{added}{filter}"));
        }
    }

    #[test]
    fn every_present_place_is_a_module() {
        let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for place in RENAMED.iter().chain(SPLIT).flat_map(|(_, places)| *places) {
            let (package, module) = place.split_once("::").unwrap_or((place, ""));
            let path = crates
                .join(package)
                .join("src")
                .join(module.replace("::", "/"));
            assert!(
                path.is_dir() || path.with_extension("rs").is_file(),
                "{place}"
            );
        }
    }
}
