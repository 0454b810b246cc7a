//! A Kafka client that acts in the name of one console user.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use strandline_metadata::{ClusterImage, TopicImage};
use strandline_node::security::Event;
use strandline_node::security::peer::Peer;
use strandline_security::authorizer::Rule;
use strandline_security::authorizer::{Requester, Resource};
use strandline_types::BrokerId;
use strandline_types::acl::{AclOperation, ResourceType};
use strandline_wire::{ApiKey, text};
use uuid::Uuid;

use super::ConsoleError;
use strandline_api::CONSOLE_CLIENT_ID;
use strandline_api::{RequestHandler, Services};

/// The time that a request grants its broker.
pub(super) const REQUEST_TIMEOUT_MS: i32 = 10_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Clone)]
pub(crate) struct UserClient {
    pub handler: RequestHandler,
    pub peer: Peer,
}

impl UserClient {
    pub(super) fn services(&self) -> &Services {
        self.handler.services()
    }

    pub(super) fn image(&self) -> Arc<ClusterImage> {
        self.services().node.quorum.image()
    }

    /// Sends a request that any broker serves.
    pub(super) async fn call<R: Request>(
        &self,
        version: i16,
        request: R,
    ) -> Result<R::Response, ConsoleError> {
        self.call_broker(BrokerId(self.services().node.id()), version, request)
            .await
    }

    pub async fn call_broker<R: Request>(
        &self,
        broker: BrokerId,
        version: i16,
        request: R,
    ) -> Result<R::Response, ConsoleError> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some(text(CONSOLE_CLIENT_ID)));
        let mut frame = bytes::BytesMut::new();
        header
            .encode(&mut frame, R::header_version(version))
            .and_then(|()| request.encode(&mut frame, version))
            .map_err(|error| ConsoleError::Invalid(error.to_string()))?;
        let response = self
            .handler
            .forward(broker, &self.peer, &frame, RESPONSE_TIMEOUT)
            .await;
        let mut response = response.map_err(|e| ConsoleError::Unavailable(e.to_string()))?;
        ResponseHeader::decode(&mut response, R::Response::header_version(version))
            .and_then(|_| R::Response::decode(&mut response, version))
            .map_err(|error| ConsoleError::Unavailable(format!("broker {broker}: {error}")))
    }

    /// For lists, which leave a resource out without an audit entry.
    pub fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        let authorizer = self.services().authorization.current();
        authorizer.is_none_or(|a| {
            a.authorize(self.requester(), operation, resource)
                .is_allowed
        })
    }

    /// For a resource that the user has named. The audit log gets the decision.
    pub fn require(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<(), ConsoleError> {
        let Some(authorizer) = self.services().authorization.current() else {
            return Ok(());
        };
        let decision = authorizer.authorize(self.requester(), operation, resource);
        let is_allowed = decision.is_allowed;
        let api = match (resource.resource_type, operation) {
            (ResourceType::Topic, AclOperation::Read) => ApiKey::Fetch,
            (ResourceType::Topic, _) => ApiKey::Metadata,
            (ResourceType::Group, _) => ApiKey::DescribeGroups,
            _ => ApiKey::DescribeCluster,
        };
        self.services().audit.note(&Event {
            peer: &self.peer,
            api: api.into(),
            operation,
            resource,
            decision,
        });
        let denied = || ConsoleError::Denied(self.lacks(operation, resource));
        is_allowed.then_some(()).ok_or_else(denied)
    }

    pub(super) fn lacks(&self, operation: AclOperation, resource: Resource<'_>) -> String {
        let kind = resource.resource_type.name().to_lowercase();
        format!(
            "{} lacks the ACL {operation:?} on {kind} {}",
            self.peer.principal, resource.name
        )
    }

    /// `Alter` on the cluster is enough for a clone, unless an ACL denies the user its source.
    pub fn check_clone_source(&self, topic: &str) -> Result<(), ConsoleError> {
        let denied = self.denied_by_entry(topic);
        denied.map_or(Ok(()), |operation| {
            self.require(operation, Resource::topic(topic))
        })
    }

    pub(super) fn denied_by_entry(&self, topic: &str) -> Option<AclOperation> {
        let authorizer = self.services().authorization.current()?;
        let mut operations = [AclOperation::Read, AclOperation::Describe].into_iter();
        operations.find(|operation| {
            let decision =
                authorizer.authorize(self.requester(), *operation, Resource::topic(topic));
            !decision.is_allowed && matches!(decision.rule, Rule::Entry(_))
        })
    }

    /// A user who may not describe the topic does not learn whether it exists.
    pub(super) fn topic(&self, name: &str) -> Result<Arc<TopicImage>, ConsoleError> {
        self.require(AclOperation::Describe, Resource::topic(name))?;
        let topic = self.image().topic(name).cloned();
        topic.ok_or_else(|| ConsoleError::NotFound(format!("topic {name} does not exist")))
    }

    /// The topic that a preview or a search has shown, and not a successor with its name.
    pub(super) fn same_topic(
        &self,
        name: &str,
        id: Option<Uuid>,
    ) -> Result<Arc<TopicImage>, ConsoleError> {
        let topic = self.topic(name)?;
        if id.is_some_and(|id| id != topic.id.0) {
            return Err(ConsoleError::NotFound(format!(
                "topic {name} was deleted and created again; start anew"
            )));
        }
        Ok(topic)
    }

    pub(super) fn sees_topic(&self, name: &str) -> bool {
        self.may(AclOperation::Describe, Resource::topic(name))
    }

    pub(super) fn leader(&self, topic: &str, partition: i32) -> Result<BrokerId, ConsoleError> {
        let image = self.image();
        let state = image
            .topic(topic)
            .and_then(|topic| topic.partitions.get(&partition));
        let state = state.ok_or_else(|| {
            ConsoleError::NotFound(format!("{topic} has no partition {partition}"))
        })?;
        state
            .leader
            .ok_or_else(|| ConsoleError::Unavailable(format!("{topic}-{partition} has no leader")))
    }

    pub(super) fn live_brokers(&self) -> Vec<BrokerId> {
        self.image()
            .live_brokers()
            .map(|broker| broker.id)
            .collect()
    }

    pub(super) fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.peer.principal,
            host: &self.peer.host,
        }
    }
}
