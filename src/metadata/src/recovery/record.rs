//! The records of disaster recovery, and the names of its settings.

use minicbor::{Decode, Encode};
use strandline_types::{
    LeaderEpoch, Offset, RemoteLogSegmentId, TimestampMs, TopicId, TopicIdPartition,
};

use crate::MetadataRecord;

pub const POINT_INTERVAL: &str = "strandline.remote.restore.point.interval.ms";
pub const POINT_RETENTION: &str = "strandline.remote.restore.point.retention.ms";
pub const POINT_KEY: &str = "strandline.remote.restore.point.key";
/// The topic setting whose value `false` leaves the topic's tails out of restore points.
pub const POINT_TOPIC_KEY: &str = "strandline.remote.restore.point.enable";

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RecoveryRecord {
    #[n(0)]
    Point(#[n(0)] PointEntry),
    #[n(1)]
    RemovePoint(#[n(0)] u64),
    #[n(2)]
    State(#[n(0)] RecoveryState),
    #[n(3)]
    Origin(#[n(0)] TopicIdPartition, #[n(1)] PartitionOrigin),
    /// The newest restore point at the release of an entry. Only snapshots have this record.
    #[n(4)]
    ReleasedAfter(
        #[n(0)] TopicIdPartition,
        #[n(1)] RemoteLogSegmentId,
        #[n(2)] u64,
    ),
    /// The newest restore point that may have a deleted topic.
    #[n(5)]
    DeletedAfter(#[n(0)] TopicId, #[n(1)] u64),
}

impl From<RecoveryRecord> for MetadataRecord {
    fn from(record: RecoveryRecord) -> Self {
        Self::Recovery(Box::new(record))
    }
}

/// A restore point whose object may exist. In every state, it keeps the objects that it may name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PointEntry {
    /// An upload number, so ids rise across restores and expose a quorum that was rolled back.
    #[n(0)]
    pub id: u64,
    /// The wall clock of one broker. Only ids order restore points.
    #[n(1)]
    pub time_ms: TimestampMs,
    #[n(2)]
    pub state: PointState,
    /// The restore point names no later upload.
    #[n(3)]
    pub newest_upload: u64,
    /// The restore point may be the last one with a topic that has been deleted.
    #[n(4)]
    pub precedes_deletion: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum PointState {
    #[n(0)]
    Started,
    #[n(1)]
    Complete,
    /// Some partitions were unavailable, and have an earlier state.
    #[n(2)]
    Partial,
    /// The restore point is of a history that a restore has left.
    #[n(3)]
    Superseded,
    /// The object is to be deleted.
    #[n(4)]
    Expired,
}

impl PointEntry {
    pub fn is_finished(&self) -> bool {
        matches!(self.state, PointState::Complete | PointState::Partial)
    }
}

/// A request for a restore point ahead of the interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum PointRequest {
    #[n(0)]
    Incremental,
    /// Uses no earlier bundle, because one is corrupt.
    #[n(1)]
    Full,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct RecoveryState {
    /// Of the last restore point that was started.
    #[n(0)]
    pub last_id: u64,
    #[n(1)]
    pub request: Option<PointRequest>,
    /// Counts the attempts that have failed.
    #[n(2)]
    pub failures: u64,
    /// The reason why the last attempt gave no complete restore point.
    #[n(3)]
    pub last_error: Option<String>,
    #[n(4)]
    pub restore: Option<RestoreState>,
    /// The id of the restored cluster that has taken the prefix. Leaders accept no records.
    #[n(5)]
    pub superseded_by: Option<String>,
    #[n(6)]
    pub scrub: ScrubState,
}

/// The restore from which the cluster came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RestoreState {
    /// Lower restore point ids, producer ids and leader epochs are those of the lost cluster.
    #[n(0)]
    pub first_point: u64,
    #[n(1)]
    pub first_producer_id: i64,
    #[n(2)]
    pub first_leader_epoch: LeaderEpoch,
    /// Retention and garbage collection wait for this.
    #[n(3)]
    pub is_finished: bool,
    /// The cluster never writes to the bucket.
    #[n(4)]
    pub is_read_only: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ScrubState {
    /// The position of the background scrub; `None` between passes.
    #[n(0)]
    pub cursor: Option<String>,
    /// The unrepaired faults of the last pass, or of the running one if that has found more.
    #[n(1)]
    pub faults: u64,
    #[n(2)]
    pub finished_ms: Option<TimestampMs>,
}

/// The facts about a partition that was made from a restore point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct PartitionOrigin {
    #[n(0)]
    pub pending_tail: Option<PendingTail>,
    #[n(1)]
    pub source: Option<CloneSource>,
}

/// Records that the leader must download before it leads.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PendingTail {
    #[n(0)]
    pub point: u64,
    /// The topic's id in the restore point.
    #[n(1)]
    pub topic_id: TopicId,
    /// Below the tail's end if a bundle is lost.
    #[n(2)]
    pub end_offset: Offset,
    /// For a clone: the producers whose open transactions the leader commits; it aborts the others.
    /// After a restore the coordinators end them.
    #[n(3)]
    pub committed_producers: Option<Vec<i64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CloneSource {
    #[n(0)]
    pub topic_id: TopicId,
    /// The clone borrows the source's remote segments below this offset.
    #[n(1)]
    pub remote_end_offset: Offset,
    /// Producers wrote the records below this offset to the source.
    #[n(2)]
    pub end_offset: Offset,
    /// The clone borrows no later upload, such as a segment that the source has compacted since.
    #[n(3)]
    pub newest_upload: Option<u64>,
}

impl CloneSource {
    /// Whether a manifest page of the clone may hold this segment of the source.
    pub fn may_lend(&self, base_offset: Offset, id: RemoteLogSegmentId) -> bool {
        base_offset < self.remote_end_offset
            && self
                .newest_upload
                .is_none_or(|newest| id.upload_number() <= newest)
    }
}
