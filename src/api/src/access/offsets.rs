//! Positions of groups: a right for the group, and one for each topic.

use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::OffsetCommitResponseTopic;
use kafka_protocol::messages::offset_fetch_response as offset_fetch;
use strandline_types::TopicId;
use strandline_types::acl::AclOperation::{self, Delete, Describe, Read};
use strandline_wire::ErrorCode::{self, GroupAuthorizationFailed, TopicAuthorizationFailed};
use strandline_wire::by_topic_id::{BY_ID, id_of};

use super::{GROUP, Guarded, Rights, Verdict, take_refused};
use crate::groups::{committed_topic, deleted_topic, failed_fetch, failed_group_fetch};

/// A topic of `OffsetCommit` or `OffsetFetch`, whose name is an id from one version on.
fn may_topic(rights: &Rights, operation: AclOperation, named: &str) -> bool {
    if rights.version < BY_ID {
        rights.topic(operation, named)
    } else {
        rights.passes_id(operation, id_of(named))
    }
}

fn sees_topic(rights: &Rights, named: &str) -> bool {
    if rights.version < BY_ID {
        return rights.sees_topic(named);
    }
    let found = rights.image.topic_by_id(TopicId(id_of(named)));
    found.is_some_and(|topic| rights.sees_topic(&topic.name))
}

fn refused_commit(topic: OffsetCommitRequestTopic, code: ErrorCode) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|p| (p.partition_index, code));
    committed_topic(topic.name, partitions)
}

impl Guarded for m::OffsetCommitRequest {
    type Response = m::OffsetCommitResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if !rights.group(Read, &self.group_id) {
            let topics = std::mem::take(&mut self.topics).into_iter();
            let topics = topics.map(|topic| refused_commit(topic, GroupAuthorizationFailed));
            return Verdict::refused(Self::Response::default().with_topics(topics.collect()));
        }
        let refused = take_refused(&mut self.topics, |t| may_topic(rights, Read, &t.name));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            let refusal = |topic| refused_commit(topic, TopicAuthorizationFailed);
            response.topics.extend(refused.into_iter().map(refusal));
        })
    }
}

/// Until version 7 one group, from version 8 on several. Without names, topics that the client may not know of are left out.
impl Guarded for m::OffsetFetchRequest {
    type Response = m::OffsetFetchResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if rights.version < 8 {
            return guard_one(self, rights);
        }
        let refused = take_refused(&mut self.groups, |g| rights.group(Describe, &g.group_id));
        let mut hidden = Vec::new();
        for group in &mut self.groups {
            let topics = group.topics.iter_mut().flat_map(|topics| {
                take_refused(topics, |topic| may_topic(rights, Describe, &topic.name))
            });
            let topics: Vec<_> = topics.collect();
            hidden.push((group.topics.is_none(), topics));
        }
        let rights = rights.clone();
        Verdict::Partly(Box::new(move |response| {
            for (group, (is_all, refused)) in response.groups.iter_mut().zip(hidden) {
                if is_all {
                    group
                        .topics
                        .retain(|topic| sees_topic(&rights, &topic.name));
                }
                if group.error_code == ErrorCode::None.code() {
                    let refusal = |topic| failed_group_fetch(topic, TopicAuthorizationFailed);
                    group.topics.extend(refused.into_iter().map(refusal));
                }
            }
            let refused = refused.into_iter().map(|group| {
                offset_fetch::OffsetFetchResponseGroup::default()
                    .with_group_id(group.group_id)
                    .with_error_code(GROUP)
            });
            response.groups.extend(refused);
        }))
    }
}

fn guard_one(
    request: &mut m::OffsetFetchRequest,
    rights: &Rights,
) -> Verdict<m::OffsetFetchResponse> {
    if !rights.group(Describe, &request.group_id) {
        let response = m::OffsetFetchResponse::default();
        if rights.version >= 2 {
            return Verdict::refused(response.with_error_code(GROUP));
        }
        // Version 1 has no error of its own; every partition carries it.
        let topics = request.topics.take().unwrap_or_default().into_iter();
        let topics = topics.map(|topic| failed_fetch(topic, GroupAuthorizationFailed));
        return Verdict::refused(response.with_topics(topics.collect()));
    }
    let Some(topics) = &mut request.topics else {
        let rights = rights.clone();
        return Verdict::Partly(Box::new(move |response| {
            response
                .topics
                .retain(|topic| sees_topic(&rights, &topic.name));
        }));
    };
    let refused = take_refused(topics, |topic| may_topic(rights, Describe, &topic.name));
    Verdict::without(refused, |response: &mut m::OffsetFetchResponse, refused| {
        if response.error_code == ErrorCode::None.code() {
            let refusal = |topic| failed_fetch(topic, TopicAuthorizationFailed);
            response.topics.extend(refused.into_iter().map(refusal));
        }
    })
}

impl Guarded for m::OffsetDeleteRequest {
    type Response = m::OffsetDeleteResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if !rights.group(Delete, &self.group_id) {
            return Verdict::refused(Self::Response::default().with_error_code(GROUP));
        }
        let refused = take_refused(&mut self.topics, |topic| rights.topic(Read, &topic.name));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            if response.error_code == ErrorCode::None.code() {
                let refusal = |topic| deleted_topic(&topic, |_| TopicAuthorizationFailed);
                response.topics.extend(refused.into_iter().map(refusal));
            }
        })
    }
}
