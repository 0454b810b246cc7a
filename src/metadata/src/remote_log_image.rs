//! The part of the cluster image that describes the remote segments of one partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use strandline_types::{
    LeaderEpoch, ObjectKey, Offset, PartitionId, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use crate::recovery::PartitionOrigin;
use crate::{ClusterImage, CompactionState};

/// The committed state of a partition's tiering, which outlives the remote segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TieringState {
    /// Rises each time that tiering is disabled. A leader's requests must carry the current value.
    #[n(0)]
    pub epoch: i32,
    /// The remote log start offset: no leader serves a record below it.
    #[n(1)]
    pub log_start_offset: Offset,
    /// The end of the segments that disabling has released. Below it, each replica has only what local retention left.
    #[n(2)]
    pub released_end_offset: Offset,
    #[n(3)]
    pub compaction: Option<CompactionState>,
}

/// The remote segments of one partition, in every state, by base offset and attempt. A page stands for the segments that it
/// holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteLogImage {
    /// Each change of a partition copies this map, but not the entries.
    pub(crate) segments: BTreeMap<(Offset, RemoteLogSegmentId), Arc<RemoteLogSegmentMetadata>>,
    unclean_election: Option<LeaderEpoch>,
    tiering: Option<TieringState>,
    /// For each released entry, the newest restore point at that time. No later one needs the entry.
    pub(crate) released_after: BTreeMap<RemoteLogSegmentId, u64>,
    pub(crate) origin: PartitionOrigin,
    pub(crate) eviction: Option<crate::Eviction>,
}

impl RemoteLogImage {
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &RemoteLogSegmentMetadata> {
        self.segments.values().map(Arc::as_ref)
    }

    /// Segments that may be read, by base offset.
    pub fn readable(&self) -> impl DoubleEndedIterator<Item = &RemoteLogSegmentMetadata> {
        self.segments().filter(|s| s.is_readable())
    }

    pub fn get(
        &self,
        base_offset: Offset,
        id: RemoteLogSegmentId,
    ) -> Option<&RemoteLogSegmentMetadata> {
        self.segments.get(&(base_offset, id)).map(Arc::as_ref)
    }

    pub fn find(&self, id: RemoteLogSegmentId) -> Option<&RemoteLogSegmentMetadata> {
        self.segments().find(|s| s.id == id)
    }

    /// Readable segments that begin at or below `offset`, by base offset.
    pub fn readable_around(
        &self,
        offset: Offset,
    ) -> impl DoubleEndedIterator<Item = &RemoteLogSegmentMetadata> {
        let key = (offset, RemoteLogSegmentId(Uuid::max()));
        let below = self.segments.range(..=key).map(|(_, segment)| &**segment);
        below.filter(|segment| segment.is_readable())
    }

    /// Whether an object that a copy of this partition has written belongs to a readable segment. A page is taken at its word:
    /// its segments are not looked at.
    pub fn holds(&self, key: &ObjectKey) -> bool {
        let mut readable = self.readable_around(key.base_offset).rev();
        readable.any(|s| s.id == key.id || s.page().is_some() && s.end_offset > key.base_offset)
    }

    /// The readable segment that holds `offset`.
    pub fn segment_for(&self, offset: Offset) -> Option<&RemoteLogSegmentMetadata> {
        let mut around = self.readable_around(offset).rev();
        around.find(|segment| segment.end_offset > offset)
    }

    /// Inclusive last offset that is in the cold tier, −1 where there is none.
    pub fn highest_remote_offset(&self) -> Offset {
        self.readable()
            .map(RemoteLogSegmentMetadata::last_offset)
            .max()
            .unwrap_or(-1)
    }

    /// The first offset from `from` on that no readable segment holds.
    pub fn covered_until(&self, from: Offset) -> Offset {
        let mut until = from;
        for segment in self.readable() {
            if segment.base_offset > until {
                break;
            }
            until = until.max(segment.end_offset);
        }
        until
    }

    /// The lowest offset from which readable segments hold everything below `until`.
    pub fn covered_from(&self, until: Offset) -> Offset {
        let mut run = None::<(Offset, Offset)>;
        for segment in self.readable().take_while(|s| s.base_offset < until) {
            run = match run {
                Some((first, end)) if segment.base_offset <= end => {
                    Some((first, end.max(segment.end_offset)))
                }
                _ => Some((segment.base_offset, segment.end_offset)),
            };
        }
        let reaching = run.filter(|(_, end)| *end >= until);
        reaching.map_or(until, |(first, _)| first)
    }

    /// `None` until the first upload or deletion at `strandline.version` 3.
    pub fn tiering(&self) -> Option<TieringState> {
        self.tiering
    }

    pub(crate) fn set_tiering(&mut self, state: TieringState) {
        self.tiering = Some(state);
    }

    pub fn origin(&self) -> &PartitionOrigin {
        &self.origin
    }

    pub(crate) fn release_all(&mut self, newest_point: Option<u64>) {
        for segment in self.segments.values_mut() {
            if let Some(point) = newest_point {
                self.released_after.entry(segment.id).or_insert(point);
            }
            Arc::make_mut(segment).state = RemoteLogSegmentState::DeleteSegmentStarted;
        }
    }

    pub fn readable_bytes(&self) -> u64 {
        self.readable()
            .map(RemoteLogSegmentMetadata::log_bytes)
            .sum()
    }

    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// The leader epoch of the last unclean election, until a leader of this or a later epoch adds a segment. Such a leader
    /// has made the remote segments agree with its log. Restarts and clean elections do not clear the epoch.
    pub fn unclean_election(&self) -> Option<LeaderEpoch> {
        self.unclean_election
    }

    pub(crate) fn note_unclean_election(&mut self, leader_epoch: LeaderEpoch) {
        self.unclean_election = Some(leader_epoch);
    }

    /// Adds a segment, or moves it to its next state.
    pub(crate) fn insert(&mut self, segment: &RemoteLogSegmentMetadata, newest_point: Option<u64>) {
        if let Some(point) = newest_point
            && segment.state == RemoteLogSegmentState::DeleteSegmentStarted
        {
            self.released_after.entry(segment.id).or_insert(point);
        }
        self.unclean_election
            .take_if(|elected| segment.is_readable() && segment.leader_epoch >= *elected);
        // A decoded list has room for four items, and a clone has none to spare.
        self.segments
            .insert((segment.base_offset, segment.id), Arc::new(segment.clone()));
    }

    pub(crate) fn remove(&mut self, id: RemoteLogSegmentId) {
        self.segments.retain(|(_, segment), _| *segment != id);
        self.released_after.remove(&id);
        self.unclean_election.take_if(|_| self.segments.is_empty());
    }
}

impl ClusterImage {
    /// The remote segments of a partition that has any, in whatever state.
    pub fn remote_log(&self, partition: TopicIdPartition) -> Option<&Arc<RemoteLogImage>> {
        self.remote_state(partition).filter(|log| !log.is_empty())
    }

    /// As [`Self::remote_log`], and also for a partition that has only a [`TieringState`] left.
    pub fn remote_state(&self, partition: TopicIdPartition) -> Option<&Arc<RemoteLogImage>> {
        self.remote.get(&partition)
    }

    pub fn remote_logs(&self) -> impl Iterator<Item = (&TopicIdPartition, &Arc<RemoteLogImage>)> {
        self.remote.iter().filter(|(_, log)| !log.is_empty())
    }

    /// The [`Self::remote_state`] of each partition of a topic.
    pub fn remote_states_of(
        &self,
        topic_id: TopicId,
    ) -> impl Iterator<Item = (&TopicIdPartition, &Arc<RemoteLogImage>)> {
        let id = |partition| TopicIdPartition {
            topic_id,
            partition,
        };
        self.remote
            .range(id(PartitionId::MIN)..=id(PartitionId::MAX))
    }

    pub(crate) fn remove_remote_logs(&mut self, topic: TopicId) {
        let ids: Vec<_> = self.remote_states_of(topic).map(|(id, _)| *id).collect();
        for id in ids {
            self.remote.remove(&id);
        }
    }
}
