//! The part of the cluster image that lists the restore points.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use strandline_types::{TopicId, TopicIdPartition};

use super::record::{
    PartitionOrigin, PendingTail, PointEntry, PointState, RecoveryRecord, RecoveryState,
};
use super::{Activity, UnsavedTopic};
use crate::{ClusterImage, MetadataRecord, RemoteLogImage};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryImage {
    pub state: RecoveryState,
    points: BTreeMap<u64, PointEntry>,
    /// For each deleted topic with objects, the newest restore point at its deletion.
    pub(super) deleted_after: BTreeMap<TopicId, u64>,
    pub(crate) activity: OrdMap<TopicIdPartition, Activity>,
    pub(crate) unsaved: OrdMap<TopicId, Arc<UnsavedTopic>>,
}

impl RecoveryImage {
    /// Oldest first.
    pub fn points(&self) -> impl DoubleEndedIterator<Item = &PointEntry> {
        self.points.values()
    }

    pub fn point(&self, id: u64) -> Option<&PointEntry> {
        self.points.get(&id)
    }

    pub fn newest(&self, state: PointState) -> Option<&PointEntry> {
        self.points().rfind(|point| point.state == state)
    }

    /// The restore point whose tails the next one continues.
    pub fn newest_finished(&self) -> Option<&PointEntry> {
        self.points().rfind(|point| point.is_finished())
    }

    pub fn is_started(&self, id: u64) -> bool {
        self.point(id)
            .is_some_and(|point| point.state == PointState::Started)
    }

    /// Whether a restore waits for `tier restore --finish`.
    pub fn pauses_retention(&self) -> bool {
        self.state
            .restore
            .is_some_and(|restore| !restore.is_finished)
    }

    pub fn is_read_only(&self) -> bool {
        self.state
            .restore
            .is_some_and(|restore| restore.is_read_only)
    }

    pub(crate) fn newest_id(&self) -> Option<u64> {
        self.points.keys().next_back().copied()
    }

    /// `purged` is the topic, if it has objects.
    pub(crate) fn note_deletion(&mut self, purged: Option<TopicId>) {
        self.deleted_after.extend(purged.zip(self.newest_id()));
        for point in self.points.values_mut().rev() {
            point.precedes_deletion = true;
            if point.state == PointState::Complete {
                break;
            }
        }
    }

    pub(crate) fn note_purge(&mut self, topic: TopicId) {
        self.deleted_after.remove(&topic);
    }
}

impl ClusterImage {
    pub fn recovery(&self) -> &RecoveryImage {
        &self.recovery
    }

    pub fn pending_tail(&self, partition: TopicIdPartition) -> Option<&PendingTail> {
        self.remote_state(partition)?.origin.pending_tail.as_ref()
    }

    /// Of the partitions that exist or wait for their placement.
    pub fn pending_tails(&self) -> impl Iterator<Item = (TopicIdPartition, &PendingTail)> {
        let pending = self
            .remote
            .iter()
            .filter_map(|(id, log)| Some((*id, log.origin.pending_tail.as_ref()?)));
        pending.filter(|(id, _)| self.partition(*id).is_some() || self.unplaced_topics().is_some())
    }

    pub(crate) fn apply_recovery(&mut self, record: RecoveryRecord) {
        let recovery = Arc::make_mut(&mut self.recovery);
        match record {
            RecoveryRecord::Point(point) => {
                recovery.points.insert(point.id, point);
            }
            RecoveryRecord::RemovePoint(id) => {
                recovery.points.remove(&id);
            }
            RecoveryRecord::State(state) => recovery.state = state,
            RecoveryRecord::DeletedAfter(topic, point) => {
                recovery.deleted_after.insert(topic, point);
            }
            RecoveryRecord::Origin(partition, origin) => self.remote_mut(partition).origin = origin,
            RecoveryRecord::ReleasedAfter(partition, id, point) => {
                self.remote_mut(partition).released_after.insert(id, point);
            }
        }
    }

    pub(crate) fn remote_mut(&mut self, partition: TopicIdPartition) -> &mut RemoteLogImage {
        Arc::make_mut(self.remote.entry(partition).or_default())
    }

    /// These must follow the records of remote segments, which would otherwise count as released just now.
    pub(crate) fn recovery_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let recovery = self.recovery();
        let of_partitions = self.remote.iter().flat_map(|(partition, log)| {
            let origin = (log.origin != PartitionOrigin::default())
                .then(|| RecoveryRecord::Origin(*partition, log.origin.clone()));
            log.released_after
                .iter()
                .map(|(id, point)| RecoveryRecord::ReleasedAfter(*partition, *id, *point))
                .chain(origin)
        });
        let deleted = recovery
            .deleted_after
            .iter()
            .map(|(topic, point)| RecoveryRecord::DeletedAfter(*topic, *point));
        let state = (recovery.state != RecoveryState::default())
            .then(|| RecoveryRecord::State(recovery.state.clone()));
        of_partitions
            .chain(deleted)
            .chain(recovery.points().copied().map(RecoveryRecord::Point))
            .chain(state)
            .map(Into::into)
    }
}
