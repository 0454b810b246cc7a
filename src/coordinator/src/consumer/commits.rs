//! Decides whether a member of a consumer group may commit or fetch offsets.

use strandline_types::TopicIdPartition;
use strandline_wire::ErrorCode;

use super::group::ConsumerGroup;
use crate::coordinator::GroupCoordinator;
use crate::reply::{CommitPartition, MemberIdentity};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitKind {
    Plain,
    Transactional,
}

impl GroupCoordinator {
    /// Whether the member uses ConsumerGroupHeartbeat, and so needs OffsetCommit 9 or later.
    pub fn uses_consumer_protocol(&self, group: &str, member_id: &str) -> bool {
        let member = self
            .consumer_groups
            .get(group)
            .and_then(|group| group.member(member_id));
        member.is_some_and(|member| member.classic.is_none())
    }

    /// Checks the member that an OffsetFetch names. An administrator names none.
    pub fn check_offset_fetch(
        &self,
        group: &str,
        member_id: Option<&str>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        let group = self.consumer_groups.get(group);
        let Some(group) =
            group.filter(|_| member_id.is_some_and(|id| !id.is_empty()) || epoch >= 0)
        else {
            return Ok(());
        };
        let id = member_id.unwrap_or_default();
        match group.identify(id, None)? {
            _ if epoch == group.current(id).epoch => Ok(()),
            member if member.classic.is_some() => Err(ErrorCode::IllegalGeneration),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }
}

impl ConsumerGroup {
    /// An older epoch may commit the partitions that the member has had since then (KIP-1251).
    pub(crate) fn check_commit(
        &self,
        sender: &MemberIdentity,
        partitions: &[CommitPartition],
        kind: CommitKind,
    ) -> Result<(), ErrorCode> {
        let (id, epoch) = (sender.member_id.as_str(), sender.generation);
        let is_nobody = epoch == -1 && id.is_empty() && sender.instance_id.is_none();
        if epoch < 0 && self.is_empty() || is_nobody && kind == CommitKind::Transactional {
            return Ok(());
        }
        let (member, current) = (self.identify(id, None)?, self.current(id));
        let has_had = |commit: &CommitPartition| {
            let (topic_id, _) = self.cluster.topic(&commit.topic)?;
            let partition = TopicIdPartition {
                topic_id,
                partition: commit.partition,
            };
            let since = current
                .assigned
                .get(&partition)
                .or(current.revoking.get(&partition))?;
            Some(epoch >= *since)
        };
        let is_valid = epoch < current.epoch && partitions.iter().all(|c| has_had(c) == Some(true));
        if epoch == current.epoch || is_valid {
            Ok(())
        } else if member.classic.is_some() || kind == CommitKind::Transactional {
            Err(ErrorCode::IllegalGeneration)
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }
}
