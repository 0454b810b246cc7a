//! Reads the groups of the source, and finds out whether the source hides names from the link's user.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use futures::{StreamExt, stream};
use kafka_protocol::messages as m;
use strandline_client::{ClientError, check, committed, decode_assigned_topics};
use strandline_types::acl::AclOperation;
use strandline_types::{Offset, TopicPartition};
use strandline_wire::share::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, RequestedOffsets,
};
use strandline_wire::{ErrorCode, text};

use crate::selection::Selection;
use crate::source::Source;

pub(crate) const CONCURRENT_GROUPS: usize = 16;
/// Only an ACL for all topics or groups allows the description of this name.
const PROBE: &str = "7f3c1d0e-strandline-link-probe";

#[derive(Clone, Copy)]
pub(crate) struct ListedGroup {
    pub may_have_members: bool,
    pub is_share_group: bool,
}

/// A committed offset with its metadata string, or the start offset of a share group.
pub(crate) type SourceOffset = (TopicPartition, Offset, String);

pub(crate) struct SourceGroup {
    /// From before the offsets were read, so a group without members has no later commit.
    pub listed: ListedGroup,
    pub offsets: Result<Vec<SourceOffset>, ClientError>,
    /// The topics of its members, in which it may not have committed yet.
    pub assigned: BTreeSet<String>,
}

/// Assignments cost a request for each running group, and only a check needs them.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Detail {
    Offsets,
    Assignments,
}

pub(crate) type SourceGroups = BTreeMap<String, SourceGroup>;

/// Kafka leaves the names that a user may not describe out of its lists, without an error.
#[derive(Clone, Copy, Default)]
pub(crate) struct Hidden {
    pub topics: bool,
    pub groups: bool,
}

impl SourceGroup {
    pub fn topics(&self) -> BTreeSet<&str> {
        let offsets = self.offsets.iter().flatten();
        let committed = offsets.map(|(partition, ..)| &*partition.topic);
        committed
            .chain(self.assigned.iter().map(String::as_str))
            .collect()
    }
}

impl Source {
    pub async fn list_groups(
        &self,
        selection: &Selection,
    ) -> Result<BTreeMap<String, ListedGroup>, ClientError> {
        let brokers = self.cluster.nodes().into_keys();
        let lists = try_join_all(brokers.map(|broker| self.groups_of(broker, selection))).await?;
        Ok(lists.into_iter().flatten().collect())
    }

    async fn groups_of(
        &self,
        broker: i32,
        selection: &Selection,
    ) -> Result<BTreeMap<String, ListedGroup>, ClientError> {
        let request = m::ListGroupsRequest::default();
        let mut response = self.cluster.call_broker(broker, &request).await?;
        check("ListGroups", response.error_code, None)?;
        let all = &mut response.groups;
        all.retain(|group| selection.takes_group(&group.group_id));
        // Before Kafka 2.6, a list has no states.
        let stateless = all.iter().filter(|group| group.group_state.is_empty());
        let stateless: Vec<_> = stateless.map(|group| group.group_id.clone()).collect();
        let mut empty = BTreeSet::new();
        if !stateless.is_empty() {
            let request = m::DescribeGroupsRequest::default().with_groups(stateless);
            let described = self.cluster.call_broker(broker, &request).await?.groups;
            let described = described.into_iter().filter(|group| group.error_code == 0);
            let without_members = described.filter(|group| group.members.is_empty());
            empty.extend(without_members.map(|group| group.group_id));
        }
        let listed = all.iter().map(|group| {
            let is_empty = &*group.group_state == "Empty" || empty.contains(&group.group_id);
            let listed = ListedGroup {
                may_have_members: !is_empty,
                is_share_group: &*group.protocol_type == "share",
            };
            (group.group_id.to_string(), listed)
        });
        Ok(listed.collect())
    }

    pub async fn read_groups(
        &self,
        listed: BTreeMap<String, ListedGroup>,
        detail: Detail,
    ) -> SourceGroups {
        let reads = listed.into_iter().map(|(group, listed)| async move {
            let mut assigned = BTreeSet::new();
            let read = async {
                if detail == Detail::Assignments
                    && listed.may_have_members
                    && !listed.is_share_group
                {
                    assigned = self.assigned_topics(&group).await?;
                }
                self.read_offsets(&group, listed).await
            };
            let offsets = read.await;
            (
                group,
                SourceGroup {
                    listed,
                    offsets,
                    assigned,
                },
            )
        });
        let reads = stream::iter(reads.collect::<Vec<_>>());
        reads.buffer_unordered(CONCURRENT_GROUPS).collect().await
    }

    /// Of a classic or a consumer group. Each kind of description fails for the other kind of group.
    async fn assigned_topics(&self, group: &str) -> Result<BTreeSet<String>, ClientError> {
        let is_other_kind = |code| {
            [ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion]
                .map(ErrorCode::code)
                .contains(&code)
        };
        let ids = vec![m::GroupId(text(group))];
        let request = m::DescribeGroupsRequest::default().with_groups(ids.clone());
        let code =
            |all: &m::DescribeGroupsResponse| all.groups.first().map_or(0, |one| one.error_code);
        let described = self.cluster.call_coordinator(group, &request, code).await?;
        let classic = described.groups.into_iter().next().unwrap_or_default();
        if !is_other_kind(classic.error_code) && &*classic.group_state != "Dead" {
            check(group, classic.error_code, None)?;
            let members = classic
                .members
                .iter()
                .filter(|_| &*classic.protocol_type == "consumer");
            let assigned =
                members.filter_map(|member| decode_assigned_topics(&member.member_assignment));
            let assigned = assigned
                .flatten()
                .filter(|(_, numbers)| !numbers.is_empty());
            return Ok(assigned.map(|(topic, _)| topic).collect());
        }
        let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(ids);
        let code = |all: &m::ConsumerGroupDescribeResponse| {
            all.groups.first().map_or(0, |one| one.error_code)
        };
        let described = match self.cluster.call_coordinator(group, &request, code).await {
            Err(ClientError::UnsupportedApi { .. }) => return Ok(BTreeSet::new()),
            described => described?,
        };
        // Kafka hides a group that reads a hidden topic, which has its own objection.
        let hidden = ErrorCode::TopicAuthorizationFailed.code();
        if !is_other_kind(code(&described)) && code(&described) != hidden {
            check(group, code(&described), None)?;
        }
        let members = described.groups.iter().flat_map(|one| &one.members);
        let topics = members.flat_map(|member| &member.target_assignment.topic_partitions);
        Ok(topics.map(|topic| topic.topic_name.to_string()).collect())
    }

    async fn read_offsets(
        &self,
        group: &str,
        listed: ListedGroup,
    ) -> Result<Vec<SourceOffset>, ClientError> {
        if !listed.is_share_group {
            let found = committed(&self.cluster, group, None).await?.into_iter();
            let found = found.map(|((topic, number), at)| {
                (TopicPartition::new(topic, number), at.offset, at.metadata)
            });
            return Ok(found.collect());
        }
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![RequestedOffsets {
                group_id: group.into(),
                topics: None,
            }],
        };
        let code = |response: &DescribeShareGroupOffsetsResponse| {
            response.groups.first().map_or(0, |one| one.error_code)
        };
        let response = self.cluster.call_coordinator(group, &request, code).await?;
        if code(&response) != ErrorCode::GroupIdNotFound.code() {
            check(group, code(&response), None)?;
        }
        let mut offsets = Vec::new();
        for topic in response.groups.iter().flat_map(|one| &one.topics) {
            for one in &topic.partitions {
                check(&topic.name, one.error_code, None)?;
                let partition = TopicPartition::new(topic.name.as_str(), one.partition);
                offsets.extend(
                    (one.start_offset >= 0).then(|| (partition, one.start_offset, String::new())),
                );
            }
        }
        Ok(offsets)
    }

    /// Kafka checks the ACLs for a name before it looks the name up, so this creates nothing.
    pub async fn hidden(&self) -> Result<Hidden, ClientError> {
        let topics = self.cluster.metadata(Some(&[PROBE.into()])).await?.topics;
        let request =
            m::DescribeGroupsRequest::default().with_groups(vec![m::GroupId(text(PROBE))]);
        let groups = self.cluster.call_any("link", &request).await?.groups;
        let denied = ErrorCode::GroupAuthorizationFailed.code();
        let lacks_groups = groups.iter().any(|group| group.error_code == denied);
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        Ok(Hidden {
            topics: topics.iter().any(|topic| topic.error_code == denied),
            groups: lacks_groups && !self.may_describe_cluster().await,
        })
    }

    /// Such a user gets a list of all groups. False if the source does not tell.
    async fn may_describe_cluster(&self) -> bool {
        let request =
            m::DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let response = self.cluster.call_any("link", &request).await;
        response.is_ok_and(|response| {
            let operations = response.cluster_authorized_operations;
            operations != i32::MIN && operations & 1 << AclOperation::Describe.code() != 0
        })
    }

    /// The groups that the link takes.
    pub async fn groups(&self, selection: &Selection) -> Result<SourceGroups, ClientError> {
        let listed = self.list_groups(selection).await?;
        Ok(self.read_groups(listed, Detail::Assignments).await)
    }
}
