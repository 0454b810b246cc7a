//! Requests about groups, and about transactional ids.

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation::{ClusterAction, Delete, Describe, Read};
use strandline_types::acl::ResourceType;
use strandline_wire::ErrorCode;

use super::{GROUP, Guarded, Rights, TRANSACTIONAL_ID, Verdict, take_refused};
use crate::{operations, text};

impl Guarded for m::DescribeGroupsRequest {
    type Response = m::DescribeGroupsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.groups, |group| rights.group(Describe, group));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            response.groups.extend(refused.into_iter().map(|group| {
                DescribedGroup::default()
                    .with_group_id(group)
                    .with_error_code(GROUP)
                    .with_authorized_operations(operations::NOT_ASKED)
            }));
        })
    }
}

/// The handler filters the topics of a regular expression.
impl Guarded for m::ConsumerGroupHeartbeatRequest {
    type Response = m::ConsumerGroupHeartbeatResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let mut topics = self.subscribed_topic_names.iter().flatten();
        let code = if !rights.group(Read, &self.group_id) {
            GROUP
        } else if !topics.all(|topic| rights.topic(Describe, topic)) {
            ErrorCode::TopicAuthorizationFailed.code()
        } else {
            return Verdict::Granted;
        };
        Verdict::of(false, || {
            Self::Response::default()
                .with_error_code(code)
                .with_assignment(None)
        })
    }
}

/// The handler checks the topics of each group.
impl Guarded for m::ConsumerGroupDescribeRequest {
    type Response = m::ConsumerGroupDescribeResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.group_ids, |group| rights.group(Describe, group));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            response.groups.extend(refused.into_iter().map(|group| {
                m::consumer_group_describe_response::DescribedGroup::default()
                    .with_group_id(group)
                    .with_error_code(GROUP)
                    .with_authorized_operations(operations::NOT_ASKED)
            }));
        })
    }
}

impl Guarded for m::DeleteGroupsRequest {
    type Response = m::DeleteGroupsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.groups_names, |group| rights.group(Delete, group));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            response.results.extend(refused.into_iter().map(|group| {
                DeletableGroupResult::default()
                    .with_group_id(group)
                    .with_error_code(GROUP)
            }));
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
            let Err(code) = may_find(rights, kind, &self.key) else {
                return Verdict::Granted;
            };
            return Verdict::of(false, || {
                Self::Response::default()
                    .with_node_id(m::BrokerId(-1))
                    .with_port(-1)
                    .with_error_code(code.code())
                    .with_error_message(Some(text(code.message())))
            });
        }
        let mut refused = Vec::new();
        self.coordinator_keys.retain(|key| {
            let found = may_find(rights, kind, key);
            refused.extend(found.err().map(|code| (key.clone(), code)));
            found.is_ok()
        });
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            response
                .coordinators
                .extend(refused.into_iter().map(|(key, code)| {
                    Coordinator::default()
                        .with_key(key)
                        .with_node_id(m::BrokerId(-1))
                        .with_port(-1)
                        .with_error_code(code.code())
                        .with_error_message(Some(text(code.message())))
                }));
        })
    }
}

impl Guarded for m::DescribeTransactionsRequest {
    type Response = m::DescribeTransactionsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.transactional_ids, |id| {
            rights.transactional_id(Describe, id)
        });
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            response
                .transaction_states
                .extend(refused.into_iter().map(|id| {
                    TransactionState::default()
                        .with_transactional_id(id)
                        .with_error_code(TRANSACTIONAL_ID)
                }));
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
