//! A request on its way to its handler, and the encoding of its answer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_metadata::controller::Command;
use strandline_metadata::{BrokerImage, ClusterImage};
use strandline_node::lanes::{Lanes, Turn};
use strandline_node::limits::memory::{Budget, Held, Holder, RequestMemory};
use strandline_node::limits::quotas::{QuotaKind, Spender};
use strandline_node::limits::request_meter::RequestMeter;
use strandline_node::security::peer::Peer;
use strandline_node::telemetry::disconnects::{Cause, Disconnect, RequestedApi};
use strandline_quorum::Change;
use strandline_types::acl::AclOperation;
use strandline_wire::api::codec_version;
use strandline_wire::frame::{finish_response, start_response};
use strandline_wire::primitive::{DecodeError, Writer};
use strandline_wire::produce::TopicKey;
use strandline_wire::{ApiId, ApiKey, ErrorCode, StrBytes};

use super::access::Rights;
use super::error_codes::ErrorCodes;
use super::failure::Failure;
use super::{Services, submit_error};
use crate::response::Answer;

/// How long a change of the metadata waits for its turn: as long as it waits for the controller.
const CHANGE_TURN_TIMEOUT: Duration = Duration::from_secs(15);

/// A request, with the services that its handler needs to answer.
#[derive(Clone)]
pub(crate) struct Call {
    pub services: Arc<Services>,
    pub peer: Peer,
    pub key: ApiId,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: StrBytes,
    /// The rights of the client; `None` where there is no authorizer and all is allowed.
    pub rights: Option<Rights>,
    /// The meter for the request's time, if any client has a quota of time.
    pub meter: Option<Arc<RequestMeter>>,
}

impl Call {
    /// For work of the broker itself, to which no ACL and no quota applies.
    pub(crate) fn of_broker(services: Arc<Services>, key: ApiKey, version: i16) -> Self {
        Self {
            services,
            peer: Peer::new("".into(), "".into()),
            key: key.into(),
            version,
            correlation_id: 0,
            client_id: StrBytes::default(),
            rights: None,
            meter: None,
        }
    }

    /// The cluster's metadata at this moment.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.services.node.quorum.image()
    }

    /// Commits a change of the metadata, or only validates it.
    pub(crate) async fn submit(
        &self,
        command: Command,
        validate_only: bool,
    ) -> Result<Change, Failure> {
        let _turn = if validate_only {
            self.give_way().await;
            None
        } else {
            Some(self.turn_to_change().await?)
        };
        let submitted = self.services.node.submit(command, validate_only).await;
        submitted.map_err(|error| submit_error(&error))
    }

    /// Waits until the client may send a command to the controller.
    pub(crate) async fn turn_to_change(&self) -> Result<Turn, Failure> {
        let taking = self.lanes().metadata_changes.take(&self.peer);
        let taken = tokio::time::timeout(CHANGE_TURN_TIMEOUT, taking).await;
        taken.map_err(|_| {
            let reason = "earlier changes of the metadata still wait for the controller; this one was not made";
            (ErrorCode::RequestTimedOut, reason.to_owned())
        })
    }

    pub(crate) fn lanes(&self) -> &Lanes {
        &self.services.node.lanes
    }

    /// Lets the other connections of this thread run before long work.
    pub(crate) async fn give_way(&self) {
        self.lanes().long_requests.give_way(&self.peer).await;
    }

    /// Host and port of a broker for clients of this request's listener.
    pub(crate) fn advertised_endpoint(&self, broker: &BrokerImage) -> Option<(String, i32)> {
        let advertised = self.services.listeners.advertised.load();
        let own = (broker.id.0 == self.services.node.id()).then_some(&**advertised);
        let mut listeners = own.unwrap_or(&broker.listeners).iter();
        let endpoint = listeners.find(|l| l.name == *self.peer.listener)?;
        Some((endpoint.host.clone(), i32::from(endpoint.port)))
    }

    /// Whether the client may do something with a topic. Requests that are decoded by hand ask for each partition.
    pub(crate) fn authorize(
        &self,
        operation: AclOperation,
        topic: &TopicKey,
    ) -> Result<(), ErrorCode> {
        let rights = self.rights.as_ref();
        rights.map_or(Ok(()), |rights| rights.topic_key(operation, topic))
    }

    /// Whether the client may learn of a topic that it has not named: in a list of everything, or by the topic's id.
    pub(crate) fn sees_topic(&self, name: &str) -> bool {
        let rights = self.rights.as_ref();
        rights.is_none_or(|rights| rights.sees_topic(name))
    }

    /// The client, for its quotas.
    pub(crate) fn spender(&self) -> Spender<'_> {
        Spender {
            user: self.peer.principal.name(),
            client_id: &self.client_id,
        }
    }

    /// Counts the time that this request has taken against its client's quota; gives how long the client, which is not read
    /// from any more, has to wait.
    pub(crate) fn spend_time(&self) -> Duration {
        let Some(meter) = &self.meter else {
            return Duration::ZERO;
        };
        let spent = meter.spent().as_nanos() as usize;
        let quotas = &self.services.quotas;
        let wait = quotas.spend(QuotaKind::Request, self.spender(), spent);
        self.peer.mute(wait);
        wait
    }

    /// An answer that can only be the end of the connection.
    pub(crate) fn close(&self, cause: Cause, reason: String) -> Answer {
        let api = RequestedApi {
            key: self.key.code(),
            version: self.version,
        };
        Answer::Close(Disconnect {
            cause,
            api: Some(api),
            reason,
        })
    }

    /// Waits for the memory that a decoded request of so many array elements takes until it is answered. `Err` is the
    /// answer where none comes.
    pub(crate) async fn hold_elements(&self, elements: usize) -> Result<Held, Answer> {
        let memory = &self.services.memory.requests;
        let bytes = RequestMemory::element_bytes(elements);
        let holder = self.peer.request_holder();
        let purpose = "a request of many elements";
        self.take_in_time(&memory.elements, holder, bytes, purpose)
            .await
    }

    /// Waits for memory as long as a connection may be idle. `Err` is the answer where none comes.
    pub(crate) async fn take_in_time(
        &self,
        budget: &Budget,
        holder: &Arc<Holder>,
        bytes: usize,
        purpose: &str,
    ) -> Result<Held, Answer> {
        if let Some(held) = budget.try_take_for(holder, bytes) {
            return Ok(held);
        }
        let idle = self.services.node.connections_max_idle();
        let taken = tokio::time::timeout(idle, budget.take_for(holder, bytes)).await;
        taken.map_err(|_| {
            self.close(
                Cause::NoMemory,
                format!("no memory for {purpose} for {idle:?}"),
            )
        })
    }

    /// Counts the errors of an answer.
    pub(crate) fn count_errors(&self, response: &impl ErrorCodes) {
        response.each_code(&mut |code| self.services.node.metrics.count_error(self.key, code));
    }

    /// Encodes an answer by hand.
    pub(crate) fn respond_with(&self, encode: impl FnOnce(&mut Writer)) -> Answer {
        let mut writer = start_response(self.key, self.version, self.correlation_id);
        encode(&mut writer);
        Answer::Frame(finish_response(writer, Vec::new()))
    }

    /// Encodes an answer made of `kafka-protocol`'s types.
    pub(crate) fn respond(&self, response: &impl Encodable) -> Answer {
        let mut writer = start_response(self.key, self.version, self.correlation_id);
        let version = codec_version(self.key, self.version);
        if let Err(error) = response.encode(&mut writer.buffer, version) {
            // A field that this version cannot express was set: a defect of the handler, not of the request.
            tracing::error!(api = ?self.key, version, %error, "a response cannot be encoded");
            return self.close(Cause::Internal, "its response cannot be encoded".into());
        }
        Answer::Frame(finish_response(writer, Vec::new()))
    }

    /// Decodes a request, whose bytes were checked, into one of `kafka-protocol`'s types.
    pub(crate) fn decode<T: Decodable>(&self, mut body: Bytes) -> Result<T, DecodeError> {
        let version = codec_version(self.key, self.version);
        T::decode(&mut body, version).map_err(|_| DecodeError::InvalidUtf8)
    }
}
