//! The requests of the console and of the schema registry between brokers.
//!
//! A user's request travels in an envelope, as in KIP-590, and the broker that serves it applies the
//! user's ACLs and quotas. Only a ticket is sent: the receiver collects the envelope from the
//! sender's registered address. So `ClusterAction` alone cannot impersonate a user, and a request
//! that is sent twice is served once.

mod envelope;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use strandline_node::security::peer::Peer;
use strandline_replica::peer::{PeerError, PeerRequest};
use strandline_types::{BrokerId, TopicId};
use thiserror::Error;

pub use self::envelope::Outbox;
use self::envelope::{Envelope, Ticket};
use super::traffic::Rates;
use super::{RequestHandler, Services};
use strandline_remote::PartitionLayout;

const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Error)]
pub enum ForwardError {
    #[error("broker {0}: {1}")]
    Broker(BrokerId, PeerError),
    #[error("unexpected response")]
    Unexpected,
    #[error("the request was already collected or cancelled")]
    Collected,
    #[error("the principal is invalid")]
    Principal,
    #[error("the request has no response")]
    NoResponse,
    /// The reason for which a listener would close the connection.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

pub(crate) struct Undelivered {
    pub error: ForwardError,
    /// Otherwise the request was not served, and never will be.
    pub was_collected: bool,
}

#[derive(Encode, Decode)]
pub(crate) enum ConsoleRequest {
    /// Collect an envelope from this broker, and serve it.
    #[n(0)]
    Serve(#[n(0)] BrokerId, #[n(1)] Ticket),
    #[n(1)]
    Collect(#[n(0)] Ticket),
    #[n(2)]
    Sizes,
    #[n(3)]
    Layouts(#[n(0)] String, #[n(1)] Vec<i32>),
    /// Of one topic, or of all. From level 4 on.
    #[n(4)]
    Traffic(#[n(0)] Option<TopicId>),
    /// As `Serve`, for a request to the schema registry.
    #[n(5)]
    ServeRegistry(#[n(0)] BrokerId, #[n(1)] Ticket),
}

#[derive(Encode, Decode)]
pub(crate) enum ConsoleResponse {
    // Below level 4, variant 0 is an error.
    #[n(1)]
    Served(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    #[n(2)]
    Envelope(#[n(0)] Envelope),
    #[n(3)]
    Sizes(#[n(0)] BTreeMap<TopicId, TopicSize>),
    #[n(4)]
    Layouts(#[n(0)] BTreeMap<i32, PartitionLayout>),
    #[n(5)]
    Traffic(#[n(0)] Vec<Option<Rates>>),
}

/// Of the partitions that one broker leads.
#[derive(Clone, Copy, Default, Encode, Decode)]
pub struct TopicSize {
    #[n(0)]
    pub offsets: i64,
    #[n(1)]
    pub local_bytes: u64,
    #[n(2)]
    pub partitions: u64,
}

impl TopicSize {
    pub fn add(&mut self, other: Self) {
        self.partitions = self.partitions.saturating_add(other.partitions);
        self.offsets = self.offsets.saturating_add(other.offsets);
        self.local_bytes = self.local_bytes.saturating_add(other.local_bytes);
    }
}

impl PeerRequest for ConsoleRequest {
    const KIND: u16 = 3;
    type Response = ConsoleResponse;
}

impl RequestHandler {
    /// Has `broker` serve a request of `peer`, at most once. Neither frame has a size prefix.
    pub async fn forward(
        &self,
        broker: BrokerId,
        peer: &Peer,
        frame: &[u8],
        limit: Duration,
    ) -> Result<Bytes, ForwardError> {
        let posted = self.0.outbox.post(Envelope::new(peer, frame));
        let request = ConsoleRequest::Serve(BrokerId(self.0.node.id()), posted.ticket);
        match self.call(broker, request, limit).await? {
            ConsoleResponse::Served(frame) => Ok(frame.into()),
            _ => Err(ForwardError::Unexpected),
        }
    }

    /// As [`Self::forward`], until `abandoned` ends.
    pub(crate) async fn forward_to_registry(
        &self,
        broker: BrokerId,
        peer: &Peer,
        frame: &[u8],
        limit: Duration,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Vec<u8>, Undelivered> {
        let posted = self.0.outbox.post(Envelope::new(peer, frame));
        let request = ConsoleRequest::ServeRegistry(BrokerId(self.0.node.id()), posted.ticket);
        let error = tokio::select! {
            biased;
            response = self.call(broker, request, limit) => match response {
                Ok(ConsoleResponse::Served(frame)) => return Ok(frame),
                Ok(_) => ForwardError::Unexpected,
                Err(error) => error,
            },
            () = abandoned => ForwardError::Rejected(format!("broker {broker} is no longer the leader")),
        };
        let was_collected = self.0.outbox.take(posted.ticket).is_none();
        Err(Undelivered {
            error,
            was_collected,
        })
    }

    pub async fn topic_sizes(
        &self,
        broker: BrokerId,
    ) -> Result<BTreeMap<TopicId, TopicSize>, ForwardError> {
        match self
            .call(broker, ConsoleRequest::Sizes, REPORT_TIMEOUT)
            .await?
        {
            ConsoleResponse::Sizes(sizes) => Ok(sizes),
            _ => Err(ForwardError::Unexpected),
        }
    }

    /// Leaves out the partitions that `broker` does not lead.
    pub async fn layouts(
        &self,
        broker: BrokerId,
        topic: &str,
        partitions: Vec<i32>,
    ) -> Result<BTreeMap<i32, PartitionLayout>, ForwardError> {
        let request = ConsoleRequest::Layouts(topic.to_owned(), partitions);
        match self.call(broker, request, REPORT_TIMEOUT).await? {
            ConsoleResponse::Layouts(layouts) => Ok(layouts),
            _ => Err(ForwardError::Unexpected),
        }
    }

    /// The steps of the last hour, oldest first. `broker` must be this one below level 4.
    pub async fn traffic(
        &self,
        broker: BrokerId,
        topic: Option<TopicId>,
    ) -> Result<Vec<Option<Rates>>, ForwardError> {
        let request = ConsoleRequest::Traffic(topic);
        match self.call(broker, request, REPORT_TIMEOUT).await? {
            ConsoleResponse::Traffic(steps) => Ok(steps),
            _ => Err(ForwardError::Unexpected),
        }
    }

    async fn call(
        &self,
        broker: BrokerId,
        request: ConsoleRequest,
        limit: Duration,
    ) -> Result<ConsoleResponse, ForwardError> {
        let response = self.0.connections.request(broker, &request, limit).await;
        response.map_err(|error| ForwardError::Broker(broker, error))
    }

    async fn collect(&self, sender: BrokerId, ticket: Ticket) -> Result<Envelope, ForwardError> {
        match self
            .call(sender, ConsoleRequest::Collect(ticket), REPORT_TIMEOUT)
            .await?
        {
            ConsoleResponse::Envelope(envelope) => Ok(envelope),
            _ => Err(ForwardError::Unexpected),
        }
    }

    pub(crate) async fn serve_console(
        &self,
        request: ConsoleRequest,
    ) -> Result<ConsoleResponse, ForwardError> {
        let Services {
            node,
            partitions,
            tier,
            outbox,
            traffic,
            ..
        } = &*self.0;
        match request {
            ConsoleRequest::Serve(sender, ticket) => {
                let envelope = self.collect(sender, ticket).await?;
                envelope.serve(self).await.map(ConsoleResponse::Served)
            }
            ConsoleRequest::ServeRegistry(sender, ticket) => {
                let (peer, frame) = self.collect(sender, ticket).await?.open()?;
                let serving = crate::registry::serve_encoded(self, peer, &frame);
                Ok(ConsoleResponse::Served(Box::pin(serving).await))
            }
            ConsoleRequest::Collect(ticket) => {
                let envelope = outbox.take(ticket).ok_or(ForwardError::Collected)?;
                Ok(ConsoleResponse::Envelope(envelope))
            }
            ConsoleRequest::Traffic(topic) => Ok(ConsoleResponse::Traffic(traffic.report(topic))),
            ConsoleRequest::Sizes => {
                let mut sizes = BTreeMap::<_, TopicSize>::new();
                for partition in partitions.all().iter().filter(|p| p.is_leader()) {
                    let view = partition.view();
                    sizes
                        .entry(partition.id().topic_id)
                        .or_default()
                        .add(TopicSize {
                            offsets: view.high_watermark.saturating_sub(view.log_start_offset),
                            local_bytes: view.local_bytes(),
                            partitions: 1,
                        });
                }
                Ok(ConsoleResponse::Sizes(sizes))
            }
            ConsoleRequest::Layouts(topic, numbers) => {
                let mut layouts = BTreeMap::new();
                for number in numbers {
                    if let Some(partition) = partitions.get(&topic, number) {
                        let layout =
                            PartitionLayout::of(node, partitions, tier.as_deref(), &partition)
                                .await;
                        layouts.extend(layout.map(|layout| (number, layout)));
                    }
                }
                Ok(ConsoleResponse::Layouts(layouts))
            }
        }
    }
}
