//! The requests between brokers for restore points, repairs and usage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minicbor::{Decode, Encode};
use strandline_log::LogView;
use strandline_node::Node;
use strandline_replica::partition::PartitionManager;
use strandline_replica::peer::PeerRequest;
use strandline_tiering::restore_point::{PauseReport, Rewrites, Tail};
use strandline_types::{BrokerId, Offset, RemoteLogSegmentId, TopicIdPartition};

use crate::backup::restore_point::parts::MessagePart;
use crate::backup::restore_point::tail_bundles::Uploaded;
use crate::{BrokerUsage, Recovery, RecoveryError};

/// The deadline of requests that do not hold up appends.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) const READ_BYTES: usize = 1 << 20;
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// One pause for one restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Attempt {
    #[n(0)]
    pub point: u64,
    #[n(1)]
    pub number: u8,
}

#[derive(Clone, Encode, Decode)]
#[non_exhaustive]
pub enum Request {
    /// Succeeds when the broker has applied this metadata index, and all its shards respond.
    #[n(0)]
    Prepare(#[n(0)] u64),
    /// The broker resumes by itself after the duration.
    #[n(1)]
    Pause(#[n(0)] Attempt, #[n(1)] Duration),
    #[n(2)]
    Resume(#[n(0)] Attempt),
    #[n(3)]
    Upload(
        #[n(0)] Attempt,
        #[n(1)] BTreeMap<TopicIdPartition, Tail>,
        #[n(2)] Rewrites,
    ),
    /// Waits a moment for the result of the upload.
    #[n(4)]
    Poll(#[n(0)] Attempt),
    /// Committed batches of a replica, for a repair.
    #[n(5)]
    ReadLog(#[n(0)] TopicIdPartition, #[n(1)] Offset),
    #[n(6)]
    RebuildPage(#[n(0)] RemoteLogSegmentId),
    #[n(7)]
    Usage,
    /// A part of the tails and rewrites of an `Upload`, and of the deleted topics among them. Level 4.
    #[n(8)]
    UploadPart(#[n(0)] Attempt, #[n(1)] MessagePart),
    /// As `Poll`, for the part of the result at this position. Level 4.
    #[n(9)]
    PollPart(#[n(0)] Attempt, #[n(1)] u64),
    /// A token, and the oldest restore point that must not expire; `None` ends the pin. Level 4.
    #[n(10)]
    Pin(#[n(0)] u64, #[n(1)] Option<u64>),
}

#[derive(Clone, Encode, Decode)]
#[non_exhaustive]
pub enum Response {
    #[n(0)]
    Accepted,
    // Below level 4, variant 1 is an error.
    #[n(2)]
    Resumed(#[n(0)] PauseReport),
    #[n(3)]
    Uploaded(#[n(0)] Uploaded),
    #[n(4)]
    Batches(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    #[n(5)]
    Usage(#[n(0)] BrokerUsage),
    #[n(6)]
    Part(#[n(0)] MessagePart),
}

impl PeerRequest for Request {
    const KIND: u16 = 1;
    /// Below level 4, one request has all tails of a broker.
    const MAX_BYTES: usize = 64 << 20;
    type Response = Response;
}

impl Request {
    /// Only `ReadLog` works without tiered storage.
    pub async fn serve(
        self,
        node: &Node,
        partitions: &PartitionManager,
        recovery: Option<&Arc<Recovery>>,
    ) -> Result<Response, RecoveryError> {
        let recovery = || recovery.ok_or_else(|| unavailable("the broker has no tiered storage"));
        match self {
            Self::Prepare(index) => {
                recovery()?;
                partitions.wait_until_applied(index).await;
                let logs = partitions.leader_logs().await;
                logs.ok_or(RecoveryError::Abandoned)?;
            }
            Self::Pause(attempt, limit) => recovery()?.pause(attempt, limit).await?,
            Self::Resume(attempt) => {
                return recovery()?.resume(attempt).await.map(Response::Resumed);
            }
            Self::Upload(attempt, tails, rewrites) => {
                recovery()?
                    .begin_upload(attempt, (tails, rewrites, BTreeSet::new()))
                    .await?;
            }
            Self::UploadPart(attempt, part) => recovery()?.receive_part(attempt, part).await?,
            Self::Poll(attempt) => {
                if let Some(result) = recovery()?.poll_upload(attempt).await? {
                    let uploaded = minicbor::decode(&result).map(Response::Uploaded);
                    return uploaded.map_err(|error| RecoveryError::Invalid(error.to_string()));
                }
            }
            Self::PollPart(attempt, position) => {
                if let Some(result) = recovery()?.poll_upload(attempt).await? {
                    return Ok(Response::Part(MessagePart::at(&result, position)));
                }
            }
            Self::ReadLog(id, offset) => return read_replica(node, partitions, id, offset).await,
            Self::Pin(token, oldest) => recovery()?.pins.set(token, oldest),
            Self::Usage => return Ok(Response::Usage(recovery()?.own_usage())),
            Self::RebuildPage(page) => recovery()?.tier.rebuild_page(page),
        }
        Ok(Response::Accepted)
    }
}

fn unavailable(reason: &str) -> RecoveryError {
    RecoveryError::Unavailable(reason.to_owned())
}

/// Committed batches of this broker's replica, also below its log start offset.
async fn read_replica(
    node: &Node,
    partitions: &PartitionManager,
    id: TopicIdPartition,
    offset: Offset,
) -> Result<Response, RecoveryError> {
    let topic = node.quorum.image().topic_by_id(id.topic_id).cloned();
    let partition = topic.and_then(|topic| partitions.get(&topic.name, id.partition));
    let Some(partition) = partition.filter(|found| found.id() == id) else {
        return Err(unavailable("the replica is not open"));
    };
    let view = partition.view();
    if (view.high_watermark..view.log_end_offset).contains(&offset) {
        return Err(unavailable("the offset is not known to be committed"));
    }
    let reading = async {
        let mut view = LogView::clone(&view);
        view.local_log_start_offset = view.segments.first()?.base_offset;
        let view = Arc::new(view);
        let slice = partition.slice(&view, offset, READ_BYTES, view.high_watermark);
        let read = partition.read_batches(slice.await.ok()??).await;
        read.map_err(|error| partition.report(&error)).ok()
    };
    Ok(Response::Batches(reading.await.unwrap_or_default().into()))
}

impl Recovery {
    /// Sends a request to a broker, which may be this one.
    pub(crate) async fn call(
        self: &Arc<Self>,
        broker: BrokerId,
        request: Request,
        limit: Duration,
    ) -> Result<Response, RecoveryError> {
        let connections = self.connections.clone();
        let calling = async move { connections.request(broker, &request, limit).await };
        let response = self.in_foreground(calling).await?;
        response.map_err(|error| RecoveryError::Broker(broker, error.to_string()))
    }

    pub async fn usage_of(
        self: &Arc<Self>,
        broker: BrokerId,
    ) -> Result<BrokerUsage, RecoveryError> {
        match self.call(broker, Request::Usage, USAGE_TIMEOUT).await? {
            Response::Usage(usage) => Ok(usage),
            _ => Err(RecoveryError::Broker(broker, "unexpected response".into())),
        }
    }
}
