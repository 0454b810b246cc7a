//! `ConsumerGroupDescribe` (KIP-848).

use std::collections::BTreeSet;

use kafka_protocol::messages as m;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use strandline_coordinator::consumer::{
    DescribedConsumer, DescribedConsumerGroup, Partitions, by_topic,
};
use strandline_coordinator::{GroupCoordinator, GroupError, GroupType};
use strandline_metadata::ClusterImage;
use strandline_security::authorizer::Resource;
use strandline_wire::ErrorCode;

use super::super::message::AnswerRoom;
use super::super::{Call, operations, text};
use super::{describe_modern, hidden_topics};
use crate::failure::WithError;

/// The version that tells the protocol of each member.
const WITH_MEMBER_TYPE: i16 = 1;

pub async fn consumer_group_describe(
    call: &Call,
    request: m::ConsumerGroupDescribeRequest,
) -> m::ConsumerGroupDescribeResponse {
    let mut groups = Vec::new();
    let mut room = AnswerRoom::of(call);
    for id in request.group_ids {
        let named = DescribedGroup::default()
            .with_group_id(id.clone())
            .with_authorized_operations(operations::NOT_ASKED);
        let failed = |error| named.clone().with_group_error(error);
        let query = GroupCoordinator::describe_consumer_group;
        let found = describe_modern(call, &id, GroupType::Consumer, &room, query).await;
        let group = match found.and_then(|group| described(call, named.clone(), group)) {
            Ok(group) if request.include_authorized_operations => {
                group.with_authorized_operations(call.operations(Resource::group(&id)))
            }
            Ok(group) => group,
            Err(error) => failed(error),
        };
        groups.push(room.admit(group, || failed(ErrorCode::InvalidRequest.into())));
    }
    m::ConsumerGroupDescribeResponse::default().with_groups(groups)
}

fn described(
    call: &Call,
    named: DescribedGroup,
    group: DescribedConsumerGroup,
) -> Result<DescribedGroup, GroupError> {
    let image = call.image();
    let members: Vec<_> = group
        .members
        .into_iter()
        .map(|m| member(call, &image, m))
        .collect();
    let assignments = members
        .iter()
        .flat_map(|m| [&m.assignment, &m.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    let names: BTreeSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
    if !names.into_iter().all(|name| call.sees_topic(name)) {
        return Err(hidden_topics());
    }
    Ok(named
        .with_group_state(text(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(text(group.assignor.name()))
        .with_members(members))
}

fn member(call: &Call, image: &ClusterImage, member: DescribedConsumer) -> Member {
    let metadata = member.metadata;
    let topics = metadata
        .topics
        .into_iter()
        .map(|name| m::TopicName(text(name)));
    let described = Member::default()
        .with_member_id(text(member.member_id))
        .with_instance_id(metadata.instance_id.map(text))
        .with_rack_id(metadata.rack_id.map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(metadata.client_id))
        .with_client_host(text(metadata.client_host))
        .with_subscribed_topic_names(topics.collect())
        .with_subscribed_topic_regex(Some(text(metadata.pattern)))
        .with_assignment(assignment(image, &member.assigned))
        .with_target_assignment(assignment(image, &member.target));
    if call.version >= WITH_MEMBER_TYPE {
        described.with_member_type(metadata.classic.is_none().into())
    } else {
        described
    }
}

/// Leaves out deleted topics.
fn assignment(image: &ClusterImage, partitions: &Partitions) -> Assignment {
    let topics = by_topic(partitions)
        .into_iter()
        .filter_map(|(id, partitions)| {
            let name = m::TopicName(text(image.topic_by_id(id)?.name.to_string()));
            let topic = TopicPartitions::default().with_topic_id(id.0);
            Some(topic.with_topic_name(name).with_partitions(partitions))
        });
    Assignment::default().with_topic_partitions(topics.collect())
}
