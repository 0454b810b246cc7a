//! The members of a group. Each type of group has its own API.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use serde::Serialize;
use strandline_client::decode_assigned_topics;
use strandline_types::BrokerId;
use strandline_wire::streams::StreamsGroupDescribeRequest;
use strandline_wire::text;

use super::{GroupKind, ListedGroup};
use crate::console::error::{check, only};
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

/// The four APIs name a member's fields alike.
macro_rules! members {
    ($response:expr, |$group:ident, $member:ident| $assignment:expr) => {{
        let $group = only($response.groups)?;
        check($group.error_code, $group.error_message.as_deref())?;
        let members = $group.members.into_iter().map(|$member| Member {
            id: $member.member_id.as_str().to_owned(),
            client_id: $member.client_id.as_str().to_owned(),
            host: $member.client_host.trim_start_matches('/').to_owned(),
            assignment: $assignment.collect(),
        });
        Ok(members.collect())
    }};
}

impl UserClient {
    pub(super) async fn members(&self, group: &ListedGroup) -> Result<Vec<Member>, ConsoleError> {
        let broker = BrokerId(group.coordinator);
        let ids = vec![m::GroupId(text(&group.id))];
        match group.kind {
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
                    group_ids: vec![group.id.clone()],
                    include_authorized_operations: false,
                };
                let response = self.call_broker(broker, 0, request).await?;
                members!(response, |group, member| {
                    let tasks = member.assignment.active_tasks.into_iter();
                    tasks.map(|tasks| {
                        let name = format!("subtopology {}", tasks.subtopology_id);
                        (name, tasks.partitions)
                    })
                })
            }
        }
    }
}
