//! DescribeShareGroupOffsets, AlterShareGroupOffsets, DeleteShareGroupOffsets, and the deletion of a
//! share group. The group coordinator serves them, and calls the share coordinators.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use strandline_coordinator::consumer::by_topic;
use strandline_coordinator::share::{StateCommand, StateResult};
use strandline_coordinator::{GroupCoordinator, GroupError, GroupType, Reply};
use strandline_metadata::ClusterImage;
use strandline_types::acl::AclOperation::{self, Describe, Read};
use strandline_types::{TopicId, TopicIdPartition, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::share::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupOffsets,
    PartitionOffset, RequestedOffsets, RequestedTopic, TopicOffsets,
};
use strandline_wire::share_state::InitializeState;
use tokio::time::Instant;

use super::{
    CHANGE_TIMEOUT, check_enabled, group_step, on_coordinators, on_coordinators_until, succeeded,
};
use crate::failure::WithError;
use crate::groups::{home, home_in};
use crate::look_up::topic_key;
use crate::message::AnswerRoom;
use crate::{Call, Services, text};
use strandline_coordinator_runtime::groups::end_offsets;
use strandline_link::CopyShareOffsets;

/// The size of a partition in a response.
const PARTITION_BYTES: usize = 32;
/// In a mirror, a state epoch that is a multiple of this marks an administrator's reset, which a
/// link must not undo.
const RESET_EPOCH_STEP: i32 = 1024;

/// The author of new start offsets.
#[derive(Clone, Copy)]
enum Author {
    Administrator,
    Link,
}

fn is_reset(state_epoch: i32) -> bool {
    state_epoch > 0 && state_epoch % RESET_EPOCH_STEP == 0
}

fn next_state_epoch(image: &ClusterImage, topic: TopicId, author: Author, epoch: i32) -> i32 {
    let mirror = image.links().mirror(topic);
    let step = match author {
        Author::Administrator if mirror.is_some_and(|mirror| mirror.is_read_only()) => {
            RESET_EPOCH_STEP - epoch.rem_euclid(RESET_EPOCH_STEP)
        }
        Author::Link if is_reset(epoch.saturating_add(1)) => 2,
        Author::Administrator | Author::Link => 1,
    };
    epoch.saturating_add(step)
}

fn check_group(services: &Services, group: &str) -> Result<(), GroupError> {
    check_enabled(services)?;
    let is_valid = !group.trim().is_empty() && i16::try_from(group.len()).is_ok();
    let code = ErrorCode::InvalidGroupId;
    is_valid
        .then_some(())
        .ok_or_else(|| GroupError::new(code, code.message()))
}

/// The id of a topic on which the client has the right.
fn topic_id(
    call: &Call,
    image: &ClusterImage,
    operation: AclOperation,
    name: &str,
) -> Result<TopicId, ErrorCode> {
    call.authorize(operation, &topic_key(name))?;
    image
        .topic(name)
        .map(|topic| topic.id)
        .ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn existing(
    image: &ClusterImage,
    topic: Result<TopicId, ErrorCode>,
    partition: i32,
) -> Result<TopicIdPartition, ErrorCode> {
    let partition = TopicIdPartition {
        topic_id: topic?,
        partition,
    };
    image
        .partition(partition)
        .map(|_| partition)
        .ok_or(ErrorCode::UnknownTopicOrPartition)
}

pub async fn describe_share_group_offsets(
    call: &Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::new();
    let mut room = AnswerRoom::of(call);
    for RequestedOffsets { group_id, topics } in request.groups {
        groups.push(match describe(call, &group_id, topics, &mut room).await {
            Ok(topics) => GroupOffsets {
                group_id,
                topics,
                ..GroupOffsets::default()
            },
            Err(error) => GroupOffsets {
                group_id,
                topics: Vec::new(),
                error_code: error.code.code(),
                error_message: error.message,
            },
        });
    }
    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: 0,
        groups,
    }
}

async fn describe(
    call: &Call,
    group: &str,
    topics: Option<Vec<RequestedTopic>>,
    room: &mut AnswerRoom,
) -> Result<Vec<TopicOffsets>, GroupError> {
    check_group(&call.services, group)?;
    let services = &call.services;
    let id = group.to_owned();
    let query = move |c: &GroupCoordinator| c.share_partitions(&id);
    let known = services.groups.running.query(home(call, group)?, query);
    let known = known.await?.unwrap_or_default();
    let image = call.image();
    let topics = topics.unwrap_or_else(|| {
        let named = by_topic(&known).into_iter().filter_map(|(id, partitions)| {
            Some(RequestedTopic {
                name: image.topic_by_id(id)?.name.to_string(),
                partitions,
            })
        });
        named.filter(|topic| call.sees_topic(&topic.name)).collect()
    });
    let bytes = |t: &RequestedTopic| t.name.len() + PARTITION_BYTES * (1 + t.partitions.len());
    if !room.takes(topics.iter().map(bytes).sum()) {
        return Err(GroupError::invalid_request(AnswerRoom::reason()));
    }
    let ids: Vec<_> = topics
        .iter()
        .map(|topic| topic_id(call, &image, Describe, &topic.name))
        .collect();
    let mut wanted = BTreeMap::new();
    for (topic, id) in topics.iter().zip(&ids) {
        let each = topic
            .partitions
            .iter()
            .filter_map(|index| existing(&image, *id, *index).ok());
        wanted.extend(each.filter(|each| known.contains(each)).map(|each| {
            (
                each,
                TopicPartition::new(topic.name.as_str(), each.partition),
            )
        }));
    }
    let summaries = wanted.keys().map(|each| (*each, StateCommand::Summary));
    let states = on_coordinators(&call.services, group, summaries.collect()).await;
    let states = BTreeMap::from_iter(states);
    let ends = end_offsets(
        &services.node,
        &services.partitions,
        &services.connections,
        wanted.values().cloned().collect(),
    )
    .await;
    let with_ends = states.iter().filter_map(|(key, state)| {
        Some((*key, state.as_ref().ok()?, *ends.get(wanted.get(key)?)?))
    });
    let with_ends: Vec<_> = with_ends.collect();
    let lags = services.share.lags(&with_ends).await;
    let lags: BTreeMap<_, _> = with_ends.iter().map(|(key, _, _)| *key).zip(lags).collect();
    let offset = |id: Result<TopicId, ErrorCode>, partition: i32| {
        let key = existing(&image, id, partition).ok();
        let blank = PartitionOffset {
            partition,
            ..PartitionOffset::default()
        };
        match (id, key.and_then(|key| states.get(&key))) {
            (Err(error @ ErrorCode::TopicAuthorizationFailed), _) | (_, Some(&Err(error))) => {
                PartitionOffset {
                    error_code: error.code(),
                    error_message: Some(error.message().to_owned()),
                    ..blank
                }
            }
            (_, Some(Ok(state))) => {
                let lag = key.and_then(|key| *lags.get(&key)?).unwrap_or(-1);
                PartitionOffset {
                    start_offset: state.start_offset,
                    leader_epoch: state.leader_epoch,
                    lag,
                    ..blank
                }
            }
            (_, None) => blank,
        }
    };
    let described = topics.into_iter().zip(ids).map(|(topic, id)| TopicOffsets {
        name: topic.name,
        topic_id: id.map_or_default(|id| id.0),
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| offset(id, partition))
            .collect(),
    });
    Ok(described.collect())
}

pub async fn alter_share_group_offsets(
    call: &Call,
    request: m::AlterShareGroupOffsetsRequest,
) -> m::AlterShareGroupOffsetsResponse {
    let image = call.image();
    let mut offsets = BTreeMap::new();
    let mut topics = Vec::new();
    for topic in request.topics {
        let id = topic_id(call, &image, Read, &topic.topic_name);
        if id.is_err() && topic.partitions.is_empty() {
            continue;
        }
        let partitions = topic.partitions.iter().map(|each| {
            let found = match existing(&image, id, each.partition_index) {
                Ok(_) if each.start_offset < 0 => Err(ErrorCode::InvalidRequest),
                found => found,
            };
            offsets.extend(found.map(|found| (found, each.start_offset)));
            (each.partition_index, found)
        });
        let partitions: Vec<_> = partitions.collect();
        topics.push((topic.topic_name, id, partitions));
    }
    let response = m::AlterShareGroupOffsetsResponse::default();
    let altering = alter(
        &call.services,
        &request.group_id,
        offsets,
        Author::Administrator,
    );
    let results = match altering.await {
        Ok(results) => results,
        Err(error) => return response.with_group_error(error),
    };
    let topics = topics.into_iter().map(|(name, id, partitions)| {
        let partitions = partitions.into_iter().map(|(index, found)| {
            let error =
                found.map_or_else(Some, |found| results.get(&found)?.as_ref().err().copied());
            AlteredPartition::default()
                .with_partition_index(index)
                .with_error_code(error.map_or(0, ErrorCode::code))
                .with_error_message(error.map(|error| text(error.message())))
        });
        AlteredTopic::default()
            .with_topic_name(name)
            .with_topic_id(id.map_or_default(|id| id.0))
            .with_partitions(partitions.collect())
    });
    response.with_responses(topics.collect())
}

/// Sets the start offsets that a link has read at its source.
pub async fn copy_share_offsets(
    services: &Services,
    mut request: CopyShareOffsets,
) -> Result<String, String> {
    let group = &request.group().to_owned();
    let image = services.node.quorum.image();
    let mut planned = String::new();
    let copied = async {
        let id = group.clone();
        let query = move |c: &GroupCoordinator| c.share_partitions(&id);
        let known = services
            .groups
            .running
            .query(home_in(&image, group)?, query)
            .await?;
        let summaries = known
            .into_iter()
            .flatten()
            .map(|each| (each, StateCommand::Summary));
        let mut own = BTreeMap::new();
        let mut reset = BTreeSet::new();
        for (partition, state) in on_coordinators(services, group, summaries.collect()).await {
            let state = state?;
            own.extend((state.start_offset >= 0).then_some((partition, state.start_offset)));
            reset.extend(is_reset(state.state_epoch).then_some(partition));
        }
        request.follow_except(&image, &reset);
        let (due, state) = request.plan(&image, &own);
        planned = state;
        if !due.is_empty() {
            let results = alter(services, group, due, Author::Link)
                .await
                .map_err(|error| error.code)?;
            results
                .into_values()
                .try_for_each(|result| result.map(drop))?;
        }
        Ok(())
    };
    match copied.await {
        Ok(()) => Ok(planned),
        Err(code) => Ok(request.with_planned(CopyShareOffsets::rejected(code)?, &planned)),
    }
}

/// Each new offset gets a higher state epoch, which fences a leader that still has the old state.
async fn alter(
    services: &Services,
    group: &str,
    offsets: BTreeMap<TopicIdPartition, i64>,
    author: Author,
) -> Result<BTreeMap<TopicIdPartition, StateResult>, GroupError> {
    check_group(services, group)?;
    // A request without a valid partition must not create the group.
    if offsets.is_empty() {
        let id = group.to_owned();
        let is_missing = move |c: &GroupCoordinator| c.group_type(&id).is_none();
        let partition = home_in(&services.node.quorum.image(), group)?;
        if services.groups.running.query(partition, is_missing).await? {
            return Ok(BTreeMap::new());
        }
    }
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let step = |commands| on_coordinators_until(services, group, commands, deadline);
    let partitions = offsets.keys().copied().collect();
    let partitions = group_step(services, group, |c, token, id, now| {
        c.begin_share_alteration(token, id, partitions, now)
    })
    .await?;
    let summaries = partitions
        .iter()
        .map(|partition| (*partition, StateCommand::Summary));
    let summaries = step(summaries.collect()).await;
    let image = services.node.quorum.image();
    let commands = summaries.iter().zip(offsets.values()).filter_map(
        |((partition, summary), &start_offset)| {
            let epoch = summary.as_ref().ok()?.state_epoch;
            let state_epoch = next_state_epoch(&image, partition.topic_id, author, epoch);
            let state = InitializeState {
                partition: 0,
                state_epoch,
                start_offset,
            };
            Some((*partition, StateCommand::Initialize(state)))
        },
    );
    let results = step(commands.collect()).await;
    let done = succeeded(&results);
    // The read ties each offset to the present log, so that an unclean election is noticed. The
    // leader's own read does so if this one fails.
    let image = services.node.quorum.image();
    let reads = done.iter().filter_map(|partition| {
        let leader_epoch = image.partition(*partition)?.leader_epoch.0;
        Some((*partition, StateCommand::Read { leader_epoch }))
    });
    let announcing = services
        .share
        .announce_reset(group, Vec::from_iter(partitions));
    let (_, unaware) = tokio::join!(step(reads.collect()), announcing);
    group_step(services, group, move |c, token, id, _| {
        c.finish_share_alteration(token, id, &done)
    })
    .await?;
    let unaware = unaware
        .into_iter()
        .map(|partition| (partition, Err(ErrorCode::CoordinatorNotAvailable)));
    Ok(summaries
        .into_iter()
        .chain(results)
        .chain(unaware)
        .collect())
}

pub async fn delete_share_group_offsets(
    call: &Call,
    request: m::DeleteShareGroupOffsetsRequest,
) -> m::DeleteShareGroupOffsetsResponse {
    let image = call.image();
    let group = request.group_id.as_str();
    let ids: Vec<_> = request
        .topics
        .iter()
        .map(|topic| topic_id(call, &image, Read, &topic.topic_name))
        .collect();
    let topics: BTreeSet<TopicId> = ids.iter().flatten().copied().collect();
    let deleting = async {
        check_group(&call.services, group)?;
        let deleted = delete_states(call, group, Some(topics.clone())).await?;
        group_step(&call.services, group, move |c, token, id, _| {
            c.finish_share_deletion(token, id, &topics)
        })
        .await?;
        Ok::<_, GroupError>(deleted)
    };
    let response = m::DeleteShareGroupOffsetsResponse::default();
    let deleted = match deleting.await {
        Ok(deleted) => deleted,
        Err(error) => return response.with_group_error(error),
    };
    let results = request.topics.iter().zip(ids).map(|(topic, id)| {
        let result = DeletedTopic::default().with_topic_name(topic.topic_name.clone());
        let (code, message) = match id {
            Ok(id) if deleted.contains(&id) => return result.with_topic_id(id.0),
            Ok(_) => (
                ErrorCode::UnknownTopicOrPartition,
                "There is no offset information to delete.",
            ),
            Err(code) => (code, code.message()),
        };
        result
            .with_error_code(code.code())
            .with_error_message(Some(text(message)))
    });
    response.with_responses(results.collect())
}

/// DeleteGroups for a share group; `None` for a group of another type.
pub async fn delete_share_group(call: &Call, group: &str) -> Option<Result<Reply, ErrorCode>> {
    let groups = &call.services.groups;
    let id = group.to_owned();
    let partition = home(call, group).ok()?;
    let query =
        move |c: &GroupCoordinator| (c.group_type(&id) == Some(GroupType::Share)).then_some(id);
    let id = groups.running.query(partition, query).await.ok()??;
    if let Err(error) = delete_states(call, group, None).await {
        return Some(Err(error.code));
    }
    let deleted = groups.ask(partition, move |c, token, _| {
        c.delete_share_group(token, &id)
    });
    Some(deleted.await)
}

/// The first two steps of a deletion. Returns the topics that had state.
async fn delete_states(
    call: &Call,
    group: &str,
    topics: Option<BTreeSet<TopicId>>,
) -> Result<BTreeSet<TopicId>, GroupError> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let partitions = group_step(&call.services, group, move |c, token, id, now| {
        c.begin_share_deletion(token, id, topics.as_ref(), now)
    })
    .await?;
    let commands = partitions
        .iter()
        .map(|partition| (*partition, StateCommand::Delete));
    let results = on_coordinators_until(&call.services, group, commands.collect(), deadline)
        .await
        .into_iter();
    let announcing = call
        .services
        .share
        .announce_reset(group, Vec::from_iter(partitions));
    if !announcing.await.is_empty() {
        return Err(ErrorCode::CoordinatorNotAvailable.into());
    }
    results
        .map(|(partition, result)| result.map(|_| partition.topic_id).map_err(GroupError::from))
        .collect()
}
