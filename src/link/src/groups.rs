//! Reads the offsets of the source's groups, and sends them to their coordinators. An offset never
//! passes the mirror's high watermark.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::{StreamExt, stream};
use kafka_protocol::messages as m;
use strandline_client::{ClientError, check, committed};
use strandline_metadata::config::group_def;
use strandline_metadata::controller::{Command, ConfigChange, ConfigOperation};
use strandline_metadata::link::{Link, MirrorState};
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_types::{Offset, TopicPartition};
use strandline_wire::share::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, RequestedOffsets,
};
use strandline_wire::{ErrorCode, text};

use crate::Links;
use crate::commits::{CopiedOffset, CopyOffsets, CopyShareOffsets, EXACT, HAS_MEMBERS};
use crate::operations::compile;
use crate::source::{REQUEST_TIMEOUT, Source, describe};
use crate::status::{GroupStatus, Progress, SyncReport};

/// The first version of OffsetFetch that tells of open transactions.
const STABLE_OFFSETS: i16 = 7;
const CONCURRENT_GROUPS: usize = 16;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const ACTIVE: &str = "followed: it has members at the source, or still commits there";
/// A consumer that assigns its partitions itself is no member. Five seconds are the default between its commits.
const QUIET: Duration = Duration::from_secs(5);
const BEHIND: &str = "behind the source until the mirror has caught up";

/// A group at its last look.
#[derive(Clone, Default)]
struct Seen {
    /// The offsets of the last successful copy of each partition.
    copied: HashMap<TopicPartition, Offset>,
    /// The source's offsets, and their last change.
    offsets: HashMap<TopicPartition, Offset>,
    changed: Option<Instant>,
    is_share_group: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct SourceGroup {
    may_have_members: bool,
    is_share_group: bool,
}

#[derive(Default)]
pub(crate) struct GroupCopier {
    seen: HashMap<String, Seen>,
}

struct GroupCopy {
    state: String,
    seen: Seen,
    /// The reason why the group keeps a promotion waiting.
    obstacle: Option<String>,
}

pub(crate) async fn list_groups(
    link: &Link,
    source: &Source,
) -> Result<BTreeMap<String, SourceGroup>, String> {
    let pattern = compile(&link.groups).map_err(|error| error.to_string())?;
    let request = m::ListGroupsRequest::default();
    let brokers = source.cluster.nodes().into_keys();
    let mut groups = BTreeMap::new();
    for response in
        join_all(brokers.map(|broker| source.cluster.call_broker(broker, &request))).await
    {
        let response = response.map_err(describe)?;
        check("ListGroups", response.error_code, None).map_err(describe)?;
        for group in response
            .groups
            .iter()
            .filter(|group| pattern.is_match(&group.group_id))
        {
            let listed = SourceGroup {
                may_have_members: &*group.group_state != "Empty",
                is_share_group: &*group.protocol_type == "share",
            };
            groups.insert(group.group_id.to_string(), listed);
        }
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
        let mut groups = match list_groups(link, source).await {
            Ok(groups) => groups,
            Err(problem) => {
                let problem = format!("committed offsets are not copied: {problem}");
                report.problems.push(problem.clone());
                report.needs_new_client = true;
                return Some(problem);
            }
        };
        // A listing lacks the groups of a coordinator that is down. Their offsets tell whether they are gone.
        for (group, seen) in &self.seen {
            let unlisted = SourceGroup {
                may_have_members: false,
                is_share_group: seen.is_share_group,
            };
            groups.entry(group.clone()).or_insert(unlisted);
        }
        let seen = &self.seen;
        let copies = groups.into_iter().map(|(group, listed)| async move {
            let copy = copy_group(
                links,
                link,
                source,
                progress,
                (&group, listed),
                seen.get(&group),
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
                Ok(None) => {
                    self.seen.remove(&group);
                    continue;
                }
                Ok(Some(copy)) => {
                    obstacle = obstacle.or(copy.obstacle);
                    self.seen.insert(group.clone(), copy.seen);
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
    (group, listed): (&str, SourceGroup),
    before: Option<&Seen>,
) -> Result<Option<GroupCopy>, String> {
    let image = links.image();
    if !listed.is_share_group
        && image
            .links()
            .mirrors_of(&link.name)
            .any(|mirror| mirror.state == MirrorState::Promoting)
    {
        check_stable(&image, source, group)
            .await
            .map_err(describe)?;
    }
    let found = read_offsets(source, group, listed)
        .await
        .map_err(describe)?;
    let mut seen = before.cloned().unwrap_or_default();
    seen.is_share_group = listed.is_share_group;
    seen.offsets = found
        .iter()
        .map(|(partition, at, _)| (partition.clone(), *at))
        .collect();
    if before.is_some_and(|before| before.offsets != seen.offsets) {
        seen.changed = Some(Instant::now());
    }
    let is_active = listed.may_have_members || seen.changed.is_some_and(|at| at.elapsed() < QUIET);
    let mut copied = Vec::new();
    let mut waiting = Vec::new();
    let mut offsets = Vec::new();
    let mut is_behind = false;
    let mut is_promoted = false;
    let mut obstacle = None;
    for (partition, at, metadata) in found {
        let mirror = image
            .topic(&partition.topic)
            .and_then(|topic| image.links().mirror(topic.id));
        let Some(mirror) =
            mirror.filter(|mirror| mirror.link == link.name && mirror.is_read_only())
        else {
            continue;
        };
        let own = progress.get(&partition).filter(|_| mirror.state.copies());
        is_promoted |= mirror.state == MirrorState::Promoting;
        let Some((end, source_end)) = own.map(|own| (own.high_watermark, own.source_end)) else {
            is_behind = true;
            waiting.push(partition);
            continue;
        };
        is_behind |= at > end && source_end != Some(end);
        if is_active && at < end && mirror.state == MirrorState::Promoting {
            obstacle = Some(format!(
                "group {group} still consumes {partition} at the source"
            ));
        }
        let offset = at.min(end);
        let last = seen.copied.get(&partition);
        copied.push((partition.clone(), at));
        offsets.push(CopiedOffset {
            is_changed: last.is_some_and(|last| *last != at),
            partition,
            offset,
            metadata,
        });
    }
    if offsets.is_empty() && waiting.is_empty() {
        return Ok(None);
    }
    let request = CopyOffsets {
        group: group.to_owned(),
        offsets,
        link: link.name.clone(),
        waiting,
    };
    let (_, coordinator) = links.coordinator(group).await?;
    let peers = &links.connections;
    let state = if listed.is_share_group {
        copy_share_settings(links, source, group).await?;
        peers
            .request(coordinator, &CopyShareOffsets(request), COMMIT_TIMEOUT)
            .await
    } else {
        peers.request(coordinator, &request, COMMIT_TIMEOUT).await
    };
    let state = state.map_err(|error| error.to_string())?;
    if is_promoted && state == HAS_MEMBERS {
        obstacle = Some(format!(
            "group {group} has other offsets at the source; stop its members in this cluster to get them"
        ));
    }
    if state != HAS_MEMBERS {
        seen.copied.extend(copied);
    }
    Ok(Some(GroupCopy {
        seen,
        state: match &*state {
            EXACT if is_behind => BEHIND.into(),
            // The group was listed before its offsets were read, so an empty one has no later commit.
            EXACT if is_active => ACTIVE.into(),
            _ => state,
        },
        obstacle,
    }))
}

/// Fails while an open transaction has an offset of the group in a mirror that is being promoted.
async fn check_stable(
    image: &ClusterImage,
    source: &Source,
    group: &str,
) -> Result<(), ClientError> {
    let channel = source
        .cluster
        .broker(source.cluster.coordinator(group).await?)
        .await?;
    let version = channel
        .version_of::<m::OffsetFetchRequest>()?
        .min(STABLE_OFFSETS);
    let request = m::OffsetFetchRequest::default()
        .with_group_id(m::GroupId(text(group)))
        .with_topics(None)
        .with_require_stable(version == STABLE_OFFSETS);
    let response = channel
        .call_version(&request, version, REQUEST_TIMEOUT)
        .await?;
    if response.error_code != ErrorCode::GroupIdNotFound.code() {
        check(group, response.error_code, None)?;
    }
    let promoting = response.topics.iter().filter(|topic| {
        let mirror = image
            .topic(&topic.name)
            .and_then(|topic| image.links().mirror(topic.id));
        mirror.is_some_and(|mirror| mirror.state == MirrorState::Promoting)
    });
    let mut partitions = promoting.flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|one| check("an open transaction", one.error_code, None))
}

/// A value that is set in this cluster stays.
async fn copy_share_settings(links: &Links, source: &Source, group: &str) -> Result<(), String> {
    let (resource, image) = (ConfigResource::Group(group.into()), links.image());
    let settings = source.share_settings(group).await?.into_iter();
    let due = settings.filter(|(key, value)| {
        !image.configs(&resource).contains_key(key)
            && group_def(key).is_some_and(|def| def.default.as_ref() != Some(value))
    });
    let set = |(key, value)| ConfigChange {
        key,
        operation: ConfigOperation::Set,
        value: Some(value),
    };
    let changes: Vec<_> = due.map(set).collect();
    if !changes.is_empty() {
        let command = Command::AlterConfigs { resource, changes };
        links
            .node
            .submit(command, false)
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// With their metadata strings. A share group has its start offsets.
async fn read_offsets(
    source: &Source,
    group: &str,
    listed: SourceGroup,
) -> Result<Vec<(TopicPartition, Offset, String)>, ClientError> {
    if !listed.is_share_group {
        let found = committed(&source.cluster, group, None).await?.into_iter();
        return Ok(found
            .map(|((topic, number), at)| {
                (TopicPartition::new(topic, number), at.offset, at.metadata)
            })
            .collect());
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
    let response = source
        .cluster
        .call_coordinator(group, &request, code)
        .await?;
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
