//! `DescribeConfigs`, `AlterConfigs`, `IncrementalAlterConfigs`, `ListConfigResources`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse as IncrementalResponse;
use kafka_protocol::messages::list_config_resources_response::ConfigResource as ListedResource;
use strandline_metadata::ConfigResource;
use strandline_metadata::config::{
    BrokerConfig, ConfigDef, ConfigEntry, ConfigSource, DynamicMode, client_metrics_defs,
    describe_resource, describe_topic, documentation, group_defs, topic_defs,
};
use strandline_metadata::controller::{Command, ConfigChange, ConfigOperation};
use strandline_types::redact_setting;
use strandline_types::{BrokerId, validate_topic_name};
use strandline_wire::ErrorCode;

use super::failure::{Failure, WithError, invalid_request};
use super::internal_topics::{refuse_changes, refuse_replacement};
use super::message::AnswerRoom;
use super::share::check_dead_letter_topic;
use super::{Call, text, times_named};

pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;
const KINDS: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
/// `DYNAMIC_BROKER_LOGGER_CONFIG`
const BROKER_LOGGER_SOURCE: i8 = 6;

/// Other connections run between the descriptions of so many resources.
const RESOURCES_AT_ONCE: usize = 16;

/// An entry with its key. The key of a single listener is longer than the name of its definition.
type Named = (String, ConfigEntry);

pub async fn describe_configs(
    call: &Call,
    request: m::DescribeConfigsRequest,
) -> m::DescribeConfigsResponse {
    let mut kinds = request.resources.iter().map(|r| r.resource_type);
    if let Some(unknown) = kinds.find(|kind| !KINDS.contains(kind)) {
        return refused(request, unknown);
    }
    let mut results = Vec::new();
    let mut room = AnswerRoom::of(call);
    for (number, resource) in (1..).zip(request.resources) {
        if number % RESOURCES_AT_ONCE == 0 && !room.is_spent() {
            call.give_way().await;
        }
        let keys: Option<Vec<String>> = resource
            .configuration_keys
            // An empty list asks for everything, as null does.
            .filter(|keys| !keys.is_empty())
            .map(|keys| keys.iter().map(ToString::to_string).collect());
        let answer = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let failed = |failure: Failure| answer.clone().with_failure(failure);
        let too_large = || (ErrorCode::InvalidRequest, AnswerRoom::reason());
        let found = if room.is_spent() {
            Err(too_large())
        } else {
            entries(call, resource.resource_type, &resource.resource_name)
        };
        let result = match found {
            Ok(_) if resource.resource_type == BROKER_LOGGER => {
                answer.clone().with_configs(describe_loggers(keys.as_ref()))
            }
            Ok(entries) => {
                let wanted = |(key, _): &Named| keys.as_ref().is_none_or(|k| k.contains(key));
                let shown = entries
                    .into_iter()
                    .filter(wanted)
                    .map(|e| shown(e, resource.resource_type, request.include_synonyms))
                    .map(|config| {
                        let asked = request.include_documentation;
                        let known = asked.then(|| documentation(&config.name)).flatten();
                        config.with_documentation(known.map(text))
                    });
                answer.clone().with_configs(shown.collect())
            }
            Err(failure) => failed(failure),
        };
        results.push(room.admit(result, || failed(too_large())));
    }
    m::DescribeConfigsResponse::default().with_results(results)
}

/// As in Kafka, one resource of an unknown type fails the whole request.
fn refused(request: m::DescribeConfigsRequest, unknown: i8) -> m::DescribeConfigsResponse {
    let reason = text(format!("Unexpected resource type {unknown}"));
    let results = request.resources.into_iter().map(|resource| {
        DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_error_message(Some(reason.clone()))
    });
    m::DescribeConfigsResponse::default().with_results(results.collect())
}

fn named(entry: ConfigEntry) -> Named {
    (entry.def.name.clone(), entry)
}

fn of_broker(config: &BrokerConfig) -> impl Iterator<Item = Named> {
    let listeners = config.describe_listeners();
    let listeners = listeners.map(|(key, entry)| (key.to_owned(), entry));
    config.describe_all().map(named).chain(listeners)
}

fn entries(call: &Call, resource_type: i8, name: &str) -> Result<Vec<Named>, Failure> {
    match resource_type {
        TOPIC => {
            validate_topic_name(name)
                .map_err(|e| (ErrorCode::InvalidTopicException, e.to_string()))?;
            let image = call.image();
            if image.topic(name).is_none() {
                // Kafka has no text for a topic that is not there.
                return Err((ErrorCode::UnknownTopicOrPartition, String::new()));
            }
            let (overrides, broker) = (image.topic_configs(name), call.services.node.config());
            Ok(topic_defs()
                .filter(|d| d.is_shown(overrides) || is_set_for_broker(d, &broker))
                .map(|d| named(describe_topic(d, overrides, &broker)))
                .collect())
        }
        BROKER if name.is_empty() => {
            // Only the values that were set for all brokers at run time.
            let config = BrokerConfig {
                dynamic_default: call.services.node.config().dynamic_default.clone(),
                ..BrokerConfig::default()
            };
            let set =
                of_broker(&config).filter(|(_, e)| e.source == ConfigSource::DynamicDefaultBroker);
            Ok(set
                .map(|(key, mut entry)| {
                    let synonyms = &mut entry.synonyms;
                    synonyms.retain(|s| s.source == ConfigSource::DynamicDefaultBroker);
                    (key, entry)
                })
                .collect())
        }
        BROKER => match (broker_id(name)?, call.services.node.id()) {
            (id, own) if id == own => Ok(of_broker(&call.services.node.config()).collect()),
            (id, own) => invalid_request(format!(
                "Unexpected broker id, expected {own} or empty string, but received {id}"
            )),
        },
        CLIENT_METRICS if name.is_empty() => {
            invalid_request("Client metrics subscription name must not be empty")
        }
        GROUP if name.is_empty() => invalid_request("Group name must not be empty"),
        CLIENT_METRICS | GROUP => {
            let (resource, defs, source): (_, Vec<_>, _) = if resource_type == GROUP {
                let resource = ConfigResource::Group(name.to_owned());
                (resource, group_defs().collect(), ConfigSource::DynamicGroup)
            } else {
                let resource = ConfigResource::ClientMetrics(name.to_owned());
                let defs = client_metrics_defs().collect();
                (resource, defs, ConfigSource::DynamicClientMetrics)
            };
            let image = call.image();
            let (own, broker) = (image.configs(&resource), call.services.node.config());
            let described = defs
                .into_iter()
                .filter(|def| def.is_shown(own) || is_set_for_broker(def, &broker))
                .map(|def| describe_resource(def, own, source, &broker));
            Ok(described.map(named).collect())
        }
        BROKER_LOGGER => {
            check_own_logger(call, name)?;
            Ok(Vec::new())
        }
        other => invalid_request(format!("Unsupported resource type: {other}")),
    }
}

/// Whether a topic or group inherits a value of the key that somebody has set.
fn is_set_for_broker(def: &ConfigDef, broker: &BrokerConfig) -> bool {
    let layers = [&broker.dynamic, &broker.dynamic_default, &broker.file];
    let is_set = |key| layers.iter().any(|layer| layer.contains_key(key));
    def.broker_synonyms.iter().any(is_set)
}

fn shown(
    (key, entry): Named,
    resource_type: i8,
    with_synonyms: bool,
) -> DescribeConfigsResourceResult {
    let sensitive = entry.is_sensitive();
    let hide = |value: Option<String>| {
        if sensitive {
            None
        } else {
            value.map(|value| text(redact_setting(&entry.def.name, &value)))
        }
    };
    let synonyms = if with_synonyms {
        let synonyms = entry.synonyms.into_iter().map(|s| {
            DescribeConfigsSynonym::default()
                .with_name(text(s.name))
                .with_value(hide(s.value))
                .with_source(s.source as i8)
        });
        synonyms.collect()
    } else {
        Vec::new()
    };
    DescribeConfigsResourceResult::default()
        .with_name(text(key))
        .with_value(hide(entry.value))
        .with_read_only(resource_type == BROKER && entry.def.dynamic == DynamicMode::ReadOnly)
        .with_config_source(entry.source as i8)
        .with_is_sensitive(sensitive)
        .with_config_type(entry.def.type_ as i8)
        .with_synonyms(synonyms)
}

fn resource(call: &Call, resource_type: i8, name: &str) -> Result<ConfigResource, Failure> {
    match resource_type {
        // The controller checks the name.
        TOPIC => Ok(ConfigResource::Topic(name.to_owned())),
        BROKER if name.is_empty() => Ok(ConfigResource::Broker(None)),
        BROKER => match BrokerId(broker_id(name)?) {
            id if call.image().brokers.contains_key(&id) => Ok(ConfigResource::Broker(Some(id))),
            BrokerId(id) => invalid_request(format!("No such broker: {id}")),
        },
        CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        GROUP => Ok(ConfigResource::Group(name.to_owned())),
        other => invalid_request(format!("Unsupported resource type: {other}")),
    }
}

fn broker_id(name: &str) -> Result<i32, Failure> {
    name.parse()
        .or_else(|_| invalid_request(format!("Broker id must be an integer, but it is: {name}")))
}

/// The loggers of a broker are its own.
fn check_own_logger(call: &Call, name: &str) -> Result<(), Failure> {
    let own = call.services.node.id();
    match broker_id(name)? {
        id if id == own => Ok(()),
        id => invalid_request(format!(
            "Unexpected broker id, expected {own} but received {id}"
        )),
    }
}

/// Levels of this process's loggers; nothing of it outlives the process.
fn describe_loggers(wanted: Option<&Vec<String>>) -> Vec<DescribeConfigsResourceResult> {
    let levels = strandline_node::telemetry::log_levels::levels();
    let shown = levels
        .into_iter()
        .filter(|(name, _)| wanted.is_none_or(|keys| keys.contains(name)));
    let shown = shown.map(|(name, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(name))
            .with_value(Some(text(level)))
            .with_config_source(BROKER_LOGGER_SOURCE)
    });
    shown.collect()
}

fn alter_loggers(
    call: &Call,
    name: &str,
    changes: &[ConfigChange],
    validate_only: bool,
) -> Result<(), Failure> {
    check_own_logger(call, name)?;
    let mut levels = Vec::new();
    for change in changes {
        let level = match change.operation {
            ConfigOperation::Set => change.value.clone(),
            ConfigOperation::Delete => None,
            ConfigOperation::Append | ConfigOperation::Subtract => {
                let reason =
                    "APPEND and SUBTRACT operations are not allowed for the BROKER_LOGGER resource";
                return invalid_request(reason);
            }
        };
        levels.push((change.key.clone(), level));
    }
    let changed = if validate_only {
        strandline_node::telemetry::log_levels::check(&levels)
    } else {
        strandline_node::telemetry::log_levels::change(levels)
    };
    changed.map_err(|reason| (ErrorCode::InvalidConfig, reason))
}

/// Kafka's checks of a request's form: each resource once, each key once, and a value where one is needed.
fn check_form<'a>(
    named: usize,
    configs: impl Iterator<Item = (&'a str, bool)>,
) -> Result<(), Failure> {
    if named > 1 {
        return invalid_request("Each resource must appear at most once.");
    }
    let mut seen = BTreeSet::new();
    let mut without = Vec::new();
    for (key, lacks_value) in configs {
        if !seen.insert(key) {
            return invalid_request("Error due to duplicate config keys");
        }
        if lacks_value {
            without.push(key);
        }
    }
    if without.is_empty() {
        return Ok(());
    }
    let keys = without.join(", ");
    invalid_request(format!("Null value not supported for : {keys}"))
}

fn change(
    asked: &m::incremental_alter_configs_request::AlterableConfig,
) -> Result<ConfigChange, Failure> {
    let operation = match asked.config_operation {
        0 => ConfigOperation::Set,
        1 => ConfigOperation::Delete,
        2 => ConfigOperation::Append,
        3 => ConfigOperation::Subtract,
        other => return invalid_request(format!("Unknown operation type {other}.")),
    };
    Ok(ConfigChange {
        key: asked.name.to_string(),
        operation,
        value: asked.value.as_ref().map(ToString::to_string),
    })
}

pub async fn incremental_alter_configs(
    call: &Call,
    request: m::IncrementalAlterConfigsRequest,
) -> m::IncrementalAlterConfigsResponse {
    let mut responses = Vec::new();
    let named = request.resources.iter();
    let named = times_named(named.map(|r| (r.resource_type, r.resource_name.clone())));
    for asked in request.resources {
        let kind = asked.resource_type;
        let name = &asked.resource_name;
        let times = named.get(&(kind, name.clone())).copied();
        let keys = asked.configs.iter();
        let keys = keys.map(|c| (&*c.name, c.value.is_none() && c.config_operation != 1));
        let form = check_form(times.unwrap_or_default(), keys);
        let altering = async {
            form?;
            let changes: Vec<_> = asked.configs.iter().map(change).collect::<Result<_, _>>()?;
            if kind == BROKER_LOGGER {
                return alter_loggers(call, name, &changes, request.validate_only);
            }
            let resource = resource(call, kind, name)?;
            refuse_changes(&call.image(), &resource, &changes)?;
            let command = Command::AlterConfigs { resource, changes };
            commit(call, request.validate_only, command).await
        };
        let answer = IncrementalResponse::default()
            .with_outcome(altering.await)
            .with_resource_type(kind)
            .with_resource_name(asked.resource_name);
        responses.push(answer);
    }
    call.services.wait_until_applied().await;
    m::IncrementalAlterConfigsResponse::default().with_responses(responses)
}

pub async fn alter_configs(
    call: &Call,
    request: m::AlterConfigsRequest,
) -> m::AlterConfigsResponse {
    let mut responses = Vec::new();
    let named = request.resources.iter();
    let named = times_named(named.map(|r| (r.resource_type, r.resource_name.clone())));
    for asked in request.resources {
        let kind = asked.resource_type;
        let name = &asked.resource_name;
        let times = named.get(&(kind, name.clone())).copied();
        let keys = asked.configs.iter();
        let keys = keys.map(|c| (c.name.as_str(), c.value.is_none()));
        let form = check_form(times.unwrap_or_default(), keys);
        let configs: BTreeMap<String, String> = asked
            .configs
            .iter()
            .filter_map(|c| Some((c.name.to_string(), c.value.as_ref()?.to_string())))
            .collect();
        let replacing = async {
            form?;
            let resource = resource(call, kind, name)?;
            refuse_replacement(&call.image(), &resource, &configs)?;
            let command = Command::ReplaceConfigs { resource, configs };
            commit(call, request.validate_only, command).await
        };
        let answer = AlterConfigsResourceResponse::default()
            .with_outcome(replacing.await)
            .with_resource_type(kind)
            .with_resource_name(asked.resource_name);
        responses.push(answer);
    }
    call.services.wait_until_applied().await;
    m::AlterConfigsResponse::default().with_responses(responses)
}

async fn commit(call: &Call, validate_only: bool, command: Command) -> Result<(), Failure> {
    if let Command::AlterConfigs { resource, .. } | Command::ReplaceConfigs { resource, .. } =
        &command
        && let ConfigResource::Broker(id) = *resource
    {
        return super::broker_configs::commit(call, id, command, validate_only).await;
    }
    check_dead_letter_topic(call, &command)?;
    let selectors = match &command {
        Command::AlterConfigs {
            resource: ConfigResource::ClientMetrics(_),
            changes,
        } => {
            let added = changes.iter().find(|change| {
                change.key == "match" && change.operation != ConfigOperation::Subtract
            });
            added.and_then(|change| change.value.as_deref())
        }
        Command::ReplaceConfigs {
            resource: ConfigResource::ClientMetrics(_),
            configs,
        } => configs.get("match").map(String::as_str),
        _ => None,
    };
    if let Some(selectors) = selectors.map(str::to_owned) {
        let check = move || super::telemetry::check_patterns(&selectors);
        let checked = call.lanes().parsing.run(&call.peer, check).await;
        checked.map_err(|error| (ErrorCode::UnknownServerError, error.to_string()))??;
    }
    call.submit(command, validate_only).await.map(drop)
}

pub async fn list_config_resources(
    call: &Call,
    request: m::ListConfigResourcesRequest,
) -> m::ListConfigResourcesResponse {
    let mut unknown = request.resource_types.iter().filter(|t| !KINDS.contains(t));
    if call.version > 0 && unknown.next().is_some() {
        return m::ListConfigResourcesResponse::default()
            .with_error_code(ErrorCode::UnsupportedVersion.code());
    }
    let image = call.image();
    let asked = |kind: i8| {
        if call.version == 0 {
            kind == CLIENT_METRICS
        } else {
            request.resource_types.is_empty() || request.resource_types.contains(&kind)
        }
    };
    let mut resources = Vec::new();
    let mut add = |kind: i8, name: String| {
        let mut resource = ListedResource::default().with_resource_name(text(name));
        if call.version >= 1 {
            resource = resource.with_resource_type(kind);
        }
        resources.push(resource);
    };
    if asked(TOPIC) {
        image.topics().for_each(|t| add(TOPIC, t.name.to_string()));
    }
    for kind in [BROKER, BROKER_LOGGER] {
        if asked(kind) {
            image.brokers.keys().for_each(|b| add(kind, b.to_string()));
        }
    }
    for resource in image.config_resources() {
        match resource {
            ConfigResource::ClientMetrics(name) if asked(CLIENT_METRICS) => {
                add(CLIENT_METRICS, name.clone());
            }
            ConfigResource::Group(name) if asked(GROUP) => add(GROUP, name.clone()),
            _ => {}
        }
    }
    m::ListConfigResourcesResponse::default().with_config_resources(resources)
}
