//! Requests about groups, and about transactional ids.

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation::{ClusterAction, Delete, Describe};
use strandline_types::acl::ResourceType;
use strandline_wire::ErrorCode;

use super::{GROUP, Guarded, Rights, TRANSACTIONAL_ID, Verdict, each_part, heartbeat_error};
use crate::groups::{no_coordinator, no_coordinator_of};
use crate::operations;

each_part! {
    m::DescribeGroupsRequest[groups] => m::DescribeGroupsResponse[groups]:
        |rights, group| rights.group(Describe, group),
        |group| {
            DescribedGroup::default()
                .with_group_id(group)
                .with_error_code(GROUP)
                .with_authorized_operations(operations::NOT_ASKED)
        };
    // The handler checks the topics of each group.
    m::ConsumerGroupDescribeRequest[group_ids] => m::ConsumerGroupDescribeResponse[groups]:
        |rights, group| rights.group(Describe, group),
        |group| {
            m::consumer_group_describe_response::DescribedGroup::default()
                .with_group_id(group)
                .with_error_code(GROUP)
                .with_authorized_operations(operations::NOT_ASKED)
        };
    m::DeleteGroupsRequest[groups_names] => m::DeleteGroupsResponse[results]:
        |rights, group| rights.group(Delete, group),
        |group| DeletableGroupResult::default().with_group_id(group).with_error_code(GROUP);
    m::DescribeTransactionsRequest[transactional_ids]
        => m::DescribeTransactionsResponse[transaction_states]:
        |rights, id| rights.transactional_id(Describe, id),
        |id| {
            TransactionState::default()
                .with_transactional_id(id)
                .with_error_code(TRANSACTIONAL_ID)
        };
}

/// The handler filters the topics of a regular expression.
impl Guarded for m::ConsumerGroupHeartbeatRequest {
    type Response = m::ConsumerGroupHeartbeatResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let topics = self.subscribed_topic_names.iter().flatten();
        let error = heartbeat_error(rights, &self.group_id, topics.map(|name| name.as_str()));
        Verdict::unless(error, |code| {
            Self::Response::default().with_error_code(code)
        })
    }
}

/// Groups that the client may not know of are left out.
impl Guarded for m::ListGroupsRequest {
    type Response = m::ListGroupsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        if rights.sees(Describe, Resource::CLUSTER) {
            return Verdict::Granted;
        }
        let rights = rights.clone();
        Verdict::Partly(Box::new(move |response| {
            let groups = &mut response.groups;
            groups.retain(|group| rights.sees(Describe, Resource::group(&group.group_id)));
        }))
    }
}

/// Keys of groups, transactions or share partitions.
fn may_find(rights: &Rights, kind: i8, key: &str) -> Result<(), ErrorCode> {
    const GROUPS: i8 = 0;
    const TRANSACTIONS: i8 = 1;
    const SHARE_PARTITIONS: i8 = 2;
    let (is_allowed, code) = match kind {
        GROUPS => (
            rights.group(Describe, key),
            ErrorCode::GroupAuthorizationFailed,
        ),
        TRANSACTIONS => (
            rights.transactional_id(Describe, key),
            ErrorCode::TransactionalIdAuthorizationFailed,
        ),
        SHARE_PARTITIONS => (
            rights.cluster(ClusterAction),
            ErrorCode::ClusterAuthorizationFailed,
        ),
        _ => return Ok(()),
    };
    is_allowed.then_some(()).ok_or(code)
}

impl Guarded for m::FindCoordinatorRequest {
    type Response = m::FindCoordinatorResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let kind = self.key_type;
        if rights.version < 4 {
            let error = may_find(rights, kind, &self.key).err();
            return Verdict::unless(error, |code| no_coordinator((code, code.message().into())));
        }
        let mut refused = Vec::new();
        self.coordinator_keys.retain(|key| {
            let found = may_find(rights, kind, key);
            refused.extend(found.err().map(|code| (key.clone(), code)));
            found.is_ok()
        });
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            for (key, code) in refused {
                let refusal = no_coordinator_of(key, (code, code.message().into()));
                response.coordinators.push(refusal);
            }
        })
    }
}

/// Transactions that the client may not know of are left out.
impl Guarded for m::ListTransactionsRequest {
    type Response = m::ListTransactionsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let rights = rights.clone();
        Verdict::Partly(Box::new(move |response| {
            response.transaction_states.retain(|state| {
                let resource = Resource {
                    resource_type: ResourceType::TransactionalId,
                    name: &state.transactional_id,
                };
                rights.sees(Describe, resource)
            });
        }))
    }
}
