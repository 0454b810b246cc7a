//! A streams group as the rest of the coordinator sees it, and the validation of its offset commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use strandline_types::{MonotonicMs, Now};
use strandline_wire::ErrorCode;
use strandline_wire::streams::Subtopology;

use super::record::{Current, GroupEpoch, STABLE, Streams, UNREVOKED};
use super::tasks::{Role, Task};
use super::topics::ConfiguredTopology;
use crate::coordinator::GroupCoordinator;
use crate::log_record::LogRecord;
use crate::modern::{
    ClusterView, CommitKind, Durable, FIRST_EPOCH, Group, GroupType, ModernGroup, ModernGroups,
    Protocol, Record, Sessions, StreamsGroupConfig, is_commit_without_member,
};
use crate::reply::{CommitPartition, MemberIdentity};

pub(crate) type StreamsGroup = Group<Streams>;

/// The memory for one holder of a task in the index, with a member id of the usual length.
pub(super) const HOLDER_BYTES: usize = 256;

static NO_ASSIGNMENT: LazyLock<Current> = LazyLock::new(Current::default);

#[derive(Clone, Debug, Default)]
pub(crate) struct Volatile {
    /// Each task with the members that hold it, assigned or revoking.
    pub holders: BTreeMap<Task, Vec<(Role, Arc<str>)>>,
    holder_count: usize,
    pub configured: Option<Arc<ConfiguredTopology>>,
    /// The version of the cluster for which `configured` was checked.
    pub configured_version: i64,
    /// The first assignment waits for more members until then.
    pub delayed_until: Option<MonotonicMs>,
    /// The member that has asked all others to stop.
    pub shutdown_by: Option<String>,
    /// Rises when the tasks behind an endpoint change.
    pub endpoint_epoch: i32,
}

impl Protocol for Streams {
    const TYPE: GroupType = GroupType::Streams;
    type Config = StreamsGroupConfig;
    type Volatile = Volatile;

    fn config(cluster: &dyn ClusterView, group: &str) -> StreamsGroupConfig {
        cluster.streams_config(group)
    }

    fn groups(all: &mut ModernGroups) -> &mut BTreeMap<String, StreamsGroup> {
        &mut all.streams
    }

    fn log_record(group: String, record: Record<Self>) -> LogRecord {
        LogRecord::Streams { group, record }
    }

    fn index(volatile: &mut Volatile, before: &Durable<Self>, record: &Record<Self>) {
        let Record::Current(id, after) = record else {
            return;
        };
        let id: Arc<str> = id.as_str().into();
        for (_, task) in before.current.get(&*id).into_iter().flat_map(Current::held) {
            volatile.holder_count = volatile.holder_count.saturating_sub(1);
            let holders = volatile.holders.entry(task.clone()).or_default();
            holders.retain(|(_, holder)| *holder != id);
            if holders.is_empty() {
                volatile.holders.remove(&task);
            }
        }
        for (role, task) in after.iter().flat_map(Current::held) {
            volatile.holder_count += 1;
            volatile
                .holders
                .entry(task)
                .or_default()
                .push((role, id.clone()));
        }
    }

    fn index_bytes(volatile: &Volatile) -> usize {
        volatile.holder_count * HOLDER_BYTES
    }

    fn renew_session(group: &mut StreamsGroup, member_id: &str, now: Now) {
        let Some(member) = group.durable.members.get(member_id) else {
            return;
        };
        let rebalance_timeout_ms = member.rebalance_timeout_ms;
        group
            .sessions
            .renew(member_id, group.config.session_timeout_ms, now);
        if group.current(member_id).state == UNREVOKED {
            group
                .sessions
                .start_rebalance(member_id, rebalance_timeout_ms, now);
        }
    }
}

impl StreamsGroup {
    pub(super) fn epoch(&self) -> i32 {
        self.durable
            .epoch
            .as_ref()
            .map_or(FIRST_EPOCH, |record| record.epoch)
    }

    pub(super) fn current(&self, member_id: &str) -> &Current {
        self.durable
            .current
            .get(member_id)
            .unwrap_or(&NO_ASSIGNMENT)
    }

    /// Writes `record` with the next group epoch.
    pub(super) fn bump_epoch(&mut self, record: GroupEpoch) {
        let epoch = self.epoch().checked_add(1).unwrap_or(FIRST_EPOCH);
        self.write(Record::Epoch(Some(GroupEpoch { epoch, ..record })));
    }

    /// Tells members to read the partitions of all endpoints again, if this member has an endpoint.
    pub(super) fn endpoint_changed(&mut self, member_id: &str) {
        if self
            .durable
            .members
            .get(member_id)
            .is_some_and(|member| member.user_endpoint.is_some())
        {
            self.volatile.endpoint_epoch = self.volatile.endpoint_epoch.checked_add(1).unwrap_or(1);
        }
    }

    pub(crate) fn fence(&mut self, member_id: &str, now: Now) {
        self.endpoint_changed(member_id);
        let members = &self.durable.members;
        let process = members.get(member_id).map(|member| &member.process_id);
        let threads = members
            .values()
            .filter(|member| Some(&member.process_id) == process);
        // The instance's other threads usually follow. An assignment between them would move the
        // standbys that the next one needs.
        if threads.count() > 1 {
            self.assigned_at = Some(now.monotonic);
        }
        self.remove_member(member_id);
        self.bump_epoch(self.durable.epoch.clone().unwrap_or_default());
        if self.is_empty() {
            self.volatile.shutdown_by = None;
            self.write_target_epoch(self.target_epoch(), now);
        }
    }

    fn is_validated(&self) -> bool {
        let both = self.durable.extra.as_ref().zip(self.durable.epoch.as_ref());
        both.is_some_and(|(topology, record)| topology.epoch == record.validated_topology_epoch)
    }

    /// The subtopologies whose tasks consume a topic.
    fn consumers_of(&self, topic: &str) -> impl Iterator<Item = &str> {
        let subtopologies = self
            .durable
            .extra
            .iter()
            .flat_map(|topology| &topology.subtopologies);
        let consuming =
            subtopologies.filter(move |each| each.input_topics().any(|name| name == topic));
        consuming.map(|each| each.id.as_str())
    }
}

impl ModernGroup for StreamsGroup {
    fn id(&self) -> &str {
        &self.id
    }

    fn group_type(&self) -> GroupType {
        GroupType::Streams
    }

    fn state_name(&self) -> &'static str {
        let is_reconciled = |id: &String| {
            let current = self.current(id);
            current.state == STABLE && current.epoch == self.target_epoch()
        };
        if self.is_empty() {
            "Empty"
        } else if !self.is_validated() {
            "NotReady"
        } else if self.epoch() != self.target_epoch() {
            "Assigning"
        } else if self.durable.members.keys().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn emptied_at(&self) -> Option<i64> {
        let target = self.durable.target_epoch.as_ref()?;
        self.is_empty().then_some(target.timestamp_ms)
    }

    fn is_empty(&self) -> bool {
        self.durable.members.is_empty()
    }

    fn is_nothing(&self) -> bool {
        self.durable == Durable::default()
    }

    fn subscribes_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.consumers_of(topic).next().is_some()
    }

    fn subscribed_topics(&self) -> BTreeSet<String> {
        let topology = self.durable.extra.iter().filter(|_| !self.is_empty());
        let subtopologies = topology.flat_map(|topology| &topology.subtopologies);
        let inputs = subtopologies.flat_map(Subtopology::input_topics);
        inputs.map(ToOwned::to_owned).collect()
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
            Streams::renew_session(self, &id, now);
        }
    }

    fn has_member_epoch(&self, member_id: &str) -> bool {
        self.durable.members.contains_key(member_id)
    }

    /// An older epoch may commit the partitions of tasks that the member has had since then.
    fn check_commit(
        &self,
        sender: &MemberIdentity,
        partitions: &[CommitPartition],
        kind: CommitKind,
    ) -> Result<(), ErrorCode> {
        if is_commit_without_member(self, sender, kind) {
            return Ok(());
        }
        self.member(&sender.member_id).map_err(|error| error.code)?;
        let (epoch, current) = (sender.generation, self.current(&sender.member_id));
        let has_had_all = || {
            let held = current.assigned().into_iter().chain(current.revoking());
            let held = held.filter(|((role, _), since)| *role == Role::Active && *since <= epoch);
            let held: BTreeSet<Task> = held.map(|((_, task), _)| task).collect();
            partitions.iter().all(|commit| {
                let mut subtopologies = self.consumers_of(&commit.topic);
                subtopologies.any(|id| {
                    held.contains(&Task {
                        subtopology: id.into(),
                        partition: commit.partition,
                    })
                })
            })
        };
        if epoch == current.epoch || epoch < current.epoch && has_had_all() {
            Ok(())
        } else if kind == CommitKind::Transactional {
            Err(ErrorCode::IllegalGeneration)
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }

    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        self.member(member_id).map_err(|error| error.code)?;
        (epoch == self.current(member_id).epoch)
            .then_some(())
            .ok_or(ErrorCode::StaleMemberEpoch)
    }
}

impl GroupCoordinator {
    /// Deletes an empty streams group, if `id` is one, for a classic member that joins. The member
    /// waits until the tombstones are committed.
    pub(crate) fn release_streams_group(&mut self, id: &str) {
        if let Some(group) = self.modern.streams.get_mut(id) {
            group.unwritten = group.tombstones();
            self.queue(id, None);
            self.modern.streams.remove(id);
            self.group_or_new(id).wait_for_append();
        }
    }
}
