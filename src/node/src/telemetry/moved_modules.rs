//! The logger names of earlier releases. A former name still sets the level of the code that it covered.
//!
//! In releases 0.1.1 and 0.1.2, all of the server was the crate `strandline_broker`. [`RENAMED`] and
//! [`SPLIT`] lead from those names to the modules of 0.1.3, and [`MOVED`] to the present ones.

const BROKER: &str = "strandline_broker";

/// Modules that log and exist no more, and their successors, without `strandline_`. The first
/// successor has most of the code.
#[rustfmt::skip]
const RENAMED: &[(&str, &[&str])] = &[
    ("::api", &["api"]),
    ("::background_threads", &["node::runtime::background_threads"]),
    ("::balancing", &["services::balancing"]),
    ("::cleaning", &["replica::cleaner"]),
    ("::cluster", &["services::cluster"]),
    ("::cluster::fetcher", &["replica::fetcher"]),
    ("::cluster::isr", &["replica::alter_partition"]),
    ("::cluster::standing", &["replica::log_dir_monitor"]),
    ("::connection", &["broker::network::connection"]),
    ("::coordinators", &["services::coordinators"]),
    ("::descriptors", &["node::runtime::descriptors"]),
    ("::disconnects", &["node::telemetry::disconnects"]),
    ("::founding", &["broker::server::founding"]),
    ("::http", &["broker::admin::http"]),
    ("::lag", &["broker::admin::lag"]),
    ("::listener", &["broker::network::acceptor"]),
    ("::metadata_place", &["broker::server::metadata_place"]),
    ("::partition", &["replica::partition"]),
    ("::quorum_options", &["broker::server::quorum_options"]),
    ("::recovery", &["remote::restore_point", "remote::clone", "remote::scrub"]),
    ("::recovery::bundles", &["remote::restore_point::tail_bundles"]),
    ("::recovery::cloning", &["remote::clone::cloning"]),
    ("::recovery::scrub", &["remote::scrub"]),
    ("::remote", &["remote"]),
    ("::remote::collecting", &["remote::garbage::collecting"]),
    ("::remote::executor", &["remote::upload::executor"]),
    ("::remote::passes", &["remote::upload::passes"]),
    ("::remote::rewrite", &["remote::compaction"]),
    ("::remote::rewrite::compaction", &["remote::compaction::rounds"]),
    ("::remote::sections", &["remote::upload::sections"]),
    ("::remote::state", &["remote::read::state"]),
    ("::remote::sweeping", &["remote::garbage::orphans"]),
    ("::remote::takeover", &["remote::upload::takeover"]),
    ("::retention", &["replica::retention"]),
    ("::security", &["node::security", "broker::admin::audit", "broker::network::reconfiguration"]),
    ("::security::audit", &["node::security::audit", "broker::admin::audit"]),
    ("::security::follow", &["broker::network::reconfiguration"]),
    ("::security::links", &["node::security::controllers"]),
    ("::stop", &["node::runtime::stop"]),
    ("::topic_creation", &["services::cluster::topic_creator"]),
    ("::transactions", &["services::coordinators::transactions"]),
];

/// Modules that have lost parts, and those parts.
const SPLIT: &[(&str, &[&str])] = &[
    ("", &["api", "node", "remote", "replica", "services"]),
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

/// Modules of release 0.1.3 that log, and their present places, without `strandline_`.
#[rustfmt::skip]
const MOVED: &[(&str, &str)] = &[
    ("api::fetch::cold", "api::fetch::remote"),
    ("quorum::forming", "quorum::initialization"),
    ("quorum::link", "quorum::connection"),
    ("remote::clone", "remote::backup::clone"),
    ("remote::garbage::collecting", "remote::garbage_collection"),
    ("remote::garbage::orphans", "remote::orphans"),
    ("remote::garbage::restore_points", "remote::backup::restore_point::expiry"),
    ("remote::restore", "remote::backup::restore"),
    ("remote::restore_point", "remote::backup::restore_point"),
    ("remote::scrub", "remote::backup::scrub"),
    ("replica::fetcher::answer", "replica::fetcher::response"),
    ("services::balancing", "cluster::balancing"),
    ("services::cluster", "cluster::membership"),
    ("services::coordinators", "coordinator_runtime"),
    ("services::coordinators::end_offsets", "coordinator_runtime::groups::end_offsets"),
    ("services::coordinators::full", "coordinator_runtime::groups::memory_warning"),
    ("services::coordinators::replay", "coordinator_runtime::runtime::replay"),
    ("services::coordinators::task", "coordinator_runtime::runtime::task"),
    ("tiering::cache", "tiering::read::cache"),
];

/// Modules of release 0.1.3 that still exist, and modules that have some of their lines now.
const SHRUNK: &[(&str, &str)] = &[
    ("replica::partition::owned", "replica::partition::append"),
    (
        "replica::partition::removal",
        "replica::partition::unlinker",
    ),
    (
        "replica::partition::unsaved",
        "replica::partition::unlinker",
    ),
];

/// The rest of `name`, if it is `module` or lies inside it.
fn rest_inside<'n>(name: &'n str, module: &str) -> Option<&'n str> {
    name.strip_prefix(module)
        .filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The present place of a module of 0.1.3, if it has moved.
fn moved_to(name: &str) -> Option<String> {
    let name = name.strip_prefix("strandline_")?;
    let matches = MOVED
        .iter()
        .filter_map(|(former, place)| Some((rest_inside(name, former)?, place)));
    let (rest, place) = matches.min_by_key(|(rest, _)| rest.len())?;
    Some(format!("strandline_{place}{rest}"))
}

/// The present places of a module of 0.1.3 and of its parts. None of them lies inside another.
fn places_of(name: &str) -> Vec<String> {
    let mut places = vec![moved_to(name).unwrap_or_else(|| name.to_owned())];
    for (former, place) in MOVED.iter().chain(SHRUNK) {
        let place = format!("strandline_{place}");
        if rest_inside(&format!("strandline_{former}"), name).is_some()
            && places
                .iter()
                .all(|known| rest_inside(&place, known).is_none())
        {
            places.push(place);
        }
    }
    places
}

/// The successors in 0.1.3 of a module that exists no more, or of one inside it.
fn successors(name: &str) -> impl Iterator<Item = String> {
    // The module `tier` was renamed twice.
    let name = name.replace("_broker::tier", "_broker::remote");
    let inside = |(former, places): &'static (&str, &[&str])| {
        let rest = rest_inside(name.strip_prefix(BROKER)?, former)?;
        Some((rest.to_owned(), *places))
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
    let successor = successors(name).next();
    moved_to(successor.as_deref().unwrap_or(name)).or(successor)
}

/// The other modules to which the level of the logger `name` applies.
pub(super) fn present_places(name: &str) -> impl Iterator<Item = String> {
    let split = SPLIT
        .iter()
        .filter(move |(module, _)| name.strip_prefix(BROKER) == Some(module));
    let parts = split.flat_map(|(_, parts)| *parts);
    let released = std::iter::once(name.to_owned())
        .chain(successors(name))
        .chain(parts.map(|part| format!("strandline_{part}")));
    released
        .flat_map(|module| places_of(&module))
        .filter(move |place| place != name)
}

/// A filter in which the former name of a module also applies to its present place.
pub fn with_moved_modules(filter: &str) -> String {
    let mut named: Vec<_> = filter
        .split(',')
        .map(str::trim)
        .map(|directive| {
            (
                directive.split(['[', '=']).next().unwrap_or_default(),
                directive,
            )
        })
        .collect();
    // Two former names may lead to one place, and the longer name then counts.
    named.sort_by_key(|(name, _)| name.len());
    let mut directives = Vec::new();
    for (name, directive) in named {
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
                "strandline_api=debug,strandline_node=debug,strandline_remote=debug,\
                 strandline_replica=debug,strandline_services=debug,\
                 strandline_cluster::balancing=debug,strandline_cluster::membership=debug,\
                 strandline_coordinator_runtime=debug,",
            ),
            (
                "strandline_services::coordinators::task=off",
                "strandline_coordinator_runtime::runtime::task=off,",
            ),
            (
                "strandline_broker::recovery::scrub=off",
                "strandline_remote::backup::scrub=off,",
            ),
            (
                "strandline_remote::garbage=off",
                "strandline_remote::garbage_collection=off,strandline_remote::orphans=off,\
                 strandline_remote::backup::restore_point::expiry=off,",
            ),
            (
                "info,strandline_broker::tier=debug",
                "strandline_remote=debug,",
            ),
            (
                "strandline_broker::remote::passes=debug",
                "strandline_remote::upload::passes=debug,",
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
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let released = RENAMED.iter().chain(SPLIT).flat_map(|(_, places)| *places);
        for module in released.chain(MOVED.iter().chain(SHRUNK).map(|(_, place)| place)) {
            let name = format!("strandline_{module}");
            let place = moved_to(&name)
                .unwrap_or(name)
                .replacen("strandline_", "", 1);
            let (package, module) = place.split_once("::").unwrap_or((&place, ""));
            let folder = match package {
                "tiering" => root.join(package),
                _ => root.join("src").join(package.replace('_', "-")),
            };
            let path = folder.join("src").join(module.replace("::", "/"));
            assert!(
                path.is_dir() || path.with_extension("rs").is_file(),
                "{place}"
            );
        }
    }
}
