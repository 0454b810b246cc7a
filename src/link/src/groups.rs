//! Copies the committed offsets of the source's groups. An offset never passes the mirror's high
//! watermark and never moves backwards, and a group with members here is left alone.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use kafka_protocol::messages as m;
use minicbor::{Decode, Encode};
use strandline_client::{check, committed};
use strandline_coordinator::{
    CommitPartition, GroupCoordinator, MemberIdentity, OffsetAndMetadata, Outcome, Reply,
};
use strandline_metadata::link::{Link, MirrorState};
use strandline_node::runtime::clock::now_ms;
use strandline_replica::peer::PeerRequest;
use strandline_services::coordinators::partition_for;
use strandline_types::{BrokerId, OFFSETS_TOPIC, Offset, TopicPartition};
use strandline_wire::ErrorCode;

use crate::Links;
use crate::operations::compile;
use crate::source::{Source, describe};
use crate::status::{GroupStatus, Progress, SyncReport};

const CONCURRENT_GROUPS: usize = 16;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const EXACT: &str = "exact";
const ACTIVE: &str = "followed: it has members at the source";
const BEHIND: &str = "behind the source until the mirror has caught up";
const AHEAD: &str = "ahead of the source";
const HAS_MEMBERS: &str = "not copied: it has members in this cluster";

/// For the coordinator of a group. The response is the group's state.
#[derive(Encode, Decode)]
pub struct CopyOffsets {
    #[n(0)]
    group: String,
    #[n(1)]
    offsets: Vec<CopiedOffset>,
}

#[derive(Clone, Encode, Decode)]
struct CopiedOffset {
    #[n(0)]
    partition: TopicPartition,
    #[n(1)]
    offset: Offset,
    #[n(2)]
    metadata: String,
    /// An unchanged offset only replaces a missing one, so that a reset here lasts.
    #[n(3)]
    is_changed: bool,
}

impl PeerRequest for CopyOffsets {
    const KIND: u16 = 8;
    const MAX_BYTES: usize = 16 << 20;
    type Response = String;
}

type Offsets = HashMap<TopicPartition, Offset>;

#[derive(Default)]
pub(crate) struct GroupCopier {
    /// The offsets of the last successful copy.
    copied: HashMap<String, Offsets>,
}

struct GroupCopy {
    state: String,
    copied: Option<Offsets>,
    /// The reason why the group keeps a promotion waiting.
    obstacle: Option<String>,
}

/// The matching groups of the source, and whether each may have members.
pub(crate) async fn list_groups(
    link: &Link,
    source: &Source,
) -> Result<BTreeMap<String, bool>, String> {
    let pattern = compile(&link.groups).map_err(|error| error.to_string())?;
    let request = m::ListGroupsRequest::default();
    let brokers = source.cluster.nodes().into_keys();
    let mut groups = BTreeMap::new();
    for response in
        join_all(brokers.map(|broker| source.cluster.call_broker(broker, &request))).await
    {
        let response = response.map_err(describe)?;
        check("ListGroups", response.error_code, None).map_err(describe)?;
        let listed = response
            .groups
            .iter()
            .filter(|group| &*group.protocol_type != "share");
        let matching = listed.filter(|group| pattern.is_match(&group.group_id));
        groups.extend(
            matching.map(|group| (group.group_id.to_string(), &*group.group_state != "Empty")),
        );
    }
    Ok(groups)
}

impl GroupCopier {
    /// Returns the reason why a promotion must wait for a group.
    pub async fn copy(
        &mut self,
        links: &Links,
        link: &Link,
        source: &Source,
        progress: &Progress,
        report: &mut SyncReport,
    ) -> Option<String> {
        if !links
            .image()
            .links()
            .mirrors_of(&link.name)
            .any(|mirror| mirror.state.copies())
        {
            return None;
        }
        let groups = match list_groups(link, source).await {
            Ok(groups) => groups,
            Err(problem) => {
                let problem = format!("committed offsets are not copied: {problem}");
                report.problems.push(problem.clone());
                report.needs_new_client = true;
                return Some(problem);
            }
        };
        self.copied.retain(|group, _| groups.contains_key(group));
        let copied = &self.copied;
        let copies = groups.into_iter().map(|(group, is_active)| async move {
            let copy = copy_group(
                links,
                link,
                source,
                progress,
                (&group, is_active),
                copied.get(&group),
            )
            .await;
            (group, copy)
        });
        let copies: Vec<_> = copies.collect();
        let copies: Vec<_> = stream::iter(copies)
            .buffered(CONCURRENT_GROUPS)
            .collect()
            .await;
        let mut obstacle = None;
        for (group, copy) in copies {
            let state = match copy {
                Ok(None) => continue,
                Ok(Some(copy)) => {
                    obstacle = obstacle.or(copy.obstacle);
                    self.copied
                        .extend(copy.copied.map(|offsets| (group.clone(), offsets)));
                    copy.state
                }
                Err(problem) => {
                    let line =
                        format!("the committed offsets of {group} are not copied: {problem}");
                    // The first failure stands for all.
                    if !std::mem::replace(&mut report.needs_new_client, true) {
                        report.problems.push(line.clone());
                    }
                    obstacle = obstacle.or(Some(line));
                    format!("not copied: {problem}")
                }
            };
            report.groups.push(GroupStatus { group, state });
        }
        obstacle
    }
}

/// `None` if the group has no offset in a mirror.
async fn copy_group(
    links: &Links,
    link: &Link,
    source: &Source,
    progress: &Progress,
    (group, is_active): (&str, bool),
    before: Option<&Offsets>,
) -> Result<Option<GroupCopy>, String> {
    let found = committed(&source.cluster, group, None)
        .await
        .map_err(describe)?;
    let image = links.image();
    let mut offsets = Vec::new();
    let mut is_behind = false;
    let mut is_promoted = false;
    let mut obstacle = None;
    for ((topic, number), at) in found {
        let mirror = image
            .topic(&topic)
            .and_then(|topic| image.links().mirror(topic.id));
        let Some(mirror) =
            mirror.filter(|mirror| mirror.link == link.name && mirror.is_read_only())
        else {
            continue;
        };
        let partition = TopicPartition::new(topic, number);
        let own = progress.get(&partition).filter(|_| mirror.state.copies());
        is_promoted |= mirror.state == MirrorState::Promoting;
        let Some(end) = own.map(|own| own.high_watermark) else {
            is_behind = true;
            continue;
        };
        is_behind |= at.offset > end;
        if is_active && at.offset < end && mirror.state == MirrorState::Promoting {
            obstacle = Some(format!(
                "group {group} still consumes {partition} at the source"
            ));
        }
        let offset = at.offset.min(end);
        offsets.push(CopiedOffset {
            is_changed: before.and_then(|before| before.get(&partition)) != Some(&offset),
            partition,
            offset,
            metadata: at.metadata,
        });
    }
    if offsets.is_empty() {
        return Ok(None);
    }
    let copied = offsets
        .iter()
        .map(|one| (one.partition.clone(), one.offset))
        .collect();
    let request = CopyOffsets {
        group: group.to_owned(),
        offsets,
    };
    let (_, coordinator) = links.coordinator(group).await?;
    let state = links
        .connections
        .request(coordinator, &request, COMMIT_TIMEOUT)
        .await;
    let state = state.map_err(|error| error.to_string())?;
    if is_promoted && state == HAS_MEMBERS {
        obstacle = Some(format!(
            "group {group} has newer offsets at the source; stop its members in this cluster to get them"
        ));
    }
    Ok(Some(GroupCopy {
        copied: (state != HAS_MEMBERS).then_some(copied),
        state: match &*state {
            EXACT if is_behind => BEHIND.into(),
            // The group was listed before its offsets were read, so an empty one has no later commit.
            EXACT if is_active => ACTIVE.into(),
            _ => state,
        },
        obstacle,
    }))
}

impl Links {
    /// A group's partition of `__consumer_offsets`, and its leader.
    async fn coordinator(&self, group: &str) -> Result<(i32, BrokerId), String> {
        self.topics
            .ensure_offsets_topic()
            .await
            .map_err(|code| code.to_string())?;
        let image = self.image();
        let found = image.topic(OFFSETS_TOPIC).and_then(|topic| {
            let partition = partition_for(group, topic.partitions.len() as i32);
            Some((partition, topic.partitions.get(&partition)?.leader?))
        });
        found.ok_or_else(|| "the group has no coordinator in this cluster".into())
    }
}

impl CopyOffsets {
    pub async fn serve(self, links: &Links) -> Result<String, String> {
        let (partition, _) = links.coordinator(&self.group).await?;
        let (group, offsets) = (self.group.clone(), self.offsets.clone());
        let commit = links.groups.ask(partition, move |coordinator, token, now| {
            let commits = self.commits(coordinator);
            if commits.is_empty() {
                return Outcome {
                    replies: vec![(token, Reply::OffsetCommit(Vec::new()))],
                    appends: Vec::new(),
                };
            }
            let nobody = MemberIdentity {
                member_id: String::new(),
                instance_id: None,
                generation: -1,
            };
            coordinator.commit_offsets(token, &self.group, &nobody, commits, now)
        });
        let code = match commit.await {
            Ok(Reply::OffsetCommit(codes)) => {
                codes.into_iter().find(|code| *code != ErrorCode::None)
            }
            other => Some(other.err().unwrap_or(ErrorCode::UnknownServerError)),
        };
        match code {
            Some(ErrorCode::UnknownMemberId) => return Ok(HAS_MEMBERS.into()),
            Some(code) => return Err(code.to_string()),
            None => {}
        }
        let compare = links.groups.running.query(partition, move |coordinator| {
            let order = |one: &CopiedOffset| {
                coordinator
                    .offset(&group, &one.partition)
                    .map(|at| at.offset)
                    .cmp(&Some(one.offset))
            };
            match offsets.iter().map(order).find(|order| order.is_ne()) {
                None => EXACT,
                Some(order) if order.is_gt() => AHEAD,
                Some(_) => "reset in this cluster",
            }
        });
        compare
            .await
            .map(str::to_owned)
            .map_err(|code| code.to_string())
    }

    fn commits(&self, coordinator: &GroupCoordinator) -> Vec<CommitPartition> {
        let due = self.offsets.iter().filter(|one| {
            let own = coordinator.offset(&self.group, &one.partition);
            own.is_none_or(|own| one.is_changed && own.offset < one.offset)
        });
        let commit = |one: &CopiedOffset| CommitPartition {
            topic: one.partition.topic.to_string(),
            partition: one.partition.partition,
            offset: OffsetAndMetadata {
                offset: one.offset,
                // A Java consumer that knows the source's epoch would take this cluster's for stale.
                leader_epoch: -1,
                metadata: one.metadata.clone(),
                commit_timestamp_ms: now_ms(),
                expire_timestamp_ms: None,
            },
        };
        due.map(commit).collect()
    }
}
