//! The parts that consumer, share and streams groups have in common. Kafka calls them modern groups.
//!
//! Unlike a classic group, a modern group changes as soon as a command produces a record. The
//! `backlog` writes the records in order, and holds the responses until they are committed.
//!
//! Invariant: a group id has one type. Committed offsets stay with the classic entry of the id.
//!
//! | module | job |
//! |---|---|
//! | `backlog` | records on their way to the log |
//! | `cluster` | the topics and settings that groups read |
//! | `sessions` | the deadlines of members |
//! | `record`, `group`, `command` | the frame that share and streams groups fill in |
//! | `counts` | a multiset for indexes |

mod backlog;
mod cluster;
mod command;
mod counts;
mod group;
mod record;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use strandline_types::{Now, TimestampMs};
use strandline_wire::ErrorCode;

pub(crate) use backlog::{Backlog, News};
pub use cluster::{
    ClusterView, ConsumerGroupConfig, MigrationPolicy, ShareGroupConfig, StreamsGroupConfig,
};
pub(crate) use cluster::{NoTopics, metadata_hash};
pub(crate) use counts::{Change, Counts};
pub(crate) use group::{Durable, Group, Protocol, check_ids};
#[cfg(test)]
pub(crate) use record::TargetEpoch;
pub(crate) use record::{Record, Schema};
pub(crate) use sessions::Sessions;

use crate::coordinator::GroupCoordinator;
use crate::group_error::GroupError;
use crate::log_record::LogRecord;
use crate::reply::{CommitPartition, MemberIdentity};

/// The memory of one group. All its records fit into one batch of a default segment.
pub(crate) const MAX_GROUP_BYTES: usize = 64 << 20;
/// Kafka starts the group epoch and the assignment epoch at 1.
pub(crate) const FIRST_EPOCH: i32 = 1;
pub(crate) const JOIN_EPOCH: i32 = 0;
pub(crate) const LEAVE_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupType {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl GroupType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitKind {
    Plain,
    Transactional,
}

/// A group of any type but classic, as the rest of the coordinator sees it.
pub(crate) trait ModernGroup {
    fn id(&self) -> &str;
    fn group_type(&self) -> GroupType;
    /// Kafka's name of the group's state.
    fn state_name(&self) -> &'static str;
    fn is_empty(&self) -> bool;
    /// When the last member left an empty group. The timestamp of its target assignment holds that time.
    fn emptied_at(&self) -> Option<TimestampMs> {
        None
    }
    /// Whether the log has no record of the group.
    fn is_nothing(&self) -> bool;
    fn subscribes_to(&self, topic: &str) -> bool;
    fn subscribed_topics(&self) -> BTreeSet<String>;
    /// The records that delete the group.
    fn tombstone_records(&self) -> Vec<LogRecord>;
    /// The records that the current command has applied.
    fn take_unwritten(&mut self) -> Vec<LogRecord>;
    /// Every group gets each new view, so that idle groups do not keep old metadata in memory.
    fn follow(&mut self, cluster: &Arc<dyn ClusterView>);
    fn sessions(&mut self) -> &mut Sessions;
    /// Starts the deadlines of all members after a load.
    fn start_sessions(&mut self, now: Now);
    /// Whether the member has a member epoch, and so needs OffsetCommit 9 or later.
    fn has_member_epoch(&self, member_id: &str) -> bool;
    fn check_commit(
        &self,
        sender: &MemberIdentity,
        partitions: &[CommitPartition],
        kind: CommitKind,
    ) -> Result<(), ErrorCode>;
    /// Checks the member that an OffsetFetch names.
    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode>;
}

/// The groups of all modern types, by id.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModernGroups {
    pub consumer: BTreeMap<String, crate::consumer::ConsumerGroup>,
    pub share: BTreeMap<String, crate::share::ShareGroup>,
    pub streams: BTreeMap<String, crate::streams::StreamsGroup>,
}

impl ModernGroups {
    pub fn get(&self, id: &str) -> Option<&dyn ModernGroup> {
        let consumer = self.consumer.get(id).map(|group| group as _);
        let share = || self.share.get(id).map(|group| group as _);
        let streams = || self.streams.get(id).map(|group| group as _);
        consumer.or_else(share).or_else(streams)
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut dyn ModernGroup> {
        if let Some(group) = self.consumer.get_mut(id) {
            Some(group)
        } else if let Some(group) = self.share.get_mut(id) {
            Some(group)
        } else {
            self.streams.get_mut(id).map(|group| group as _)
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &dyn ModernGroup> {
        let consumer = self
            .consumer
            .values()
            .map(|group| group as &dyn ModernGroup);
        let share = self.share.values().map(|group| group as _);
        consumer
            .chain(share)
            .chain(self.streams.values().map(|group| group as _))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut dyn ModernGroup> {
        let consumer = self
            .consumer
            .values_mut()
            .map(|group| group as &mut dyn ModernGroup);
        let share = self.share.values_mut().map(|group| group as _);
        consumer
            .chain(share)
            .chain(self.streams.values_mut().map(|group| group as _))
    }

    /// Forgets a group of which the log has no record. During a load, an id may have several types.
    pub fn drop_nothing(&mut self, id: &str) {
        if self.consumer.get(id).is_some_and(ModernGroup::is_nothing) {
            self.consumer.remove(id);
        }
        if self.share.get(id).is_some_and(ModernGroup::is_nothing) {
            self.share.remove(id);
        }
        if self.streams.get(id).is_some_and(ModernGroup::is_nothing) {
            self.streams.remove(id);
        }
    }
}

impl GroupCoordinator {
    pub fn group_type(&self, id: &str) -> Option<GroupType> {
        let classic = || self.groups.contains_key(id).then_some(GroupType::Classic);
        self.modern
            .get(id)
            .map(ModernGroup::group_type)
            .or_else(classic)
    }

    /// The id, the type and the state of every group that is not classic.
    pub fn list_modern(&self) -> impl Iterator<Item = (&str, GroupType, &'static str)> {
        let groups = self.modern.iter();
        groups.map(|group| (group.id(), group.group_type(), group.state_name()))
    }

    /// The error of a request for a group that is missing or has another type.
    pub fn not_found(&self, id: &str, wanted: GroupType) -> GroupError {
        let message = match self.group_type(id) {
            Some(_) => format!("Group {id} is not a {} group.", wanted.name()),
            None => format!("Group {id} not found."),
        };
        GroupError::new(ErrorCode::GroupIdNotFound, message)
    }

    /// Whether the member needs OffsetCommit 9 or later.
    pub fn has_member_epoch(&self, group: &str, member_id: &str) -> bool {
        let group = self.modern.get(group);
        group.is_some_and(|group| group.has_member_epoch(member_id))
    }

    /// Checks the member that an OffsetFetch names. An administrator names none.
    pub fn check_offset_fetch(
        &self,
        group: &str,
        member_id: Option<&str>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        let member_id = member_id.unwrap_or_default();
        match self.modern.get(group) {
            Some(group) if !member_id.is_empty() || epoch >= 0 => {
                group.check_fetch(member_id, epoch)
            }
            _ => Ok(()),
        }
    }
}

/// Whether a commit needs no member: the group is empty, or a producer does not know its consumer.
pub(crate) fn is_commit_without_member(
    group: &dyn ModernGroup,
    sender: &MemberIdentity,
    kind: CommitKind,
) -> bool {
    let is_nobody =
        sender.generation == -1 && sender.member_id.is_empty() && sender.instance_id.is_none();
    sender.generation < 0 && group.is_empty() || is_nobody && kind == CommitKind::Transactional
}

#[cfg(test)]
pub(crate) mod tests;
