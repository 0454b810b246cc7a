//! A consumer group as the rest of the coordinator sees it, and the validation of its offset commits.

use std::collections::BTreeSet;
use std::sync::Arc;

use strandline_types::{Now, TopicIdPartition};
use strandline_wire::ErrorCode;

use super::group::{ConsumerGroup, Durable};
use super::record::{AWAY_EPOCH, ConsumerRecord, MemberState};
use crate::log_record::LogRecord;
use crate::modern::{
    ClusterView, CommitKind, GroupType, ModernGroup, Sessions, is_commit_without_member,
};
use crate::reply::{CommitPartition, MemberIdentity};

impl ConsumerGroup {
    fn log_records(&self, records: Vec<ConsumerRecord>) -> Vec<LogRecord> {
        let with_id = |record| LogRecord::Consumer {
            group: self.id.clone(),
            record,
        };
        records.into_iter().map(with_id).collect()
    }
}

impl ModernGroup for ConsumerGroup {
    fn id(&self) -> &str {
        &self.id
    }

    fn group_type(&self) -> GroupType {
        GroupType::Consumer
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn emptied_at(&self) -> Option<i64> {
        let target = self.durable.target_epoch.filter(|_| self.is_empty())?;
        Some(target.timestamp_ms)
    }

    fn is_empty(&self) -> bool {
        self.durable.members.is_empty()
    }

    fn is_nothing(&self) -> bool {
        self.durable == Durable::default()
    }

    fn subscribes_to(&self, topic: &str) -> bool {
        self.index.topics.contains(topic)
    }

    fn subscribed_topics(&self) -> BTreeSet<String> {
        self.index.topics.keys().cloned().collect()
    }

    fn tombstone_records(&self) -> Vec<LogRecord> {
        self.log_records(self.tombstones())
    }

    fn take_unwritten(&mut self) -> Vec<LogRecord> {
        let records = std::mem::take(&mut self.unwritten);
        self.log_records(records)
    }

    fn follow(&mut self, cluster: &Arc<dyn ClusterView>) {
        self.set_cluster(cluster);
    }

    fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    fn start_sessions(&mut self, now: Now) {
        for id in self.durable.members.keys().cloned().collect::<Vec<_>>() {
            self.renew_session(&id, now);
            let current = self.current(&id);
            if current.state == MemberState::Unrevoked && current.epoch != AWAY_EPOCH {
                self.start_rebalance_deadline(&id, now);
            }
        }
    }

    fn has_member_epoch(&self, member_id: &str) -> bool {
        self.member(member_id)
            .is_some_and(|member| member.classic.is_none())
    }

    /// An older epoch may commit the partitions that the member has had since then (KIP-1251).
    fn check_commit(
        &self,
        sender: &MemberIdentity,
        partitions: &[CommitPartition],
        kind: CommitKind,
    ) -> Result<(), ErrorCode> {
        if is_commit_without_member(self, sender, kind) {
            return Ok(());
        }
        let (id, epoch) = (sender.member_id.as_str(), sender.generation);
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

    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self.identify(member_id, None)? {
            _ if epoch == self.current(member_id).epoch => Ok(()),
            member if member.classic.is_some() => Err(ErrorCode::IllegalGeneration),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }
}
