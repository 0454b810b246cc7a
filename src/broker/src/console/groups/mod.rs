//! Classic, consumer, share and streams groups, with their lag.

mod committed;
mod lag;
mod members;
mod reset;

use futures::future::join_all;
use kafka_protocol::messages as m;
use serde::{Deserialize, Serialize};
use serde_json::json;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation::{Delete, Describe, Read};
use strandline_types::{BrokerId, OFFSETS_TOPIC};
use strandline_wire::text;

use super::error::{check, only};
use super::page::{name_filter, page_of};
use super::warnings::Warnings;
use super::{ConsoleError, Reply, UserClient};
use strandline_coordinator_runtime::runtime::partition_for;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum GroupKind {
    Classic,
    Consumer,
    Share,
    Streams,
}

#[derive(Serialize)]
pub(super) struct ListedGroup {
    pub id: String,
    kind: GroupKind,
    state: String,
    coordinator: i32,
    /// False if the consumers assign their partitions themselves.
    #[serde(skip)]
    subscribes: bool,
}

impl ListedGroup {
    fn is_empty(&self) -> bool {
        self.state == "Empty"
    }

    /// The coordinator checks this too, with a less helpful error.
    fn why_busy(&self) -> Option<String> {
        let reason = || {
            format!(
                "group {} is {}; stop its members first",
                self.id, self.state
            )
        };
        (!self.is_empty()).then(reason)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GroupDeletion {
    group: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GroupsQuery {
    filter: String,
    sort: GroupOrder,
    page: usize,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum GroupOrder {
    #[default]
    Name,
    /// The largest first, and unknown ones last.
    Lag,
}

/// A sort by lag reads the committed offsets of every group.
const MAX_SORTED_GROUPS: usize = 5000;
const GROUPS_PER_STEP: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GroupQuery {
    group: String,
    /// Of the partitions.
    #[serde(default)]
    page: usize,
    #[serde(default)]
    member_page: usize,
}

impl UserClient {
    pub async fn list_groups(self, query: GroupsQuery) -> Reply {
        let matches = name_filter(&query.filter);
        let mut warnings = Warnings::default();
        let mut groups = self
            .visible_groups(self.live_brokers(), &mut warnings)
            .await;
        groups.retain(|group| matches(&group.id));
        if let Some(topic) = self.image().topic(OFFSETS_TOPIC)
            && topic.partitions.values().any(|p| p.leader.is_none())
        {
            warnings.add(format!(
                "partitions of {OFFSETS_TOPIC} have no leader, so their groups are missing"
            ));
        }
        if matches!(query.sort, GroupOrder::Lag) {
            self.sort_by_lag(&mut groups, &mut warnings).await?;
        }
        let (groups, paging) = page_of(groups, query.page);
        let memberships = self.memberships(&groups, &mut warnings).await;
        let mut lags = self.lags(&groups, &memberships, &mut warnings).await;
        let rows = groups.iter().map(|group| {
            let lag = lags.remove(&group.id).unwrap_or_default();
            json!({"group": group, "topics": lag.topics(), "lag": lag.total()})
        });
        Ok(json!({"groups": rows.collect::<Vec<_>>(), "paging": paging, "warnings": warnings}))
    }

    async fn sort_by_lag(
        &self,
        groups: &mut [ListedGroup],
        warnings: &mut Warnings,
    ) -> Result<(), ConsoleError> {
        if groups.len() > MAX_SORTED_GROUPS {
            return Err(ConsoleError::Invalid(format!(
                "at most {MAX_SORTED_GROUPS} groups are sorted by lag; narrow the list with a filter"
            )));
        }
        let mut totals = std::collections::HashMap::new();
        for step in groups.chunks(GROUPS_PER_STEP) {
            let memberships = self.memberships(step, warnings).await;
            let lags = self.lags(step, &memberships, warnings).await;
            totals.extend(lags.into_iter().map(|(id, lag)| (id, lag.total())));
        }
        groups.sort_by_key(|group| std::cmp::Reverse(totals.get(&group.id).copied().flatten()));
        Ok(())
    }

    pub async fn describe_group(self, query: GroupQuery) -> Reply {
        let group = self.group(&query.group).await?;
        let mut warnings = Warnings::default();
        let groups = std::slice::from_ref(&group);
        let mut memberships = self.memberships(groups, &mut warnings).await;
        let mut lags = self.lags(groups, &memberships, &mut warnings).await;
        let membership = memberships.remove(&group.id).unwrap_or_default();
        let (members, member_paging) = page_of(membership.members, query.member_page);
        let lag = lags.remove(&group.id).unwrap_or_default();
        let (rows, paging) = page_of(lag.partitions.iter().collect(), query.page);
        let rows = rows.into_iter().map(|(partition, at)| {
            json!({"topic": partition.topic, "partition": partition.partition, "offset": at.offset, "end_offset": at.end_offset, "lag": at.lag})
        });
        let denial = |operation| {
            let denial = self.change_denial(operation, Resource::group(&group.id));
            denial.or_else(|| group.why_busy())
        };
        Ok(json!({
            "group": group,
            "lag": lag.total(),
            "topics": lag.topics(),
            "denials": {"reset": denial(Read), "delete": denial(Delete)},
            "offsets": rows.collect::<Vec<_>>(),
            "paging": paging,
            "members": members,
            "member_paging": member_paging,
            "warnings": warnings,
        }))
    }

    pub async fn delete_group(self, deletion: GroupDeletion) -> Reply {
        let group = self.empty_group(&deletion.group).await?;
        let id = m::GroupId(text(group.id));
        let request = m::DeleteGroupsRequest::default().with_groups_names(vec![id]);
        let response = self
            .call_broker(BrokerId(group.coordinator), 2, request)
            .await?;
        check(only(response.results)?.error_code, None).map_err(|e| e.naming_acl("Delete"))?;
        Ok(json!({}))
    }

    async fn empty_group(&self, id: &str) -> Result<ListedGroup, ConsoleError> {
        let group = self.group(id).await?;
        group
            .why_busy()
            .map_or(Ok(group), |reason| Err(ConsoleError::Invalid(reason)))
    }

    /// The groups of these coordinators that the user may describe, by name.
    pub(super) async fn visible_groups(
        &self,
        brokers: Vec<BrokerId>,
        warnings: &mut Warnings,
    ) -> Vec<ListedGroup> {
        let calls = brokers.into_iter().map(|broker| async move {
            let request = m::ListGroupsRequest::default();
            (broker, self.call_broker(broker, 5, request).await)
        });
        let mut groups = Vec::new();
        for (broker, response) in join_all(calls).await {
            let response = warnings.note(response).unwrap_or_default();
            warnings.note(check(response.error_code, None));
            groups.extend(response.groups.iter().map(|group| ListedGroup {
                id: group.group_id.to_string(),
                kind: match group.group_type.to_lowercase().as_str() {
                    "consumer" => GroupKind::Consumer,
                    "share" => GroupKind::Share,
                    "streams" => GroupKind::Streams,
                    _ => GroupKind::Classic,
                },
                state: group.group_state.to_string(),
                coordinator: broker.0,
                subscribes: matches!(group.protocol_type.as_str(), "consumer" | "streams"),
            }));
        }
        if let Some(topic) = self.image().topic(OFFSETS_TOPIC) {
            // A former coordinator may still list a group.
            let count = topic.partitions.len() as i32;
            let leader = |id: &str| topic.partitions.get(&partition_for(id, count))?.leader;
            groups.retain(|group| leader(&group.id) == Some(BrokerId(group.coordinator)));
        }
        groups.retain(|group| self.may(Describe, Resource::group(&group.id)));
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        groups
    }

    async fn group(&self, id: &str) -> Result<ListedGroup, ConsoleError> {
        self.require(Describe, Resource::group(id))?;
        let missing = || ConsoleError::NotFound(format!("group {id} does not exist"));
        let topic = self.image().topic(OFFSETS_TOPIC).cloned();
        let partitions = topic.ok_or_else(missing)?.partitions.len();
        let coordinator = self.leader(OFFSETS_TOPIC, partition_for(id, partitions as i32))?;
        let mut warnings = Warnings::default();
        let groups = self.visible_groups(vec![coordinator], &mut warnings).await;
        let found = groups.into_iter().find(|group| group.id == id);
        found.ok_or_else(|| warnings.into_result().err().unwrap_or_else(missing))
    }
}
