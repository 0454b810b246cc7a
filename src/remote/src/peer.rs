//! The requests between brokers, as CBOR in a tagged field of an empty AddPartitionsToTxn
//! (`docs/FORMATS.md`). This version needs `ClusterAction`. Every request may arrive twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use minicbor::{Decode, Encode};
use strandline_log::LogView;
use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::{PartitionManager, read_batches};
use strandline_tiering::restore_point::{PauseReport, Rewrites, Tail};
use strandline_types::{BrokerId, Offset, RemoteLogSegmentId, TopicIdPartition};
use strandline_wire::ApiKey;

use crate::BrokerUsage;
use crate::Recovery;
use crate::recovery_error::RecoveryError;
use crate::restore_point::parts::MessagePart;
use crate::restore_point::tail_bundles::Uploaded;

const API: (ApiKey, i16) = (ApiKey::AddPartitionsToTxn, 5);
const TAG: i32 = 10_001;

/// The deadline of requests that do not hold up appends.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) const READ_BYTES: usize = 1 << 20;
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// One pause for one restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Attempt {
    #[n(0)]
    pub point: u64,
    #[n(1)]
    pub number: u8,
}

#[derive(Clone, Encode, Decode)]
pub(crate) enum Request {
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
    /// A part of the tails and rewrites of an `Upload`. Level 4.
    #[n(8)]
    UploadPart(#[n(0)] Attempt, #[n(1)] MessagePart),
    /// As `Poll`, for the part of the result at this position. Level 4.
    #[n(9)]
    PollPart(#[n(0)] Attempt, #[n(1)] u64),
}

#[derive(Clone, Encode, Decode)]
pub(crate) enum Response {
    #[n(0)]
    Accepted,
    #[n(1)]
    Failed(#[n(0)] String),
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

pub(crate) fn to_bytes(message: &impl Encode<()>) -> Bytes {
    minicbor::to_vec(message).unwrap_or_default().into()
}

pub(crate) async fn send(
    connections: &BrokerConnections,
    broker: BrokerId,
    request: &Request,
    limit: Duration,
) -> Response {
    const UNKNOWN: &str =
        "the broker has no tiered storage, runs an older release, or denies ClusterAction";
    let request =
        m::AddPartitionsToTxnRequest::default().with_unknown_tagged_field(TAG, to_bytes(request));
    match connections
        .call::<m::AddPartitionsToTxnResponse>(broker, API, &request, limit)
        .await
    {
        Err(error) => Response::Failed(error.to_string()),
        Ok(response) => response
            .unknown_tagged_fields
            .get(&TAG)
            .and_then(|bytes| minicbor::decode(bytes).ok())
            .unwrap_or_else(|| Response::Failed(UNKNOWN.into())),
    }
}

/// Serves `ReadLog`, which needs no tiered storage. `None` for any other request.
pub async fn respond_with_batches(
    node: &Node,
    partitions: &PartitionManager,
    request: &m::AddPartitionsToTxnRequest,
) -> Option<m::AddPartitionsToTxnResponse> {
    let Ok(Request::ReadLog(partition, offset)) =
        minicbor::decode(request.unknown_tagged_fields.get(&TAG)?)
    else {
        return None;
    };
    let response = read_replica(node, partitions, partition, offset).await;
    Some(
        m::AddPartitionsToTxnResponse::default()
            .with_unknown_tagged_field(TAG, to_bytes(&response)),
    )
}

/// Committed batches of this broker's replica, also below its log start offset.
async fn read_replica(
    node: &Node,
    partitions: &PartitionManager,
    id: TopicIdPartition,
    offset: Offset,
) -> Response {
    let partition = node
        .quorum
        .image()
        .topic_by_id(id.topic_id)
        .and_then(|topic| partitions.get(&topic.name, id.partition));
    let Some(partition) = partition.filter(|found| found.id() == id) else {
        return Response::Failed("the replica is not open".to_owned());
    };
    let view = partition.view();
    if (view.high_watermark..view.log_end_offset).contains(&offset) {
        return Response::Failed("the offset is not known to be committed".to_owned());
    }
    let reading = async {
        let mut view = LogView::clone(&view);
        view.local_log_start_offset = view.segments.first()?.base_offset;
        let read = read_batches(view.slice(offset, READ_BYTES, view.high_watermark).ok()??).await;
        read.map_err(|error| partition.report(&error)).ok()
    };
    Response::Batches(reading.await.unwrap_or_default().into())
}

impl Recovery {
    /// Sends a request to a broker, which may be this one.
    pub(crate) async fn call(
        self: &Arc<Self>,
        broker: BrokerId,
        request: Request,
        limit: Duration,
    ) -> Result<Response, RecoveryError> {
        let this = self.clone();
        let calling = self.in_foreground(async move {
            if broker.0 == this.node.id() {
                return this.handle(request).await;
            }
            send(&this.connections, broker, &request, limit).await
        });
        let response = tokio::time::timeout(limit, calling).await;
        match response
            .unwrap_or_else(|_| Ok(Response::Failed(format!("no response within {limit:?}"))))?
        {
            Response::Failed(reason) => Err(RecoveryError::Broker(broker, reason)),
            response => Ok(response),
        }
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

    /// `None` if `request` is an ordinary AddPartitionsToTxn.
    pub async fn respond(
        self: &Arc<Self>,
        request: &m::AddPartitionsToTxnRequest,
    ) -> Option<m::AddPartitionsToTxnResponse> {
        let response = match minicbor::decode(request.unknown_tagged_fields.get(&TAG)?) {
            Ok(request) => Box::pin(self.handle(request)).await,
            Err(error) => Response::Failed(error.to_string()),
        };
        Some(
            m::AddPartitionsToTxnResponse::default()
                .with_unknown_tagged_field(TAG, to_bytes(&response)),
        )
    }

    async fn handle(self: &Arc<Self>, request: Request) -> Response {
        let handling = async {
            match request {
                Request::Prepare(index) => {
                    self.partitions.wait_until_applied(index).await;
                    self.partitions
                        .leader_logs()
                        .await
                        .ok_or(RecoveryError::Abandoned)?;
                }
                Request::Pause(attempt, limit) => self.pause(attempt, limit).await?,
                Request::Resume(attempt) => {
                    return self.resume(attempt).await.map(Response::Resumed);
                }
                Request::Upload(attempt, tails, rewrites) => {
                    self.begin_upload(attempt, tails, rewrites).await?;
                }
                Request::UploadPart(attempt, part) => self.receive_part(attempt, part).await?,
                Request::Poll(attempt) => {
                    if let Some(result) = self.poll_upload(attempt).await? {
                        let uploaded = minicbor::decode(&result).map(Response::Uploaded);
                        return uploaded.map_err(|error| RecoveryError::Invalid(error.to_string()));
                    }
                }
                Request::PollPart(attempt, position) => {
                    if let Some(result) = self.poll_upload(attempt).await? {
                        return Ok(Response::Part(MessagePart::at(&result, position)));
                    }
                }
                Request::ReadLog(partition, offset) => {
                    return Ok(read_replica(&self.node, &self.partitions, partition, offset).await);
                }
                Request::Usage => {
                    return Ok(Response::Usage(BrokerUsage::measure(
                        &self.node,
                        &self.partitions,
                        &self.tier,
                    )));
                }
                Request::RebuildPage(page) => self.tier.rebuild_page(page),
            }
            Ok(Response::Accepted)
        };
        let handled = tokio::time::timeout(CALL_TIMEOUT, handling)
            .await
            .unwrap_or(Err(RecoveryError::TimedOut("the metadata or a disk")));
        handled.unwrap_or_else(|error| Response::Failed(error.to_string()))
    }
}
