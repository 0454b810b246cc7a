//! `OffsetCommit`, `OffsetFetch`, `OffsetDelete`.

use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use strandline_coordinator::{
    CommitPartition, GroupCoordinator, MemberIdentity, OffsetAndMetadata, Outcome, Reply,
};
use strandline_metadata::link::COPIED_EPOCH;
use strandline_metadata::{ClusterImage, TopicImage};
use strandline_node::runtime::clock::now_ms;
use strandline_types::{TopicId, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::by_topic_id::{BY_ID, id_of};

use super::super::message::AnswerRoom;
use super::super::{Call, text};
use super::{ask, ask_on_behalf, failure, home, optional, string};

/// The version of OffsetCommit that members of the consumer protocol need (KIP-848).
const WITH_MEMBER_EPOCH: i16 = 9;

/// The topics of a request that names them, and since version 10 by their ids.
struct Topics<'a> {
    call: &'a Call,
    image: &'a ClusterImage,
    by_id: bool,
}

impl<'a> Topics<'a> {
    fn of(call: &'a Call, image: &'a ClusterImage) -> Self {
        let by_id = call.version >= BY_ID;
        Self { call, image, by_id }
    }

    fn find(&self, named: &str) -> Result<&'a TopicImage, ErrorCode> {
        if self.by_id {
            let found = self.image.topic_by_id(TopicId(id_of(named)));
            let found = found.filter(|topic| self.call.sees_topic(&topic.name));
            found.map(|t| &**t).ok_or(ErrorCode::UnknownTopicId)
        } else {
            let found = self.image.topic(named);
            found
                .map(|t| &**t)
                .ok_or(ErrorCode::UnknownTopicOrPartition)
        }
    }

    /// A topic as the answer names it; `None` where it has no id any more.
    fn named(&self, name: &str) -> Option<m::TopicName> {
        if !self.by_id {
            return Some(m::TopicName(text(name)));
        }
        let id = self.image.topic(name)?.id.0;
        Some(m::TopicName(text(id.to_string())))
    }
}

/// A partition, and its code where that is known without the coordinator.
type KnownCode = (i32, Option<ErrorCode>);

/// The error of a commit before version 9, whose clients know neither member epochs nor missing groups.
fn old_version_error(
    coordinator: &GroupCoordinator,
    group: &str,
    member: &MemberIdentity,
) -> Option<ErrorCode> {
    if coordinator.has_member_epoch(group, &member.member_id) {
        return Some(ErrorCode::UnsupportedVersion);
    }
    let is_missing = member.generation >= 0 && coordinator.group_type(group).is_none();
    is_missing.then_some(ErrorCode::IllegalGeneration)
}

pub async fn offset_commit(
    call: &Call,
    request: m::OffsetCommitRequest,
) -> m::OffsetCommitResponse {
    let group = request.group_id.to_string();
    let member = MemberIdentity {
        member_id: string(&request.member_id),
        instance_id: optional(request.group_instance_id.as_ref()),
        generation: request.generation_id_or_member_epoch,
    };
    let image = call.image();
    let topics = Topics::of(call, &image);
    let now = now_ms();
    // Versions 2 to 4 may name a retention of their own.
    let retention_ms = request.retention_time_ms;
    let expires = (retention_ms >= 0).then(|| now.saturating_add(retention_ms));
    let mut commits = Vec::new();
    // One entry for each partition, in the order of the request: an error code that is known already, or `None` where
    // the coordinator decides.
    let mut known: Vec<(m::TopicName, Vec<KnownCode>)> = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        let found = topics.find(&topic.name);
        // Kafka's answer has a place for a topic without partitions only if the topic is unknown.
        if topic.partitions.is_empty() && found.is_ok() {
            continue;
        }
        for p in topic.partitions {
            let here = found.and_then(|t| {
                let known = t.partitions.contains_key(&p.partition_index);
                known.then_some(t).ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            partitions.push((p.partition_index, here.err()));
            if let Ok(found) = here {
                let metadata = optional(p.committed_metadata.as_ref());
                commits.push(CommitPartition {
                    topic: found.name.to_string(),
                    partition: p.partition_index,
                    offset: OffsetAndMetadata {
                        offset: p.committed_offset,
                        leader_epoch: p.committed_leader_epoch,
                        metadata: metadata.unwrap_or_default(),
                        commit_timestamp_ms: now,
                        expire_timestamp_ms: expires,
                    },
                });
            }
        }
        known.push((topic.name, partitions));
    }
    let count = commits.len();
    let is_old = call.version < WITH_MEMBER_EPOCH;
    let asked = group.clone();
    let mut decided = if count == 0 {
        Vec::new()
    } else {
        match ask_on_behalf(call, &group, move |c, token, now| {
            if is_old && let Some(code) = old_version_error(c, &asked, &member) {
                let reply = Reply::OffsetCommit(vec![code; count]);
                return Outcome {
                    replies: vec![(token, reply)],
                    appends: Vec::new(),
                };
            }
            c.commit_offsets(token, &asked, &member, commits, now)
        })
        .await
        {
            Ok(Reply::OffsetCommit(codes)) => codes,
            other => vec![failure(other); count],
        }
    }
    .into_iter();
    let topics = known.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, code)| {
            let code = code.or_else(|| decided.next());
            (index, code.unwrap_or(ErrorCode::UnknownServerError))
        });
        committed_topic(name, partitions)
    });
    m::OffsetCommitResponse::default().with_topics(topics.collect())
}

pub fn committed_topic(
    name: m::TopicName,
    partitions: impl Iterator<Item = (i32, ErrorCode)>,
) -> OffsetCommitResponseTopic {
    let partitions = partitions.map(|(index, code)| {
        OffsetCommitResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code.code())
    });
    OffsetCommitResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

/// Topics and partitions of one group in the order of the request; `None` asks for everything.
type Wanted = Option<Vec<(m::TopicName, Vec<i32>)>>;
type Committed = Vec<(m::TopicName, Vec<(i32, Position)>)>;
/// A position, if there is one; an error where a transaction may still change it, and the client asks for stable ones.
type Position = Result<Option<OffsetAndMetadata>, ErrorCode>;
/// Bytes of a position in an answer, beside its metadata.
const POSITION_BYTES: usize = 24;

/// The positions of a group. One that does not fit fails the group, and the groups behind it that have positions.
async fn committed(
    call: &Call,
    group: &str,
    (member_id, member_epoch): (Option<String>, i32),
    wanted: Wanted,
    require_stable: bool,
    room: &mut AnswerRoom,
) -> Result<Committed, ErrorCode> {
    let partition = home(call, group)?;
    let asked = group.to_owned();
    let mut left = *room;
    let query = move |c: &GroupCoordinator| {
        let checked = c.check_offset_fetch(&asked, member_id.as_deref(), member_epoch);
        let found = checked.and_then(|()| positions(c, &asked, wanted, require_stable, &mut left));
        (found, left)
    };
    let (found, left) = call.services.groups.running.query(partition, query).await?;
    *room = left;
    found
}

fn positions(
    coordinator: &GroupCoordinator,
    group: &str,
    wanted: Wanted,
    require_stable: bool,
    room: &mut AnswerRoom,
) -> Result<Committed, ErrorCode> {
    let unstable = |tp: &TopicPartition| require_stable && coordinator.is_unstable(group, tp);
    let mut copy = |position: &OffsetAndMetadata| {
        let fits = room.takes(POSITION_BYTES + position.metadata.len());
        fits.then(|| position.clone())
            .ok_or(ErrorCode::InvalidRequest)
    };
    let mut all: Committed = Vec::new();
    if let Some(topics) = wanted {
        for (name, partitions) in topics {
            let mut found = Vec::with_capacity(partitions.len());
            for p in partitions {
                let tp = TopicPartition::new(name.as_str(), p);
                let position = if unstable(&tp) {
                    Err(ErrorCode::UnstableOffsetCommit)
                } else {
                    Ok(coordinator.offset(group, &tp).map(&mut copy).transpose()?)
                };
                found.push((p, position));
            }
            all.push((name, found));
        }
    } else {
        for (tp, position) in coordinator.offsets(group) {
            let position = if unstable(tp) {
                Err(ErrorCode::UnstableOffsetCommit)
            } else {
                Ok(Some(copy(position)?))
            };
            let entry = (tp.partition, position);
            match all.last_mut() {
                Some((name, partitions)) if name.as_str() == &*tp.topic => {
                    partitions.push(entry);
                }
                _ => all.push((m::TopicName(text(tp.topic.to_string())), vec![entry])),
            }
        }
    }
    Ok(all)
}

pub async fn offset_fetch(call: &Call, request: m::OffsetFetchRequest) -> m::OffsetFetchResponse {
    if call.version >= 8 {
        return fetch_groups(call, request).await;
    }
    let wanted = request.topics.clone().map(|topics| {
        let topics = topics.into_iter().map(|t| (t.name, t.partition_indexes));
        topics.collect()
    });
    let stable = request.require_stable;
    let mut room = AnswerRoom::of(call);
    let found = committed(
        call,
        &request.group_id,
        (None, -1),
        wanted,
        stable,
        &mut room,
    );
    let response = m::OffsetFetchResponse::default();
    match found.await {
        Ok(found) => {
            let topics = found.into_iter().map(|(name, all)| fetched(name, all));
            response.with_topics(topics.collect())
        }
        Err(code) if call.version >= 2 => response.with_error_code(code.code()),
        Err(code) => {
            // Version 1 has no error of its own; every partition carries it.
            let topics = request.topics.into_iter().flatten();
            response.with_topics(topics.map(|topic| failed_fetch(topic, code)).collect())
        }
    }
}

/// From version 8 on, a request names several groups.
async fn fetch_groups(call: &Call, request: m::OffsetFetchRequest) -> m::OffsetFetchResponse {
    let stable = request.require_stable;
    let image = call.image();
    let known = Topics::of(call, &image);
    let mut groups = Vec::new();
    let mut room = AnswerRoom::of(call);
    for asked in request.groups {
        // Topics whose ids nobody has are not asked for.
        let mut unknown = Vec::new();
        let wanted = asked.topics.map(|topics| {
            let mut wanted = Vec::new();
            for topic in topics {
                match known.find(&topic.name) {
                    Err(code) if known.by_id => unknown.push((topic, code)),
                    Ok(found) if known.by_id => {
                        let name = m::TopicName(text(found.name.to_string()));
                        wanted.push((name, topic.partition_indexes));
                    }
                    _ => wanted.push((topic.name, topic.partition_indexes)),
                }
            }
            wanted
        });
        let member = (optional(asked.member_id.as_ref()), asked.member_epoch);
        let found = committed(call, &asked.group_id, member, wanted, stable, &mut room).await;
        let answer = OffsetFetchResponseGroup::default().with_group_id(asked.group_id);
        groups.push(match found {
            Ok(found) => {
                let found = found
                    .into_iter()
                    .filter_map(|(name, all)| Some(fetched_of_group(known.named(&name)?, all)));
                let unknown = unknown
                    .into_iter()
                    .map(|(topic, code)| failed_group_fetch(topic, code));
                answer.with_topics(found.chain(unknown).collect())
            }
            Err(code) => answer.with_error_code(code.code()),
        });
    }
    m::OffsetFetchResponse::default().with_groups(groups)
}

/// A topic with one error for all of its partitions, up to version 7.
pub fn failed_fetch(topic: OffsetFetchRequestTopic, code: ErrorCode) -> OffsetFetchResponseTopic {
    let partitions = topic.partition_indexes.into_iter();
    fetched(topic.name, partitions.map(|index| (index, Err(code))))
}

fn fetched(
    name: m::TopicName,
    partitions: impl IntoIterator<Item = (i32, Position)>,
) -> OffsetFetchResponseTopic {
    let partitions = partitions.into_iter().map(|(index, position)| {
        let (code, offset, epoch, metadata) = parts(position);
        OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(code.code())
            .with_committed_offset(offset)
            .with_committed_leader_epoch(epoch)
            .with_metadata(Some(text(metadata)))
    });
    OffsetFetchResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

/// The same as [`failed_fetch`], from version 8 on.
pub fn failed_group_fetch(
    topic: OffsetFetchRequestTopics,
    code: ErrorCode,
) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.into_iter();
    fetched_of_group(topic.name, partitions.map(|index| (index, Err(code))))
}

fn fetched_of_group(
    name: m::TopicName,
    partitions: impl IntoIterator<Item = (i32, Position)>,
) -> OffsetFetchResponseTopics {
    let partitions = partitions.into_iter().map(|(index, position)| {
        let (code, offset, epoch, metadata) = parts(position);
        OffsetFetchResponsePartitions::default()
            .with_partition_index(index)
            .with_error_code(code.code())
            .with_committed_offset(offset)
            .with_committed_leader_epoch(epoch)
            .with_metadata(Some(text(metadata)))
    });
    OffsetFetchResponseTopics::default()
        .with_name(name)
        .with_partitions(partitions.collect())
}

fn parts(position: Position) -> (ErrorCode, i64, i32, String) {
    match position {
        Ok(Some(o)) if o.leader_epoch == COPIED_EPOCH => {
            (ErrorCode::None, o.offset, -1, o.metadata)
        }
        Ok(Some(o)) => (ErrorCode::None, o.offset, o.leader_epoch, o.metadata),
        Ok(None) => (ErrorCode::None, -1, -1, String::new()),
        Err(code) => (code, -1, -1, String::new()),
    }
}

pub async fn offset_delete(
    call: &Call,
    request: m::OffsetDeleteRequest,
) -> m::OffsetDeleteResponse {
    let group = request.group_id.to_string();
    let refuse = |code: ErrorCode| m::OffsetDeleteResponse::default().with_error_code(code.code());
    if group.is_empty() {
        return refuse(ErrorCode::InvalidGroupId);
    }
    let image = call.image();
    let exists = |topic: &str, partition: i32| {
        let topic = image.topic(topic);
        topic.is_some_and(|t| t.partitions.contains_key(&partition))
    };
    let mut known = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let partition = partition.partition_index;
            if exists(&topic.name, partition) {
                known.push(TopicPartition::new(topic.name.as_str(), partition));
            }
        }
    }
    let asked = group.clone();
    let reply = ask(call, &group, move |c, token, _| {
        c.delete_offsets(token, &asked, &known)
    });
    let codes = match reply.await {
        Ok(Reply::OffsetDelete(ErrorCode::None, codes)) => codes,
        Ok(Reply::OffsetDelete(error, _)) => return refuse(error),
        other => return refuse(failure(other)),
    };
    let mut codes = codes.into_iter();
    // Kafka's answer has a place for a topic without partitions only if the topic is unknown.
    let answered = |topic: &OffsetDeleteRequestTopic| {
        !topic.partitions.is_empty() || image.topic(&topic.name).is_none()
    };
    let topics = request.topics.into_iter().filter(answered).map(|topic| {
        deleted_topic(&topic, |index| {
            if exists(&topic.name, index) {
                codes.next().unwrap_or(ErrorCode::UnknownServerError)
            } else {
                ErrorCode::UnknownTopicOrPartition
            }
        })
    });
    m::OffsetDeleteResponse::default().with_topics(topics.collect())
}

/// `code` gives the error of a partition by its index.
pub fn deleted_topic(
    topic: &OffsetDeleteRequestTopic,
    mut code: impl FnMut(i32) -> ErrorCode,
) -> OffsetDeleteResponseTopic {
    let partitions = topic.partitions.iter().map(|p| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(p.partition_index)
            .with_error_code(code(p.partition_index).code())
    });
    OffsetDeleteResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}
