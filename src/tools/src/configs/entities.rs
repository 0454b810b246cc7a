//! The entities that a command line names, with an option of their own or with `--entity-type`.

use super::options::Options;
use super::resources::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::command::Failure;

/// `--entity-type`
const ENTITY_TYPES: [&str; 8] = [
    "topics",
    "clients",
    "users",
    "brokers",
    "broker-loggers",
    "ips",
    "client-metrics",
    "groups",
];

/// The entity of a command: a type and, where one is meant, a name; an empty name is the default of all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entity {
    pub kind: String,
    pub name: Option<String>,
}

pub(super) fn entities(options: &Options) -> Result<Vec<Entity>, Failure> {
    let named = [
        ("topics", &options.topic),
        ("brokers", &options.broker),
        ("broker-loggers", &options.broker_logger),
        ("users", &options.user),
        ("clients", &options.client),
        ("ips", &options.ip),
        ("client-metrics", &options.client_metrics),
        ("groups", &options.group),
    ];
    let defaults = [
        ("brokers", options.broker_defaults),
        ("users", options.user_defaults),
        ("clients", options.client_defaults),
        ("ips", options.ip_defaults),
    ];
    let mut entities: Vec<Entity> = Vec::new();
    for (kind, name) in named {
        if let Some(name) = name {
            entities.push(Entity {
                kind: kind.into(),
                name: Some(name.clone()),
            });
        }
    }
    for (kind, wanted) in defaults {
        if wanted {
            entities.push(Entity {
                kind: kind.into(),
                name: Some(String::new()),
            });
        }
    }
    let mut names = options.entity_names.0.iter().cloned();
    // With --alter, one --entity-default stands for all types that have no name.
    let has_default = options.alter && names.clone().any(|name| name.is_empty());
    for kind in &options.entity_type {
        let name = names.next().or_else(|| has_default.then(String::new));
        entities.push(Entity {
            kind: kind.clone(),
            name,
        });
    }
    if names.any(|name| !name.is_empty() || options.entity_type.is_empty()) {
        return Err(Failure::stderr(
            "Each --entity-name and --entity-default needs an --entity-type of its own",
        ));
    }
    let mut kinds: Vec<_> = entities.iter().map(|entity| entity.kind.as_str()).collect();
    kinds.sort_unstable();
    if kinds.len() > 1 && kinds != ["clients", "users"] {
        return Err(Failure::stderr(
            "Only 'users' and 'clients' entity types may be specified together",
        ));
    }
    if entities.is_empty() {
        return Err(Failure::stderr(
            "At least one of --entity-type, --topic, --client, --user, --broker, --broker-logger, --ip, --client-metrics or --group must be specified",
        ));
    }
    for entity in &entities {
        if !ENTITY_TYPES.contains(&entity.kind.as_str()) {
            return Err(Failure::stderr(format!(
                "Invalid entity type {}, the entity type must be one of {} with the --bootstrap-server or --bootstrap-controller argument",
                entity.kind,
                ENTITY_TYPES.join(", ")
            )));
        }
        let id = entity.name.as_deref().unwrap_or_default();
        let numbered = matches!(entity.kind.as_str(), "brokers" | "broker-loggers");
        if numbered && !id.is_empty() && id.parse::<i32>().is_err() {
            return Err(Failure::stderr(format!(
                "The entity name for {} must be a valid integer broker id, but it is: {id}",
                entity.kind
            )));
        }
    }
    if options.alter && entities.iter().any(|e| e.name.is_none()) {
        return Err(Failure::stderr(
            "Entity type was specified, but no entity name: an entity name or default must be specified with --alter",
        ));
    }
    Ok(entities)
}

pub(super) fn resource_type(kind: &str) -> Option<i8> {
    Some(match kind {
        "topics" => TOPIC,
        "brokers" => BROKER,
        "broker-loggers" => BROKER_LOGGER,
        "client-metrics" => CLIENT_METRICS,
        "groups" => GROUP,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::parse;

    #[test]
    fn names_and_defaults_pair_with_the_types_in_their_order() {
        let (user, client) = ("--entity-type users", "--entity-type clients");
        let (name, default) = ("--entity-name a", "--entity-default");
        for (arguments, expected) in [
            (
                ["--alter", user, default, client, name],
                [Some(""), Some("a")],
            ),
            (
                ["--alter", user, name, client, default],
                [Some("a"), Some("")],
            ),
            (
                ["--alter", user, default, client, default],
                [Some(""), Some("")],
            ),
            (["--alter", user, client, default, ""], [Some(""), Some("")]),
            (["--describe", user, default, client, ""], [Some(""), None]),
        ] {
            let line = arguments.join(" ");
            let words = line.split_whitespace().map(Into::into).collect();
            let found = entities(&parse("kafka-configs", words).unwrap()).unwrap();
            let names: Vec<_> = found.iter().map(|entity| entity.name.as_deref()).collect();
            assert_eq!(names, expected, "{line}");
        }
    }
}
