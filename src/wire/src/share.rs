//! The messages by which share consumers fetch and acknowledge records (KIP-932, KIP-1206,
//! KIP-1222), and DescribeShareGroupOffsets.

use bytes::Bytes;
use strandline_types::{TopicId, TopicIdPartition};
use uuid::Uuid;

use crate::flexible;
use crate::flexible::apis;

/// `ShareSessionEpoch` of the request that opens a session.
pub const OPENING_EPOCH: i32 = 0;
/// `ShareSessionEpoch` of the request that closes a session.
pub const CLOSING_EPOCH: i32 = -1;
/// `ShareAcquireMode` in which `MaxRecords` is strict.
pub const RECORD_LIMIT: i8 = 1;

/// An entry of `AcknowledgeTypes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

impl AcknowledgeType {
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [
            Self::Gap,
            Self::Accept,
            Self::Release,
            Self::Reject,
            Self::Renew,
        ];
        all.into_iter().find(|kind| *kind as i8 == code)
    }
}

/// The epoch of the request that follows one of `epoch`.
pub fn next_session_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

flexible! {
    #[derive(serde::Serialize)]
    pub struct TopicData<P> {
        topic_id: Uuid,
        partitions: Vec<P>,
    }

    pub struct AcknowledgementBatch {
        first_offset: i64,
        last_offset: i64,
        /// One for the whole batch, or one for each offset.
        acknowledge_types: Vec<i8>,
    }

    pub struct PartitionAcknowledgements {
        partition: i32,
        batches: Vec<AcknowledgementBatch>,
    }

    pub struct ShareFetchRequest {
        group_id: Option<String>,
        member_id: Option<String>,
        session_epoch: i32,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32,
        max_records: i32,
        batch_size: i32,
        acquire_mode: i8 => since 2,
        is_renew_ack: bool => since 2,
        topics: Vec<TopicData<PartitionAcknowledgements>>,
        forgotten: Vec<TopicData<i32>>,
    }

    pub struct ShareFetchResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        acquisition_lock_timeout_ms: i32,
        topics: Vec<TopicData<FetchedPartition>>,
        node_endpoints: Vec<NodeEndpoint>,
    }

    pub struct FetchedPartition {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
        acknowledge_error_code: i16,
        acknowledge_error_message: Option<String>,
        current_leader: CurrentLeader,
        records: Option<Bytes> = Some(Bytes::new()),
        acquired: Vec<AcquiredRecords>,
    }

    pub struct AcquiredRecords {
        first_offset: i64,
        last_offset: i64,
        delivery_count: i16,
    }

    pub struct CurrentLeader {
        leader_id: i32,
        leader_epoch: i32,
    }

    pub struct NodeEndpoint {
        node_id: i32,
        host: String,
        port: i32,
        rack: Option<String>,
    }

    pub struct ShareAcknowledgeRequest {
        group_id: Option<String>,
        member_id: Option<String>,
        session_epoch: i32,
        is_renew_ack: bool => since 2,
        topics: Vec<TopicData<PartitionAcknowledgements>>,
    }

    pub struct ShareAcknowledgeResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        acquisition_lock_timeout_ms: i32 => since 2,
        topics: Vec<TopicData<AcknowledgedPartition>>,
        node_endpoints: Vec<NodeEndpoint>,
    }

    pub struct AcknowledgedPartition {
        partition: i32,
        error_code: i16,
        error_message: Option<String>,
        current_leader: CurrentLeader,
    }

    pub struct DescribeShareGroupOffsetsRequest {
        groups: Vec<RequestedOffsets>,
    }

    pub struct RequestedOffsets {
        group_id: String,
        /// `None` requests all.
        topics: Option<Vec<RequestedTopic>>,
    }

    pub struct RequestedTopic {
        name: String,
        partitions: Vec<i32>,
    }

    pub struct DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<GroupOffsets>,
    }

    pub struct GroupOffsets {
        group_id: String,
        topics: Vec<TopicOffsets>,
        error_code: i16,
        error_message: Option<String>,
    }

    pub struct TopicOffsets {
        name: String,
        topic_id: Uuid,
        partitions: Vec<PartitionOffset>,
    }

    pub struct PartitionOffset {
        partition: i32,
        start_offset: i64 = -1,
        leader_epoch: i32,
        lag: i64 = -1 => since 1,
        error_code: i16,
        error_message: Option<String>,
    }
}

apis! {
    78, 1..=2: ShareFetchRequest => ShareFetchResponse;
    79, 1..=2: ShareAcknowledgeRequest => ShareAcknowledgeResponse;
    90, 0..=1: DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse;
}

impl<P> TopicData<P> {
    /// Neighbouring partitions of one topic share an entry.
    pub fn group(partitions: impl IntoIterator<Item = (TopicId, P)>) -> Vec<Self> {
        let mut topics: Vec<Self> = Vec::new();
        for (TopicId(topic_id), partition) in partitions {
            match topics.last_mut() {
                Some(last) if last.topic_id == topic_id => last.partitions.push(partition),
                _ => topics.push(Self {
                    topic_id,
                    partitions: vec![partition],
                }),
            }
        }
        topics
    }

    /// Each entry with its partition, whose index `index` reads.
    pub fn flatten(
        topics: Vec<Self>,
        index: fn(&P) -> i32,
    ) -> impl Iterator<Item = (TopicIdPartition, P)> {
        topics.into_iter().flat_map(move |topic| {
            let topic_id = TopicId(topic.topic_id);
            topic.partitions.into_iter().map(move |entry| {
                let partition = index(&entry);
                (
                    TopicIdPartition {
                        topic_id,
                        partition,
                    },
                    entry,
                )
            })
        })
    }
}
