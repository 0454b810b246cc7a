//! A share group as the rest of the coordinator and administrators see it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

use strandline_types::{MonotonicMs, Now};
use strandline_wire::ErrorCode;

use super::record::{GroupEpoch, Share, partitions_of};
use crate::consumer::Partitions;
use crate::coordinator::GroupCoordinator;
use crate::log_record::LogRecord;
use crate::modern::{
    Change, ClusterView, CommitKind, Counts, Durable, FIRST_EPOCH, Group, GroupType, ModernGroup,
    ModernGroups, Protocol, Record, Sessions, ShareGroupConfig, metadata_hash,
};
use crate::reply::{CommitPartition, MemberIdentity};

pub(crate) type ShareGroup = Group<Share>;

/// The memory for a subscribed topic in the index, with a name of the usual length.
const TOPIC_BYTES: usize = 128;

#[derive(Clone, Debug, Default)]
pub(crate) struct Volatile {
    pub topics: Counts<String>,
    /// The version of the cluster for which the metadata hash was checked.
    pub hashed_version: Option<i64>,
    /// Every partition of the subscribed topics is initialized.
    pub is_initialized: bool,
    /// An initialization runs, and has failed if it has not ended by this time.
    pub initializing_until: Option<MonotonicMs>,
    /// An administrator changes the state of partitions. Members wait until then.
    pub locked_until: Option<MonotonicMs>,
    /// The share coordinators have deleted all state, and only the group's records are left.
    pub is_state_deleted: bool,
}

impl Protocol for Share {
    const TYPE: GroupType = GroupType::Share;
    type Config = ShareGroupConfig;
    type Volatile = Volatile;

    fn config(cluster: &dyn ClusterView, group: &str) -> ShareGroupConfig {
        cluster.share_config(group)
    }

    fn groups(all: &mut ModernGroups) -> &mut BTreeMap<String, ShareGroup> {
        &mut all.share
    }

    fn log_record(group: String, record: Record<Self>) -> LogRecord {
        LogRecord::Share { group, record }
    }

    fn index(volatile: &mut Volatile, before: &Durable<Self>, record: &Record<Self>) {
        match record {
            Record::Member(id, after) => {
                let both = [
                    (before.members.get(id), Change::Remove),
                    (after.as_ref(), Change::Add),
                ];
                for (member, change) in both {
                    let topics = member.into_iter().flat_map(|member| &member.topics);
                    topics.for_each(|topic| volatile.topics.count(topic, change));
                }
            }
            Record::Extra(_) => {
                (volatile.is_initialized, volatile.is_state_deleted) = (false, false);
            }
            Record::Epoch(_) => volatile.is_initialized = false,
            _ => {}
        }
    }

    fn index_bytes(volatile: &Volatile) -> usize {
        volatile.topics.keys().len() * TOPIC_BYTES
    }

    fn renew_session(group: &mut ShareGroup, member_id: &str, now: Now) {
        if group.durable.members.contains_key(member_id) {
            group
                .sessions
                .renew(member_id, group.config.session_timeout_ms, now);
        }
    }
}

impl ShareGroup {
    pub(super) fn epoch(&self) -> i32 {
        self.durable
            .epoch
            .as_ref()
            .map_or(FIRST_EPOCH, |record| record.epoch)
    }

    pub(super) fn metadata_hash(&self) -> i64 {
        metadata_hash(&*self.cluster, self.volatile.topics.keys())
    }

    pub(super) fn bump_epoch(&mut self) {
        let epoch = self.epoch().checked_add(1).unwrap_or(FIRST_EPOCH);
        let metadata_hash = self.metadata_hash();
        self.volatile.hashed_version = Some(self.cluster.version());
        self.write(Record::Epoch(Some(GroupEpoch {
            epoch,
            metadata_hash,
        })));
    }

    pub(crate) fn fence(&mut self, member_id: &str) {
        self.remove_member(member_id);
        self.bump_epoch();
    }
}

impl ModernGroup for ShareGroup {
    fn id(&self) -> &str {
        &self.id
    }

    fn group_type(&self) -> GroupType {
        GroupType::Share
    }

    fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    fn is_empty(&self) -> bool {
        self.durable.members.is_empty()
    }

    fn is_nothing(&self) -> bool {
        self.durable == Durable::default()
    }

    fn subscribes_to(&self, topic: &str) -> bool {
        self.volatile.topics.contains(topic)
    }

    fn subscribed_topics(&self) -> BTreeSet<String> {
        self.volatile.topics.keys().cloned().collect()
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
        for id in self.durable.members.keys() {
            self.sessions.renew(id, self.config.session_timeout_ms, now);
        }
        // The deletion that the last coordinator began may still reach a share coordinator.
        if self
            .durable
            .extra
            .as_ref()
            .is_some_and(|state| !state.deleting.is_empty())
        {
            self.lock(now);
        }
    }

    fn has_member_epoch(&self, _: &str) -> bool {
        false
    }

    fn check_commit(
        &self,
        _: &MemberIdentity,
        _: &[CommitPartition],
        _: CommitKind,
    ) -> Result<(), ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    /// As in Kafka, the response is that for a missing group: no offsets and no error.
    fn check_fetch(&self, _: &str, _: i32) -> Result<(), ErrorCode> {
        Ok(())
    }
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DescribedShareGroup {
    pub state: &'static str,
    pub epoch: i32,
    pub target_epoch: i32,
    pub members: Vec<DescribedShareMember>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DescribedShareMember {
    pub member_id: String,
    pub epoch: i32,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Vec<String>,
    pub assigned: Partitions,
}

impl GroupCoordinator {
    pub fn describe_share_group(&self, id: &str) -> Option<DescribedShareGroup> {
        let group = self.modern.share.get(id)?;
        let members = group.durable.members.iter().map(|(id, member)| {
            let (member, current) = (member.clone(), group.durable.current.get(id));
            DescribedShareMember {
                member_id: id.clone(),
                epoch: current.map_or(0, |current| current.epoch),
                rack_id: member.rack_id,
                client_id: member.client_id,
                client_host: member.client_host,
                topics: member.topics,
                assigned: current.map_or_default(|current| partitions_of(&current.topics)),
            }
        });
        Some(DescribedShareGroup {
            state: group.state_name(),
            epoch: group.epoch(),
            target_epoch: group.target_epoch(),
            members: members.collect(),
        })
    }
}
