//! The reasons why the user may not take an action, so that the page can disable it. The operation
//! itself is still checked, by its Kafka request.

use serde_json::{Value, json};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::{TopicConfig, keys};
use strandline_security::authorizer::Resource;
use strandline_types::TopicId;
use strandline_types::acl::AclOperation::{self, Alter, Create, Delete, Write};
use strandline_types::acl::ResourceType;

use super::{ConsoleError, UserClient};

pub(super) const NO_TIERED_STORAGE: &str =
    "tiered storage is disabled on this broker (remote.log.storage.system.enable)";

/// The link that writes a topic.
pub(super) fn link_of(image: &ClusterImage, topic: TopicId) -> Option<&str> {
    let mirror = image
        .links()
        .mirror(topic)
        .filter(|mirror| mirror.is_read_only());
    mirror.map(|mirror| mirror.link.as_str())
}

impl UserClient {
    /// Every operation that changes something begins with this check.
    pub fn check_writable(&self) -> Result<(), ConsoleError> {
        let key = keys::STRANDLINE_CONSOLE_READ_ONLY;
        if self.services().node.config().is_on(key) {
            return Err(ConsoleError::Denied(format!(
                "the console is read-only ({key})"
            )));
        }
        Ok(())
    }

    fn read_denial(&self, operation: AclOperation, resource: Resource<'_>) -> Option<String> {
        (!self.may(operation, resource)).then(|| self.lacks(operation, resource))
    }

    pub(super) fn change_denial(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Option<String> {
        self.read_only()
            .or_else(|| self.read_denial(operation, resource))
    }

    /// For an action whose topic the user chooses later.
    pub(super) fn denial_on_any_topic(&self, operation: AclOperation) -> Option<String> {
        let authorizer = self.services().authorization.current();
        let is_allowed = operation == Create && self.may(Create, Resource::CLUSTER)
            || authorizer.is_none_or(|authorizer| {
                authorizer.authorize_any(self.requester(), operation, ResourceType::Topic)
            });
        let lacks = || {
            format!(
                "{} lacks the ACL {operation:?} on any topic",
                self.peer.principal
            )
        };
        self.read_only().or_else(|| (!is_allowed).then(lacks))
    }

    pub(super) fn topic_denials(&self, name: &str) -> Value {
        let topic = Resource::topic(name);
        let broker = self.services().node.config();
        let config = TopicConfig::resolve(self.image().topic_configs(name), &broker);
        let compacts_only = (!config.cleanup_policy.delete)
            .then(|| "the topic's cleanup.policy does not include delete".to_owned());
        let untiered = self
            .services()
            .recovery
            .is_none()
            .then(|| NO_TIERED_STORAGE.to_owned());
        let source = self
            .denied_by_entry(name)
            .map(|operation| self.lacks(operation, topic));
        // `Delete` on the cluster suffices too.
        let delete = self.change_denial(Delete, Resource::CLUSTER);
        let image = self.image();
        let mirror = image
            .topic(name)
            .and_then(|topic| link_of(&image, topic.id));
        let mirror = mirror.map(|link| {
            format!("the topic is a mirror of link {link}, and is read-only until its promotion")
        });
        let claimed = image
            .is_claimed_by_registry(name)
            .then(|| "only the built-in schema registry changes this topic".to_owned());
        let read_only = || mirror.clone().or(claimed.clone());
        json!({
            "produce": self.change_denial(Write, topic).or_else(read_only),
            "add_partitions": self.change_denial(Alter, topic).or_else(read_only),
            "delete_records": self.change_denial(Delete, topic).or(compacts_only),
            "delete": delete.and(self.change_denial(Delete, topic)).or(claimed.clone()),
            "clone": self.cluster_denial().or(source).or(untiered),
        })
    }

    /// Of balancing, restore points, ACLs and users.
    pub(super) fn cluster_denial(&self) -> Option<String> {
        self.change_denial(Alter, Resource::CLUSTER)
    }

    fn read_only(&self) -> Option<String> {
        self.check_writable().err().map(|error| error.to_string())
    }
}
