//! Sends the offsets of the source's groups to their coordinators. An offset never passes the
//! mirror's high watermark.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use kafka_protocol::messages as m;
use strandline_client::{ClientError, check};
use strandline_metadata::config::group_def;
use strandline_metadata::controller::{Command, ConfigChange, ConfigOperation};
use strandline_metadata::link::{GroupMove, Link, LinkCommand, Mirror, MirrorState};
use strandline_metadata::{ClusterImage, ConfigResource};
use strandline_types::{Offset, TopicPartition};
use strandline_wire::{ErrorCode, text};

use crate::Links;
use crate::commits::{
    AHEAD, ALSO_AHEAD, CopiedOffset, CopyOffsets, CopyShareOffsets, EXACT, HAS_MEMBERS, LATE, LOST,
    RESET,
};
use crate::readiness::topics_outside;
use crate::report::SyncReport;
use crate::selection::Selection;
use crate::source::{REQUEST_TIMEOUT, Source, SourceMetadata, describe};
use crate::status::{GroupStatus, Progress};
use crate::survey::{CONCURRENT_GROUPS, Detail, ListedGroup, SourceGroup, SourceGroups};
use crate::sync::SourceEnds;

/// The first version of OffsetFetch that tells of open transactions.
const STABLE_OFFSETS: i16 = 7;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const ACTIVE: &str = "followed: it has members at the source, or still commits there";
/// A consumer that assigns its partitions itself is no member. Five seconds are the default between its commits.
const QUIET: Duration = Duration::from_secs(5);
const BEHIND: &str = "behind the source until the mirror has caught up";
/// The start of the state of a group whose offsets this pass has failed to copy.
pub(crate) const NOT_COPIED: &str = "not copied";
const MOVED: &str = "moved";
pub(crate) const RETURNED: &str = "moved, with lower offsets than at the source";
const STRANDED: &str = "stranded: it is active at the source, whose topics get no more records";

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

#[derive(Default)]
pub(crate) struct GroupCopier {
    seen: HashMap<String, Seen>,
}

/// One pass over all groups.
pub(crate) struct GroupPass<'a> {
    pub links: &'a Links,
    /// From before the groups were read.
    pub image: &'a ClusterImage,
    pub link: &'a Link,
    pub source: &'a Source,
    pub selection: &'a Selection,
    pub metadata: &'a SourceMetadata,
    pub ends: &'a SourceEnds,
    pub progress: &'a Progress,
    pub detail: Detail,
}

struct GroupCopy {
    state: String,
    is_active: bool,
    is_ahead: bool,
    seen: Seen,
    /// The reason why the group keeps a promotion waiting.
    obstacle: Option<String>,
}

impl GroupCopier {
    /// Returns the groups, and the reason why a promotion must wait for one.
    pub async fn copy(
        &mut self,
        pass: &GroupPass<'_>,
        report: &mut SyncReport,
    ) -> (Result<SourceGroups, ClientError>, Option<String>) {
        let mut mirrors = pass.image.links().mirrors_of(&pass.link.name);
        let is_moving = pass.link.moves().any(|(_, state)| state.is_promoting());
        // After a failover, nothing can be compared.
        if !is_moving && !mirrors.any(|one| one.is_read_only() || !one.end_offsets.is_empty()) {
            return (Ok(SourceGroups::new()), None);
        }
        let mut listed = match pass.source.list_groups(pass.selection).await {
            Ok(listed) => listed,
            Err(error) => {
                let problem = format!("committed offsets are not copied: {}", describe(&error));
                report.problems.push(problem.clone());
                report.needs_new_client = true;
                return (Err(error), Some(problem));
            }
        };
        // A listing lacks the groups of a coordinator that is down. Their offsets tell whether they are gone.
        self.seen
            .retain(|group, _| pass.selection.takes_group(group));
        for (group, seen) in &self.seen {
            listed.entry(group.clone()).or_insert(ListedGroup {
                may_have_members: false,
                is_share_group: seen.is_share_group,
            });
        }
        let mut unstable = pass.unstable_groups(listed.iter()).await;
        let groups = pass.source.read_groups(listed, pass.detail).await;
        let seen = &self.seen;
        let copies = groups.iter().map(|(name, group)| {
            let unstable = unstable.remove(name);
            async move {
                let copy = match unstable {
                    Some(problem) => Err(problem),
                    None => pass.copy_group(name, group, seen.get(name)).await,
                };
                (name.clone(), copy)
            }
        });
        let copies = stream::iter(copies.collect::<Vec<_>>());
        let copies: Vec<_> = copies.buffered(CONCURRENT_GROUPS).collect().await;
        let mut obstacle = None;
        for (group, copy) in copies {
            let (state, is_active, is_ahead) = match copy {
                Ok(None) => {
                    self.seen.remove(&group);
                    continue;
                }
                Ok(Some(copy)) => {
                    obstacle = obstacle.or(copy.obstacle);
                    self.seen.insert(group.clone(), copy.seen);
                    (copy.state, copy.is_active, copy.is_ahead)
                }
                Err(problem) => {
                    let line =
                        format!("the committed offsets of {group} are not copied: {problem}");
                    // The first failure stands for all.
                    if !std::mem::replace(&mut report.needs_new_client, true) {
                        report.problems.push(line.clone());
                    }
                    obstacle = obstacle.or(Some(line));
                    (format!("{NOT_COPIED}: {problem}"), false, false)
                }
            };
            if state == LOST {
                report.problems.push(format!(
                    "group {group} has read in this cluster, and has lost offsets since; reset them, or get the source's with `link promote --group`"
                ));
            }
            report.groups.push(GroupStatus {
                group,
                state,
                is_active,
                is_ahead,
            });
        }
        let is_checked = |name: &String| report.groups.iter().any(|one| one.group == *name);
        let mut moves = pass.link.moves();
        if let Some((name, _)) = moves.find(|(name, at)| at.is_promoting() && !is_checked(name)) {
            obstacle = Some(format!(
                "the source no longer lists group {name}, or the link excludes it"
            ));
        }
        pass.note_readers(&report.groups).await;
        (Ok(groups), obstacle)
    }
}

impl GroupPass<'_> {
    fn mirror(&self, topic: &str) -> Option<&Mirror> {
        let mirror = self.image.links().mirror(self.image.topic(topic)?.id)?;
        (mirror.link == self.link.name).then_some(mirror)
    }

    fn is_promoting(&self, group: &str) -> bool {
        self.link
            .move_of(group)
            .is_some_and(GroupMove::is_promoting)
    }

    /// If the commit fails, the next pass finds the same groups.
    async fn note_readers(&self, groups: &[GroupStatus]) {
        let is_new =
            |one: &&GroupStatus| one.state == AHEAD && self.link.move_of(&one.group).is_none();
        let readers = groups.iter().filter(is_new).map(|one| one.group.clone());
        let readers: BTreeSet<_> = readers.collect();
        if !readers.is_empty() {
            let note = LinkCommand::NoteReaders(self.link.name.clone(), readers);
            drop(self.links.commit(note).await);
        }
    }

    /// `None` if the group reads no mirror.
    async fn copy_group(
        &self,
        name: &str,
        group: &SourceGroup,
        before: Option<&Seen>,
    ) -> Result<Option<GroupCopy>, String> {
        let found = group.offsets.as_ref().map_err(describe)?;
        let mut seen = before.cloned().unwrap_or_default();
        seen.is_share_group = group.listed.is_share_group;
        let offsets = found
            .iter()
            .map(|(partition, at, _)| (partition.clone(), *at));
        seen.offsets = offsets.collect();
        if before.is_some_and(|before| before.offsets != seen.offsets) {
            seen.changed = Some(Instant::now());
        }
        let is_active =
            group.listed.may_have_members || seen.changed.is_some_and(|at| at.elapsed() < QUIET);
        let mut request = CopyOffsets {
            group: name.to_owned(),
            offsets: Vec::new(),
            link: self.link.name.clone(),
            waiting: Vec::new(),
            group_move: self.link.move_of(name),
            of_promoted: Vec::new(),
            of_waiting: Vec::new(),
            knows_also_ahead: true,
        };
        let mut copied = Vec::new();
        let mut is_behind = false;
        let mut reads_promoting = false;
        let mut obstacle = None;
        for (partition, at, metadata) in found {
            let Some(mirror) = self.mirror(&partition.topic) else {
                continue;
            };
            let up_to = |end: Offset| CopiedOffset {
                is_changed: self.is_promoting(name)
                    || seen.copied.get(partition).is_some_and(|last| last != at),
                partition: partition.clone(),
                offset: end.min(*at),
                metadata: metadata.clone(),
            };
            if !mirror.is_read_only() {
                let end = mirror.end_offsets.get(partition.partition as usize);
                request.of_promoted.extend(end.copied().map(up_to));
                continue;
            }
            reads_promoting |= mirror.state == MirrorState::Promoting;
            let own = self.progress.get(partition);
            let Some(own) = own.filter(|_| mirror.copies_partition(partition.partition)) else {
                is_behind = true;
                if mirror.state == MirrorState::Promoting {
                    obstacle = Some(format!("the mirror {partition} has no leader"));
                }
                request.waiting.push(partition.clone());
                request.of_waiting.push(up_to(*at));
                continue;
            };
            let end = own.high_watermark;
            // Only an end that was read after an offset proves that the source lacks that offset too.
            let was_known = before.is_some_and(|before| before.offsets.get(partition) == Some(at));
            is_behind |= *at > end && !(was_known && self.ends.get(partition) == Some(&end));
            let is_promoting = mirror.state == MirrorState::Promoting;
            if is_promoting && is_active && *at < end {
                obstacle = Some(format!(
                    "group {name} still consumes {partition} at the source"
                ));
            } else if is_promoting && *at > end && self.ends.get(partition) != Some(&end) {
                obstacle = Some(format!("group {name} is {BEHIND}"));
            }
            copied.push((partition.clone(), *at));
            request.offsets.push(up_to(end));
        }
        let read: Vec<_> = group
            .topics()
            .into_iter()
            .filter_map(|topic| self.mirror(topic))
            .collect();
        let is_followed = read.iter().any(|one| one.is_read_only());
        let is_compared = is_followed || read.iter().any(|one| !one.end_offsets.is_empty());
        if !is_compared && !self.is_promoting(name) {
            return Ok(None);
        }
        let (state, is_ahead) = self.send(request, group.listed).await?;
        if state != HAS_MEMBERS && state != LOST {
            seen.copied.extend(copied);
        }
        if (reads_promoting || self.is_promoting(name)) && state == HAS_MEMBERS {
            obstacle = Some(format!(
                "group {name} has other offsets at the source; stop its members in this cluster to get them"
            ));
        } else if self.is_promoting(name) && is_active {
            obstacle = Some(format!(
                "group {name} still has members at the source, or has just committed there"
            ));
        } else if self.is_promoting(name) && (is_behind || state == LATE) {
            obstacle = Some(format!("group {name} is {BEHIND}"));
        }
        let has_moved = self.link.move_of(name) == Some(GroupMove::Promoted);
        let state = match (
            &*state,
            topics_outside(self.image, &self.link.name, self.metadata, group),
        ) {
            (LOST, _) => state,
            (RESET | LATE, _) if has_moved => RETURNED.into(),
            _ if has_moved && is_active => format!("{MOVED}, but it is active at the source again"),
            _ if has_moved => MOVED.into(),
            (EXACT, _) if is_behind => BEHIND.into(),
            (EXACT, _) if is_active && !is_followed => STRANDED.into(),
            (EXACT, _) if is_active => ACTIVE.into(),
            (EXACT, Some(outside)) => format!("partial: it also reads {outside}"),
            _ => state,
        };
        Ok(Some(GroupCopy {
            state,
            is_active,
            is_ahead: is_ahead && !has_moved,
            seen,
            obstacle,
        }))
    }

    /// Returns the group's state at its coordinator, and whether it is ahead in any partition.
    async fn send(
        &self,
        request: CopyOffsets,
        listed: ListedGroup,
    ) -> Result<(String, bool), String> {
        let (_, coordinator) = self.links.coordinator(&request.group).await?;
        let peers = &self.links.connections;
        let state = if listed.is_share_group {
            self.copy_share_settings(&request.group).await?;
            let request = CopyShareOffsets(request);
            peers.request(coordinator, &request, COMMIT_TIMEOUT).await
        } else {
            peers.request(coordinator, &request, COMMIT_TIMEOUT).await
        };
        let state = state.map_err(|error| error.to_string())?;
        Ok(match state.strip_suffix(ALSO_AHEAD) {
            Some(first) => (first.to_owned(), true),
            None => (state.clone(), state == AHEAD),
        })
    }

    /// The groups that an open transaction may still move in a promotion, each with the reason.
    async fn unstable_groups(
        &self,
        groups: impl Iterator<Item = (&String, &ListedGroup)>,
    ) -> HashMap<String, String> {
        let mut mirrors = self.image.links().mirrors_of(&self.link.name);
        let has_topics = mirrors.any(|mirror| mirror.state == MirrorState::Promoting);
        let due = groups
            .filter(|(name, one)| !one.is_share_group && (has_topics || self.is_promoting(name)));
        let checks = due.map(|(name, _)| async move {
            let error = self.check_stable(name).await.err()?;
            Some((name.clone(), describe(error)))
        });
        let checks = stream::iter(checks.collect::<Vec<_>>());
        let found: Vec<_> = checks.buffer_unordered(CONCURRENT_GROUPS).collect().await;
        found.into_iter().flatten().collect()
    }

    /// Fails while an open transaction has an offset of the group, if the group or that topic is
    /// being promoted.
    async fn check_stable(&self, group: &str) -> Result<(), ClientError> {
        let cluster = &self.source.cluster;
        let channel = cluster.broker(cluster.coordinator(group).await?).await?;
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
        let switching = response.topics.iter().filter(|topic| {
            let state = self.mirror(&topic.name).map(|mirror| mirror.state);
            self.is_promoting(group) || state == Some(MirrorState::Promoting)
        });
        let mut partitions = switching.flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|one| check("an open transaction", one.error_code, None))
    }

    /// A value that is set in this cluster stays.
    async fn copy_share_settings(&self, group: &str) -> Result<(), String> {
        let (resource, image) = (ConfigResource::Group(group.into()), self.links.image());
        let settings = self.source.share_settings(group).await?.into_iter();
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
            let submitted = self.links.node.submit(command, false).await;
            submitted.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
