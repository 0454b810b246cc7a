//! The rights of one client, for one request.

use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_node::security::peer::Peer;
use strandline_node::security::{Audit, Event};
use strandline_security::authorizer::{Authorizer, Requester, Resource};
use strandline_types::TopicId;
use strandline_types::acl::{AclOperation, ResourceType};
use strandline_wire::produce::TopicKey;
use strandline_wire::{ApiId, ErrorCode};
use uuid::Uuid;

#[derive(Clone)]
pub(crate) struct Rights {
    pub authorizer: Arc<Authorizer>,
    pub peer: Peer,
    pub api: ApiId,
    pub version: i16,
    pub image: Arc<ClusterImage>,
    pub audit: Arc<Audit>,
    /// `auto.create.topics.enable`
    pub auto_creates_topics: bool,
}

impl Rights {
    fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.peer.principal,
            host: self.peer.host.trim_start_matches('/'),
        }
    }

    /// Whether the client may do something that it has asked for. The audit log has the decision.
    pub fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        let decision = self
            .authorizer
            .authorize(self.requester(), operation, resource);
        self.audit.note(&Event {
            peer: &self.peer,
            api: self.api,
            operation,
            resource,
            decision,
        });
        decision.is_allowed
    }

    /// The same for something that the client has not named: a list is shorter without it, and nothing is in the log.
    pub fn sees(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        let decision = self
            .authorizer
            .authorize(self.requester(), operation, resource);
        decision.is_allowed
    }

    pub fn cluster(&self, operation: AclOperation) -> bool {
        self.may(operation, Resource::CLUSTER)
    }

    pub fn topic(&self, operation: AclOperation, name: &str) -> bool {
        self.may(operation, Resource::topic(name))
    }

    /// A right on the cluster that other rights can replace: the audit log has its grant, but not its lack.
    pub fn cluster_suffices(&self, operation: AclOperation) -> bool {
        self.sees(operation, Resource::CLUSTER) && self.cluster(operation)
    }

    pub fn sees_topic(&self, name: &str) -> bool {
        self.sees(AclOperation::Describe, Resource::topic(name))
    }

    /// A topic by its name or id; `Err` is the answer. To a client that may not describe a topic, no topic has that id.
    pub fn topic_key(&self, operation: AclOperation, topic: &TopicKey) -> Result<(), ErrorCode> {
        let is_allowed = match topic {
            // Followers read all topics, or none.
            _ if operation == AclOperation::ClusterAction => self.cluster(operation),
            TopicKey::Name(_) => self.topic(operation, topic.name().unwrap_or_default()),
            TopicKey::Id(id) => match self.image.topic_by_id(TopicId(*id)) {
                Some(topic) if self.topic(operation, &topic.name) => true,
                Some(topic) if self.sees_topic(&topic.name) => false,
                _ => return Err(ErrorCode::UnknownTopicId),
            },
        };
        is_allowed
            .then_some(())
            .ok_or(ErrorCode::TopicAuthorizationFailed)
    }

    /// Whether a guard leaves a topic's id to the handler. Handlers find no topic by an id that the client may not describe.
    pub fn passes_id(&self, operation: AclOperation, id: Uuid) -> bool {
        self.topic_key(operation, &TopicKey::Id(id)) != Err(ErrorCode::TopicAuthorizationFailed)
    }

    pub fn group(&self, operation: AclOperation, name: &str) -> bool {
        self.may(operation, Resource::group(name))
    }

    pub fn transactional_id(&self, operation: AclOperation, name: &str) -> bool {
        let resource_type = ResourceType::TransactionalId;
        self.may(
            operation,
            Resource {
                resource_type,
                name,
            },
        )
    }

    /// Whether an idempotent producer may begin (KIP-679).
    pub fn idempotent_write(&self) -> bool {
        let topics = ResourceType::Topic;
        self.sees(AclOperation::IdempotentWrite, Resource::CLUSTER)
            || (self.authorizer).authorize_any(self.requester(), AclOperation::Write, topics)
            // Notes the denial.
            || self.cluster(AclOperation::IdempotentWrite)
    }

    /// The operations that the client may do, as bits of Kafka's numbers.
    pub fn operations(&self, resource: Resource<'_>) -> i32 {
        let all = resource.resource_type.operations().iter();
        let allowed = all.filter(|operation| self.sees(**operation, resource));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }
}
