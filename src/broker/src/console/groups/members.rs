//! The members of groups. Each type of group has its own API.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use kafka_protocol::messages as m;
use serde::Serialize;
use strandline_client::decode_assigned_topics;
use strandline_types::BrokerId;
use strandline_wire::streams::{DescribedTopology, StreamsGroupDescribeRequest};
use strandline_wire::text;

use super::{GroupKind, ListedGroup};
use crate::console::error::check;
use crate::console::warnings::Warnings;
use crate::console::{ConsoleError, UserClient};

/// A classic group's leader chooses the bytes of an assignment. Longer ones are not shown.
const MAX_ASSIGNMENT_BYTES: usize = 256 << 10;

#[derive(Serialize)]
pub(super) struct Member {
    id: String,
    client_id: String,
    host: String,
    /// Partitions by topic, or the active tasks of a streams member by subtopology.
    assignment: BTreeMap<String, Vec<i32>>,
}

#[derive(Default)]
pub(super) struct Membership {
    pub members: Vec<Member>,
    /// The topics that the members consume.
    pub topics: BTreeSet<String>,
}

type Described = Result<(String, Membership), ConsoleError>;

/// The four APIs name a member's fields alike. The topics are those of the assignments, unless given.
macro_rules! members {
    ($response:expr, |$group:ident, $member:ident| $assignment:expr $(, $topics:expr)?) => {{
        let groups = $response.groups.into_iter().map(|$group| {
            check($group.error_code, $group.error_message.as_deref())?;
            let members = $group.members.into_iter().map(|$member| Member {
                id: $member.member_id.as_str().to_owned(),
                client_id: $member.client_id.as_str().to_owned(),
                host: $member.client_host.trim_start_matches('/').to_owned(),
                assignment: $assignment.collect(),
            });
            let members: Vec<_> = members.collect();
            let topics = None$(.or(Some($topics)))?.unwrap_or_else(|| assigned_topics(&members));
            Ok(($group.group_id.as_str().to_owned(), Membership { members, topics }))
        });
        Ok(groups.collect())
    }};
}

fn assigned_topics(members: &[Member]) -> BTreeSet<String> {
    let names = members.iter().flat_map(|member| member.assignment.keys());
    names.cloned().collect()
}

fn input_topics(topology: Option<DescribedTopology>) -> BTreeSet<String> {
    let subtopologies = topology.and_then(|topology| topology.subtopologies);
    let inputs = subtopologies.into_iter().flatten().flat_map(|each| {
        let repartitioned = each.repartition_source_topics.into_iter();
        repartitioned
            .map(|topic| topic.name)
            .chain(each.source_topics)
    });
    inputs.collect()
}

impl UserClient {
    /// One request for each coordinator and type. A group that fails is left out, with a warning.
    pub(super) async fn memberships(
        &self,
        groups: &[ListedGroup],
        warnings: &mut Warnings,
    ) -> BTreeMap<String, Membership> {
        let mut memberships = BTreeMap::new();
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for group in groups {
            if group.is_empty() {
                memberships.insert(group.id.clone(), Membership::default());
            } else {
                let batch = batches.entry((group.coordinator, group.kind));
                batch.or_default().push(group.id.clone());
            }
        }
        let calls = batches.into_iter().map(|((coordinator, kind), ids)| {
            self.describe_members(BrokerId(coordinator), kind, ids)
        });
        for batch in join_all(calls).await {
            for group in warnings.note(batch).unwrap_or_default() {
                memberships.extend(warnings.note(group));
            }
        }
        memberships
    }

    async fn describe_members(
        &self,
        broker: BrokerId,
        kind: GroupKind,
        group_ids: Vec<String>,
    ) -> Result<Vec<Described>, ConsoleError> {
        let ids = group_ids.iter().map(|id| m::GroupId(text(id))).collect();
        match kind {
            GroupKind::Classic => {
                let request = m::DescribeGroupsRequest::default().with_groups(ids);
                let response = self.call_broker(broker, 6, request).await?;
                members!(response, |group, member| {
                    let bytes = &member.member_assignment;
                    let is_shown = group.protocol_type.as_str() == "consumer"
                        && bytes.len() <= MAX_ASSIGNMENT_BYTES;
                    let topics = is_shown.then(|| decode_assigned_topics(bytes));
                    topics.flatten().into_iter().flatten()
                })
            }
            GroupKind::Consumer => {
                let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(ids);
                let response = self.call_broker(broker, 1, request).await?;
                members!(response, |group, member| {
                    let topics = member.assignment.topic_partitions.into_iter();
                    topics.map(|topic| (topic.topic_name.to_string(), topic.partitions))
                })
            }
            GroupKind::Share => {
                let request = m::ShareGroupDescribeRequest::default().with_group_ids(ids);
                let response = self.call_broker(broker, 1, request).await?;
                members!(response, |group, member| {
                    let topics = member.assignment.topic_partitions.into_iter();
                    topics.map(|topic| (topic.topic_name.to_string(), topic.partitions))
                })
            }
            GroupKind::Streams => {
                let request = StreamsGroupDescribeRequest {
                    group_ids,
                    include_authorized_operations: false,
                };
                let response = self.call_broker(broker, 0, request).await?;
                members!(
                    response,
                    |group, member| {
                        let tasks = member.assignment.active_tasks.into_iter();
                        tasks.map(|tasks| {
                            let name = format!("subtopology {}", tasks.subtopology_id);
                            (name, tasks.partitions)
                        })
                    },
                    input_topics(group.topology)
                )
            }
        }
    }
}
