//! `DescribeGroups`, `ListGroups`, `DeleteGroups`.

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use strandline_coordinator::{GroupCoordinator, Reply};
use strandline_security::authorizer::Resource;
use strandline_wire::{ErrorCode, StrBytes};

use super::super::message::AnswerRoom;
use super::super::share::delete_share_group;
use super::super::{Call, operations, text};
use super::{ask, failure, home};

pub async fn describe_groups(
    call: &Call,
    request: m::DescribeGroupsRequest,
) -> m::DescribeGroupsResponse {
    let mut groups = Vec::new();
    let mut room = AnswerRoom::of(call);
    for id in request.groups {
        let shown_operations = if request.include_authorized_operations {
            call.operations(Resource::group(&id))
        } else {
            operations::NOT_ASKED
        };
        let answer = DescribedGroup::default()
            .with_group_id(id.clone())
            .with_authorized_operations(operations::NOT_ASKED);
        let found = match home(call, &id) {
            Ok(_) if room.is_spent() => Err(ErrorCode::InvalidRequest),
            Ok(partition) => {
                let asked = id.to_string();
                let running = &call.services.groups.running;
                running.query(partition, move |c| c.describe(&asked)).await
            }
            Err(code) => Err(code),
        };
        let refused = answer.clone();
        let described = match found {
            Ok(Some(group)) => {
                let members = group.members.into_iter().map(|member| {
                    DescribedGroupMember::default()
                        .with_member_id(text(member.member_id))
                        .with_group_instance_id(member.instance_id.map(text))
                        .with_client_id(text(member.client_id))
                        .with_client_host(text(member.client_host))
                        .with_member_metadata(member.metadata)
                        .with_member_assignment(member.assignment)
                });
                answer
                    .with_group_state(text(group.state.name()))
                    .with_protocol_type(text(group.protocol_type))
                    .with_protocol_data(text(group.protocol))
                    .with_members(members.collect())
                    .with_authorized_operations(shown_operations)
            }
            // Before version 6 a group that is not there is a dead one; since then it is an error (KIP-1043).
            Ok(None) if call.version >= 6 => answer
                .with_error_code(ErrorCode::GroupIdNotFound.code())
                .with_error_message(Some(text(format!("Group {} not found.", id.as_str()))))
                .with_group_state(text("Dead")),
            Ok(None) => answer
                .with_group_state(text("Dead"))
                .with_authorized_operations(shown_operations),
            Err(code) => answer.with_error_code(code.code()),
        };
        let refused = || refused.with_error_code(ErrorCode::InvalidRequest.code());
        groups.push(room.admit(described, refused));
    }
    m::DescribeGroupsResponse::default().with_groups(groups)
}

pub async fn list_groups(call: &Call, request: m::ListGroupsRequest) -> m::ListGroupsResponse {
    let coordinators = &call.services.groups.running;
    let mut groups = Vec::new();
    let mut error = ErrorCode::None;
    for partition in coordinators.partitions() {
        match coordinators.query(partition, listed).await {
            Ok(listed) => groups.extend(listed),
            Err(code) => error = code,
        }
    }
    let passes = |filter: &[StrBytes], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    groups.retain(|group| {
        passes(&request.states_filter, &group.group_state)
            && passes(&request.types_filter, &group.group_type)
    });
    m::ListGroupsResponse::default()
        .with_error_code(error.code())
        .with_groups(groups)
}

fn listed(coordinator: &GroupCoordinator) -> Vec<ListedGroup> {
    let entry = |id: String, protocol_type: String, state: &'static str, kind: &'static str| {
        ListedGroup::default()
            .with_group_id(m::GroupId(text(id)))
            .with_protocol_type(text(protocol_type))
            .with_group_state(text(state))
            .with_group_type(text(kind))
    };
    let classic = coordinator
        .list()
        .map(|g| entry(g.group, g.protocol_type, g.state.name(), "classic"));
    let modern = coordinator.list_modern();
    let modern =
        modern.map(|(id, kind, state)| entry(id.into(), kind.name().into(), state, kind.name()));
    classic.chain(modern).collect()
}

pub async fn delete_groups(
    call: &Call,
    request: m::DeleteGroupsRequest,
) -> m::DeleteGroupsResponse {
    let mut results = Vec::new();
    for id in request.groups_names {
        let asked = id.to_string();
        let deleted = match delete_share_group(call, &id).await {
            Some(deleted) => deleted,
            None => ask(call, &id, move |c, token, _| c.delete_group(token, &asked)).await,
        };
        let code = match deleted {
            Ok(Reply::Delete(code)) => code,
            other => failure(other),
        };
        results.push(
            DeletableGroupResult::default()
                .with_group_id(id)
                .with_error_code(code.code()),
        );
    }
    m::DeleteGroupsResponse::default().with_results(results)
}
