//! Links and the states of their mirrors.

mod faults;
mod promotion;

use std::collections::BTreeMap;

use strandline_types::{LeaderEpoch, TopicIdPartition, is_internal_topic};

use super::configs::{ConfigChange, ConfigOperation, alter_configs};
use super::restore::check_placed;
use super::topics::{NewTopic, create_partitions, create_topic};
use super::{Command, ControllerContext, Refusal};
use crate::config::{TIER_BY_DEFAULT, TIER_KEY, TopicConfig, validate_topic_configs};
use crate::link::{GroupMove, Link, LinkAction, LinkCommand, Mirror, MirrorState};
use crate::{
    ClusterImage, ClusterRecord, ConfigResource, MetadataRecord, PartitionImage, RecordExtension,
};

const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];

type Decided = Result<Vec<ClusterRecord>, Refusal>;

pub(super) fn decide(
    image: &ClusterImage,
    context: &ControllerContext,
    command: LinkCommand,
) -> Decided {
    let copying = |id| {
        let mirror = image.links.mirror(id).filter(|m| m.state.copies())?;
        Some((Mirror::clone(mirror), &image.topic_by_id(id)?.name))
    };
    match command {
        LinkCommand::Create(link) => create(image, context, link),
        LinkCommand::Delete(name) => delete(image, name),
        LinkCommand::Act(action, name, topic) => act(image, action, &name, topic.as_deref()),
        LinkCommand::AddMirror(topic, mirror) => add_mirror(image, context, topic, mirror),
        LinkCommand::FollowPartitions(id, count) => copying(id).map_or(Ok(vec![]), |(_, name)| {
            Ok(base(create_partitions(image, name, count, None)?))
        }),
        LinkCommand::FollowSettings(id, settings) => copying(id)
            .map_or(Ok(vec![]), |(mirror, name)| {
                follow_settings(image, context, mirror, name, settings)
            }),
        LinkCommand::NoteCaughtUp(id, caught_up_ms) => {
            // The last note follows a pause, so that the pause does not wait for it.
            let mirror = image.links.mirror(id);
            let mirror = mirror.filter(|m| m.state.copies() || m.state == MirrorState::Paused);
            let noted = mirror.map(|mirror| Mirror {
                caught_up_ms: caught_up_ms.max(mirror.caught_up_ms),
                ..Mirror::clone(mirror)
            });
            Ok(noted.map(record).into_iter().collect())
        }
        LinkCommand::Fail(id, reason) => Ok(copying(id).map_or(Vec::new(), |(failed, _)| {
            let mut records = promotion::cancel_with_failed(image, &failed);
            records.push(in_state(&failed, MirrorState::Failed, Some(reason)));
            records
        })),
        LinkCommand::CancelPromotion(ids, reason) => Ok(promotion::cancel(image, ids, &reason)),
        LinkCommand::FinishPromotion(ends) => Ok(promotion::finish(image, &ends, None)),
        LinkCommand::Alter(altered) => alter(image, altered),
        LinkCommand::PromoteTogether(name, topics, groups) => {
            promotion::begin(image, find(image, &name)?, &topics, &groups)
        }
        LinkCommand::FinishTogether(name, ends, groups) => {
            let groups = Some((find(image, &name)?, &groups));
            Ok(promotion::finish(image, &ends, groups))
        }
        LinkCommand::NoteReaders(name, groups) => {
            let mut link = find(image, &name)?.clone();
            for group in &groups {
                link.set_move(group, link.move_of(group).or(Some(GroupMove::ReadsHere)));
            }
            Ok(vec![link_record(link)])
        }
        LinkCommand::Skip(gaps) => Ok(faults::skip(image, gaps)),
        LinkCommand::FailPartition(id, epoch, fault) => Ok(faults::fail(image, id, epoch, fault)),
        LinkCommand::Repair(id, fault, repair) => faults::repair(image, id, &fault, repair),
    }
}

/// Clients must not change the partitions of a mirror.
pub(super) fn refuse_mirror(image: &ClusterImage, name: &str) -> Result<(), Refusal> {
    let mirror = image
        .topic(name)
        .and_then(|topic| image.links.mirror(topic.id));
    match mirror.filter(|mirror| mirror.is_read_only()) {
        Some(mirror) => Err(Refusal::InvalidPartitions(format!(
            "{name} is a mirror of link {}, so it has the partitions of its source.",
            mirror.link
        ))),
        None => Ok(()),
    }
}

/// Notes the settings of a mirror that a client sets. A deleted one gets the source's value again,
/// because this cluster's default could delete history.
pub(super) fn note_overrides(image: &ClusterImage, command: &mut Command) -> Option<ClusterRecord> {
    let (Command::AlterConfigs {
        resource: ConfigResource::Topic(name),
        ..
    }
    | Command::ReplaceConfigs {
        resource: ConfigResource::Topic(name),
        ..
    }) = command
    else {
        return None;
    };
    let known = image.links.mirror(image.topic(name)?.id);
    let mut mirror = Mirror::clone(known.filter(|mirror| mirror.is_read_only())?);
    let followed = without_limits(&mirror.source_settings);
    match command {
        Command::AlterConfigs { changes, .. } => {
            let set = changes
                .iter()
                .filter(|change| change.operation != ConfigOperation::Delete);
            let lifted = lifted_limit(set.map(|change| &change.key)).filter(|key| {
                !mirror.overridden.contains(*key) && changes.iter().all(|change| change.key != *key)
            });
            changes.extend(lifted.map(|key| ConfigChange {
                key: key.into(),
                operation: ConfigOperation::Set,
                value: Some("-1".into()),
            }));
            for change in changes {
                if change.operation != ConfigOperation::Delete {
                    mirror.overridden.insert(change.key.clone());
                } else if let Some(value) = followed.get(&change.key) {
                    mirror.overridden.remove(&change.key);
                    change.operation = ConfigOperation::Set;
                    change.value = Some(value.clone());
                }
            }
        }
        Command::ReplaceConfigs { configs, .. } => {
            configs.extend(lifted_limit(configs.keys()).map(|key| (key.into(), "-1".into())));
            mirror.overridden = configs.keys().cloned().collect();
            for (key, value) in &followed {
                configs.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        _ => {}
    }
    Some(record(mirror))
}

/// An archive with one limit of its own must not inherit the other from its source.
fn lifted_limit<'a>(keys: impl Iterator<Item = &'a String> + Clone) -> Option<&'static str> {
    match LIMITS.map(|limit| keys.clone().any(|key| key == limit)) {
        [true, false] => Some("retention.bytes"),
        [false, true] => Some("retention.ms"),
        _ => None,
    }
}

/// Until its promotion, a mirror deletes only what its source has deleted. A copied limit could be
/// out of date, and deleted records are never fetched again.
fn without_limits(source_settings: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut settings = source_settings.clone();
    settings.extend(LIMITS.map(|key| (key.into(), "-1".into())));
    settings
}

fn record(mirror: Mirror) -> ClusterRecord {
    ClusterRecord::Extension(RecordExtension::Mirror(mirror))
}

fn in_state(mirror: &Mirror, state: MirrorState, reason: Option<String>) -> ClusterRecord {
    record(Mirror {
        state,
        reason,
        ..mirror.clone()
    })
}

fn link_record(link: Link) -> ClusterRecord {
    ClusterRecord::Extension(RecordExtension::Link(link))
}

fn adding_topics(link: &Link, adds_topics: bool) -> ClusterRecord {
    link_record(Link {
        adds_topics,
        ..link.clone()
    })
}

fn base(records: Vec<MetadataRecord>) -> Vec<ClusterRecord> {
    records.into_iter().map(ClusterRecord::Base).collect()
}

fn find<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a Link, Refusal> {
    let missing = || Refusal::ResourceNotFound(format!("link {name} does not exist"));
    Ok(image.links.link(name).ok_or_else(missing)?)
}

fn name_of<'a>(image: &'a ClusterImage, mirror: &Mirror) -> &'a str {
    image
        .topic_by_id(mirror.topic_id)
        .map_or("", |topic| &topic.name)
}

fn create(image: &ClusterImage, context: &ControllerContext, mut link: Link) -> Decided {
    if image.links.link(&link.name).is_some() {
        return Err(Refusal::InvalidRequest(format!(
            "link {} exists",
            link.name
        )));
    } else if image.cluster_id.as_ref() == Some(&link.source_cluster_id) {
        return Err(Refusal::InvalidRequest(
            "the source has the id of this cluster".into(),
        ));
    } else if link.replication_factor != -1 && link.replication_factor < 1 {
        let reason = "the replication factor must be at least 1";
        return Err(Refusal::InvalidReplicationFactor(reason.into()));
    }
    let lifted = lifted_limit(link.settings.keys());
    link.settings
        .extend(lifted.map(|key| (key.into(), "-1".into())));
    validate_topic_configs(
        &link.settings,
        None,
        &context.broker,
        context.remote_enabled,
    )
    .map_err(Refusal::InvalidConfig)?;
    Ok(vec![adding_topics(&link, true)])
}

/// A mirror stays one, whether or not its name still matches.
fn alter(image: &ClusterImage, altered: Link) -> Decided {
    let link = find(image, &altered.name)?;
    // A link whose mirrors are all promoted has stopped adding topics by itself.
    let is_done = image.links.mirrors_of(&link.name).next().is_some()
        && !image.links.mirrors_of(&link.name).any(|m| m.is_read_only());
    Ok(vec![link_record(Link {
        adds_topics: link.adds_topics || is_done && altered.topics != link.topics,
        topics: altered.topics,
        groups: altered.groups,
        exclusions: altered.exclusions,
        ..link.clone()
    })])
}

fn delete(image: &ClusterImage, name: String) -> Decided {
    find(image, &name)?;
    if let Some(mirror) = image.links.mirrors_of(&name).find(|m| m.is_read_only()) {
        return Err(Refusal::InvalidRequest(format!(
            "{} is still a mirror. To keep the topics, promote the link or fail it over; otherwise pause the link and delete them",
            name_of(image, mirror)
        )));
    }
    Ok(vec![ClusterRecord::Extension(RecordExtension::RemoveLink(
        name,
    ))])
}

fn no_mirror(topic: &str, link: &str) -> Refusal {
    Refusal::ResourceNotFound(format!("{topic} is no mirror of link {link}"))
}

fn check_not_failed(image: &ClusterImage, mirror: &Mirror) -> Result<(), Refusal> {
    let advice = if mirror.state == MirrorState::Failed {
        "fail it over, or delete it for a new copy"
    } else {
        "see `strandline link repair`"
    };
    mirror.failure().map_or(Ok(()), |reason| {
        let name = name_of(image, mirror);
        Err(Refusal::InvalidRequest(format!(
            "{name} has failed; {advice}: {reason}"
        )))
    })
}

fn act(image: &ClusterImage, action: LinkAction, name: &str, topic: Option<&str>) -> Decided {
    let link = find(image, name)?;
    check_placed(image)?;
    let all = image.links.mirrors_of(name);
    let mut chosen: Vec<_> = all
        .filter(|m| topic.is_none_or(|only| only == name_of(image, m)))
        .collect();
    if let Some(topic) = topic.filter(|_| chosen.is_empty()) {
        return Err(no_mirror(topic, name));
    }
    chosen.retain(|mirror| mirror.is_read_only());
    for mirror in &chosen {
        let is_stuck = mirror.state == MirrorState::Failed && action != LinkAction::Failover;
        if action == LinkAction::Promote || is_stuck && topic.is_some() {
            check_not_failed(image, mirror)?;
        }
    }
    let mut link = link.clone();
    let mut records = Vec::new();
    let ends_promotion =
        topic.is_none() || chosen.iter().any(|m| m.state == MirrorState::Promoting);
    let has_groups = action != LinkAction::Promote && ends_promotion && link.cancel_moves();
    // A failover of the mirror that holds a promotion back lets the other topics go on.
    let is_stopped = matches!(action, LinkAction::Pause | LinkAction::Resume) && topic.is_some();
    if has_groups || ends_promotion && is_stopped {
        let others = image.links.mirrors_of(name).map(|mirror| mirror.topic_id);
        records = promotion::cancel(image, others, "an operator has changed its link");
        records.push(link_record(link.clone()));
    }
    let state = match action {
        LinkAction::Failover => {
            let ends = chosen.iter().map(|mirror| (mirror.topic_id, Vec::new()));
            link.adds_topics &= !chosen.is_empty() || topic.is_some();
            records.extend(promotion::make_writable(image, link, &ends.collect()));
            return Ok(records);
        }
        LinkAction::Promote => MirrorState::Promoting,
        LinkAction::Pause => MirrorState::Paused,
        LinkAction::Resume => MirrorState::Active,
    };
    chosen.retain(|mirror| mirror.state != MirrorState::Failed && mirror.state != state);
    records.extend(chosen.iter().map(|m| in_state(m, state, None)));
    if topic.is_none() && action != LinkAction::Promote {
        records.push(adding_topics(&link, action == LinkAction::Resume));
    }
    Ok(records)
}

fn add_mirror(
    image: &ClusterImage,
    context: &ControllerContext,
    mut topic: NewTopic,
    mirror: Mirror,
) -> Decided {
    let link = find(image, &mirror.link)?;
    if !link.adds_topics || is_internal_topic(&topic.name) {
        return Ok(Vec::new());
    }
    check_placed(image)?;
    topic.configs = without_limits(&mirror.source_settings);
    topic.configs.extend(link.settings.clone());
    let policy = TopicConfig::resolve(&topic.configs, &context.broker).cleanup_policy;
    if context.remote_enabled && !policy.compact && !topic.configs.contains_key(TIER_KEY) {
        topic
            .configs
            .extend([TIER_KEY, TIER_BY_DEFAULT].map(|key| (key.into(), "true".into())));
    }
    let mut records = base(create_topic(image, context, &topic)?);
    records.push(record(mirror));
    Ok(records)
}

fn follow_settings(
    image: &ClusterImage,
    context: &ControllerContext,
    mirror: Mirror,
    name: &str,
    source_settings: BTreeMap<String, String>,
) -> Decided {
    let mut followed = without_limits(&source_settings);
    // An archive must not begin to compact its history.
    let is_archive = LIMITS.iter().any(|key| mirror.overridden.contains(*key));
    followed.retain(|key, _| !is_archive || key != "cleanup.policy");
    let changes = followed
        .iter()
        .filter(|(key, _)| !mirror.overridden.contains(*key));
    let changes = changes.map(|(key, value)| ConfigChange {
        key: key.clone(),
        operation: ConfigOperation::Set,
        value: Some(value.clone()),
    });
    let resource = ConfigResource::Topic(name.to_owned());
    let mut records = base(alter_configs(
        image,
        context,
        &resource,
        &changes.collect::<Vec<_>>(),
    )?);
    records.push(record(Mirror {
        source_settings,
        ..mirror
    }));
    Ok(records)
}

fn next_epoch(id: TopicIdPartition, state: &PartitionImage) -> ClusterRecord {
    ClusterRecord::Base(MetadataRecord::Partition {
        topic_id: id.topic_id,
        partition: id.partition,
        state: PartitionImage {
            leader_epoch: LeaderEpoch(state.leader_epoch.0 + 1),
            partition_epoch: state.partition_epoch + 1,
            ..state.clone()
        },
    })
}
