//! Configurations of topics and brokers at run time.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, TopicIdPartition, validate_topic_name};

use super::min_isr::end_eligibility;
use super::topics::{is_tiered_by_default, with_default_tier, without_default_tier};
use super::{ControllerContext, Refusal, client_metrics};
use crate::config::dead_letters::{DeadLetterTopic, TOPIC_NAME_KEY};
use crate::config::keys;
use crate::config::{
    BrokerConfig, ConfigType, Contradiction, DynamicMode, MAX_VALUE_BYTES, TIER_BY_DEFAULT,
    TIER_KEY, TopicConfig, broker_or_listener_def, contradictions, group_def, topic_def,
    validate_topic_configs,
};
use crate::image::ClusterImage;
use crate::record::{ConfigResource, MetadataRecord};
use crate::registry::CLAIM_KEY;

/// The change of one configuration key (`IncrementalAlterConfigs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ConfigOperation {
    #[n(0)]
    Set,
    #[n(1)]
    Delete,
    #[n(2)]
    Append,
    #[n(3)]
    Subtract,
}

#[derive(Clone, Debug, Encode, Decode)]
pub struct ConfigChange {
    #[n(0)]
    pub key: String,
    #[n(1)]
    pub operation: ConfigOperation,
    #[n(2)]
    pub value: Option<String>,
}

/// Changes some keys of one resource (`IncrementalAlterConfigs`).
pub(super) fn alter_configs(
    image: &ClusterImage,
    context: &ControllerContext,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<Vec<MetadataRecord>, Refusal> {
    let before = image.configs(resource);
    // A stored value can always be deleted, whichever release accepted it.
    let is_removal =
        |c: &ConfigChange| c.operation == ConfigOperation::Delete && before.contains_key(&c.key);
    let others = changes.iter().filter(|change| !is_removal(change));
    check_dynamic(resource, others.map(|c| c.key.as_str()))?;
    let mut after = before.clone();
    for change in changes {
        apply_change(&mut after, resource, change)?;
        if change.key == TIER_KEY {
            // From now on the topic's own setting.
            after.remove(TIER_BY_DEFAULT);
        }
    }
    commit_configs(image, context, resource, before, after)
}

/// Replaces all keys of one resource (the old `AlterConfigs`).
pub(super) fn replace_configs(
    image: &ClusterImage,
    context: &ControllerContext,
    resource: &ConfigResource,
    after: &BTreeMap<String, String>,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let before = image.configs(resource);
    let changed = after.iter().filter(|(k, v)| before.get(*k) != Some(v));
    check_dynamic(resource, changed.map(|(k, _)| k.as_str()))?;
    let mut after = after.clone();
    if let Some(claim) = before.get(CLAIM_KEY) {
        after
            .entry(CLAIM_KEY.to_owned())
            .or_insert_with(|| claim.clone());
    }
    commit_configs(image, context, resource, before, after)
}

/// Keys of brokers that may not be changed at run time, or not for all brokers at once.
fn check_dynamic<'a>(
    resource: &ConfigResource,
    keys: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    let ConfigResource::Broker(id) = resource else {
        return Ok(());
    };
    let (mut fixed, mut of_one) = (Vec::new(), Vec::new());
    for key in keys {
        // Kafka allows any name in a broker's dynamic configuration.
        match broker_or_listener_def(key).map(|def| def.dynamic) {
            Some(DynamicMode::ReadOnly) => fixed.push(key),
            Some(DynamicMode::PerBroker) if id.is_none() => of_one.push(key),
            _ => {}
        }
    }
    if !fixed.is_empty() {
        return Err(Refusal::InvalidRequest(format!(
            "Cannot update these configs dynamically: [{}]",
            fixed.join(", ")
        )));
    }
    if !of_one.is_empty() {
        return Err(Refusal::InvalidRequest(format!(
            "Cannot update these configs at default cluster level, broker id must be specified: [{}]",
            of_one.join(", ")
        )));
    }
    Ok(())
}

fn apply_change(
    values: &mut BTreeMap<String, String>,
    resource: &ConfigResource,
    change: &ConfigChange,
) -> Result<(), Refusal> {
    let def = match resource {
        ConfigResource::Topic(_) => topic_def(&change.key),
        ConfigResource::Broker(_) => broker_or_listener_def(&change.key),
        ConfigResource::Group(_) => group_def(&change.key),
        // As in Kafka, nothing is appended to these lists, nor subtracted from them.
        ConfigResource::ClientMetrics(_) => None,
    };
    let needs_value = || {
        change.value.clone().ok_or_else(|| {
            Refusal::InvalidConfig(format!("Null value not supported for : {}", change.key))
        })
    };
    match change.operation {
        ConfigOperation::Set => {
            values.insert(change.key.clone(), needs_value()?);
        }
        ConfigOperation::Delete => {
            values.remove(&change.key);
        }
        ConfigOperation::Append | ConfigOperation::Subtract => {
            if def.is_none_or(|d| d.type_ != ConfigType::List) {
                return Err(Refusal::InvalidConfig(format!(
                    "Can't {} to key {} because its type is not LIST.",
                    if change.operation == ConfigOperation::Append {
                        "append"
                    } else {
                        "subtract"
                    },
                    change.key
                )));
            }
            let current = values
                .get(&change.key)
                .cloned()
                .or_else(|| def.and_then(|d| d.default.clone()));
            let mut list: Vec<String> = split_list(current.as_deref().unwrap_or_default());
            for item in split_list(&needs_value()?) {
                if change.operation == ConfigOperation::Subtract {
                    list.retain(|have| *have != item);
                } else if !list.contains(&item) {
                    list.push(item);
                }
            }
            values.insert(change.key.clone(), list.join(","));
        }
    }
    Ok(())
}

fn split_list(text: &str) -> Vec<String> {
    text.split(',')
        .map(str::trim)
        .filter(|s| !s.is_empty())
        .map(str::to_owned)
        .collect()
}

fn commit_configs(
    image: &ClusterImage,
    context: &ControllerContext,
    resource: &ConfigResource,
    before: &BTreeMap<String, String>,
    mut after: BTreeMap<String, String>,
) -> Result<Vec<MetadataRecord>, Refusal> {
    refuse_long_values(&after)?;
    let mut released = Vec::new();
    match resource {
        ConfigResource::Topic(name) => {
            // Kafka's order: name, values, existence.
            if name.is_empty() {
                return Err(Refusal::InvalidRequest(
                    "Default topic resources are not allowed.".into(),
                ));
            }
            validate_topic_name(name).map_err(|e| Refusal::InvalidTopic(e.to_string()))?;
            // Deleting the key restores the default for new topics (MirrorMaker 2 relies on this).
            if before.contains_key(TIER_KEY) && !after.contains_key(TIER_KEY) {
                after = with_default_tier(&after, context);
            }
            let mut before = before.clone();
            let compacts = TopicConfig::resolve(&after, &context.broker);
            if is_tiered_by_default(&after)
                && compacts.cleanup_policy.compact
                && !has_remote_log(image, name)
            {
                // The default is not for compacted topics. Nothing is there to delete.
                after = without_default_tier(&after);
                before = without_default_tier(&before);
            }
            validate_topic_configs(
                &after,
                Some(&before),
                &context.broker,
                context.remote_enabled,
            )
            .map_err(Refusal::InvalidConfig)?;
            let known = image.topic(name);
            let topic = known.ok_or_else(|| Refusal::NoSuchTopic(name.clone()))?;
            let config = TopicConfig::resolve(&after, &context.broker);
            if image.is_tiered(topic.id) && !config.remote_storage_enable {
                if image.is_claimed_by_registry(name) {
                    return Err(Refusal::InvalidRequest(format!(
                        "Tiered storage cannot be disabled for {name}, because its remote segments may hold the only copy of a schema."
                    )));
                }
                crate::eviction::check_disabling(image, topic, &config)?;
                released = super::tiering::disable_topic(image, topic);
            }
        }
        ConfigResource::Broker(_) if before.get(CLAIM_KEY) != after.get(CLAIM_KEY) => {
            return Err(Refusal::InvalidRequest(format!(
                "{CLAIM_KEY} is changed only by `strandline registry adopt` and `strandline registry release`."
            )));
        }
        ConfigResource::Broker(id) => {
            validate_broker_configs(before, &after)?;
            refuse_contradictions(image, context, *id, before, &after)?;
        }
        ConfigResource::Group(name) => {
            if name.is_empty() {
                return Err(Refusal::InvalidRequest(
                    "Default group resources are not allowed.".into(),
                ));
            }
            validate_group(&after)?;
            validate_group_times(&after, &context.broker)?;
            if before.get(TOPIC_NAME_KEY) != after.get(TOPIC_NAME_KEY)
                && let Some(topic) = DeadLetterTopic::of_group(&after)
            {
                topic
                    .check_name(&context.broker)
                    .map_err(Refusal::InvalidConfig)?;
            }
        }
        ConfigResource::ClientMetrics(name) => client_metrics::validate(name, &after)?,
    }
    let record = |key: &String, value: Option<&String>| MetadataRecord::Config {
        resource: resource.clone(),
        key: key.clone(),
        value: value.cloned(),
    };
    let removed = before
        .keys()
        .filter(|k| !after.contains_key(*k))
        .map(|k| record(k, None));
    let set = after
        .iter()
        .filter(|(k, v)| before.get(*k) != Some(v))
        .map(|(k, v)| record(k, Some(v)));
    let mut records: Vec<_> = removed.chain(set).chain(released).collect();
    records.extend(end_eligibility(image, context, resource, &records));
    Ok(records)
}

/// Whether anything of the topic is in the cold tier, or on its way there.
fn has_remote_log(image: &ClusterImage, topic: &str) -> bool {
    let Some(topic) = image.topic(topic) else {
        return false;
    };
    let partitions = topic.partitions.keys().map(|p| TopicIdPartition {
        topic_id: topic.id,
        partition: *p,
    });
    let mut logs = partitions.filter_map(|partition| image.remote_log(partition));
    logs.any(|log| log.segments().next().is_some())
}

/// Includes unknown keys, which a broker's configuration may have.
fn refuse_long_values(configs: &BTreeMap<String, String>) -> Result<(), Refusal> {
    match configs.iter().find(|(_, v)| v.len() > MAX_VALUE_BYTES) {
        Some((key, _)) => Err(Refusal::InvalidConfig(format!(
            "{key}: The configuration value cannot be added because it exceeds the maximum value size of \
             {MAX_VALUE_BYTES} bytes."
        ))),
        None => Ok(()),
    }
}

/// A group's times are within what the brokers allow (`group.consumer.min.session.timeout.ms` and the like).
fn validate_group_times(
    configs: &BTreeMap<String, String>,
    broker: &BrokerConfig,
) -> Result<(), Refusal> {
    for (key, value) in configs {
        let Some((kind, what)) = key.split_once('.') else {
            continue;
        };
        let what = what.trim_start_matches("num.");
        let bound = |which: &str| {
            let bound = format!("group.{kind}.{which}.{what}");
            keys::NumberKey::find(&bound).map(|key| (broker.number_of(key), bound))
        };
        let value: i64 = value.trim().parse().unwrap_or_default();
        let wrong = match (bound("min"), bound("max")) {
            (Some((least, bound)), _) if value < least => ("greater", bound),
            (_, Some((most, bound))) if value > most => ("less", bound),
            _ => continue,
        };
        return Err(Refusal::InvalidConfig(format!(
            "{key} must be {} than or equal to {}",
            wrong.0, wrong.1
        )));
    }
    Ok(())
}

/// Every key is one of a group, with a legal value.
fn validate_group(configs: &BTreeMap<String, String>) -> Result<(), Refusal> {
    for (key, value) in configs {
        let def = group_def(key)
            .ok_or_else(|| Refusal::InvalidConfig(format!("Unknown group config name: {key}")))?;
        def.validate(value).map_err(Refusal::InvalidConfig)?;
        if key == "share.auto.offset.reset" && crate::config::OffsetReset::parse(value).is_none() {
            return Err(Refusal::InvalidConfig(format!(
                "Invalid value {value} for configuration {key}: Invalid share.auto.offset.reset strategy"
            )));
        }
    }
    Ok(())
}

/// Refuses a change that would make a broker's settings contradict each other. Contradictions that exist before the
/// change, in a file for example, do not stand in the way of other changes.
fn refuse_contradictions(
    image: &ClusterImage,
    context: &ControllerContext,
    id: Option<BrokerId>,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    let of_all = image.configs(&ConfigResource::Broker(None));
    let with = |changed: &BTreeMap<String, String>| BrokerConfig {
        file: context.broker.file.clone(),
        dynamic: id.map_or_else(BTreeMap::new, |_| changed.clone()),
        dynamic_default: if id.is_some() {
            of_all.clone()
        } else {
            changed.clone()
        },
    };
    let known = contradictions(&with(before));
    match contradictions(&with(after))
        .into_iter()
        .find(|c| !known.contains(c))
    {
        Some(Contradiction { keys, reason }) => {
            let key = keys.first().map_or("", String::as_str);
            Err(Refusal::InvalidRequest(format!("{key}: {reason}")))
        }
        None => Ok(()),
    }
}

fn validate_broker_configs(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    let changed = after.iter().filter(|(k, v)| before.get(*k) != Some(v));
    for (key, value) in changed {
        if let Some(def) = broker_or_listener_def(key) {
            def.validate(value).map_err(Refusal::InvalidRequest)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigDef, broker_defs, topic_defs};

    fn context(file: &[(&str, &str)]) -> ControllerContext {
        let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        ControllerContext {
            broker: BrokerConfig {
                file: file.iter().map(own).collect(),
                ..BrokerConfig::default()
            },
            ..ControllerContext::default()
        }
    }

    fn change(file: &[(&str, &str)], key: &str, value: &str) -> Result<(), String> {
        let after = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        let resource = ConfigResource::Broker(None);
        replace_configs(&ClusterImage::default(), &context(file), &resource, &after)
            .map(|_| ())
            .map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn a_change_that_contradicts_another_setting_or_a_limit_is_refused() {
        let error = change(&[], "num.recovery.threads.per.data.dir", "2147483647").unwrap_err();
        assert!(
            error.contains("num.recovery.threads.per.data.dir: Value must be no more than 1024"),
            "{error}"
        );
        assert!(
            change(&[], "log.retention.ms", "0")
                .unwrap_err()
                .starts_with("log.retention.ms")
        );
        let tiered = [
            ("remote.log.storage.system.enable", "true"),
            ("log.retention.ms", "1000"),
        ];
        let error = change(&tiered, "log.local.retention.ms", "1001").unwrap_err();
        assert!(error.starts_with("log.local.retention.ms"), "{error}");
        assert_eq!(change(&tiered, "log.local.retention.ms", "1000"), Ok(()));
    }

    /// A topic that is created, a topic's change, and a broker's change refuse what is beyond a key's range, as a start does.
    #[test]
    fn what_is_beyond_a_range_is_refused_wherever_it_is_set() {
        let beyond = |def: &ConfigDef| {
            let (least, most) = def.ends()?;
            let added = def.valid_values().ends_with(" or -1");
            let beyond = [i128::from(least) - 1, i128::from(most) + 1];
            Some(beyond.into_iter().filter(move |n| !(added && *n == -1)))
        };
        let image = ClusterImage::default();
        let (mut brokers, mut topics) = (0, 0);
        for def in broker_defs().filter(|def| def.dynamic != DynamicMode::ReadOnly) {
            for number in beyond(def).into_iter().flatten() {
                let after = BTreeMap::from([(def.name.clone(), number.to_string())]);
                let id = Some(BrokerId(1));
                let resource = ConfigResource::Broker(id);
                let replaced = replace_configs(&image, &context(&[]), &resource, &after);
                assert!(replaced.is_err(), "{}={number}", def.name);
                brokers += 1;
            }
        }
        for def in topic_defs() {
            for number in beyond(def).into_iter().flatten() {
                let set = BTreeMap::from([(def.name.clone(), number.to_string())]);
                let broker = BrokerConfig::default();
                for before in [None, Some(&BTreeMap::new())] {
                    let checked = validate_topic_configs(&set, before, &broker, false);
                    assert!(checked.is_err(), "{}={number}", def.name);
                }
                topics += 1;
            }
        }
        assert!(brokers > 80 && topics > 40, "{brokers}, {topics}");
    }

    #[test]
    fn a_value_that_no_client_could_be_told_is_refused_for_every_resource() {
        let long = "x".repeat(MAX_VALUE_BYTES + 1);
        for (resource, key) in [
            (ConfigResource::Broker(None), "nobody.knows.it"),
            (ConfigResource::Group("g".into()), "share.auto.offset.reset"),
            (ConfigResource::ClientMetrics("m".into()), "match"),
        ] {
            let after = BTreeMap::from([(key.to_owned(), long.clone())]);
            let set = replace_configs(&ClusterImage::default(), &context(&[]), &resource, &after);
            let error = set.unwrap_err().to_string();
            assert!(error.contains("exceeds the maximum value size"), "{error}");
            assert!(error.len() < 400, "{error}");
        }
    }

    #[test]
    fn a_topic_is_refused_for_its_name_then_for_a_value_then_for_its_absence() {
        use ConfigOperation::{Append, Set};
        let set = |topic: &str, key: &str, operation| {
            let change = ConfigChange {
                key: key.to_owned(),
                operation,
                value: Some("5".to_owned()),
            };
            let resource = ConfigResource::Topic(topic.to_owned());
            alter_configs(
                &ClusterImage::default(),
                &context(&[]),
                &resource,
                &[change],
            )
        };
        let refused = |topic: &str, key: &str, operation| set(topic, key, operation).unwrap_err();
        assert!(matches!(
            refused("", "retention.ms", Set),
            Refusal::InvalidRequest(_)
        ));
        assert!(matches!(
            refused("a b", "no.such.key", Set),
            Refusal::InvalidTopic(_)
        ));
        assert!(matches!(
            refused("t", "no.such.key", Set),
            Refusal::InvalidConfig(_)
        ));
        assert!(matches!(
            refused("a b", "retention.ms", Append),
            Refusal::InvalidConfig(_)
        ));
        assert!(matches!(
            refused("t", "retention.ms", Set),
            Refusal::NoSuchTopic(_)
        ));
    }

    #[test]
    fn what_contradicted_before_the_change_does_not_stand_in_its_way() {
        let file = [("broker.session.timeout.ms", "100")];
        assert_eq!(change(&file, "log.retention.ms", "1000"), Ok(()));
    }
}
