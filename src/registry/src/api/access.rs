//! The ACLs of subjects and ids. The subjects `T-key` and `T-value` take the ACLs of the topic `T`,
//! and any other subject takes those of a topic with its name.

use std::collections::HashSet;

use strandline_types::acl::AclOperation;

use super::{Context, Result};
use crate::error::RegistryError;
use crate::state::Version;

/// The rights of a request's user. `None` stands for the cluster instead of a topic.
#[doc(hidden)]
pub trait Access: Sync {
    /// For a resource that the request has named. The audit log gets the decision.
    fn may(&self, operation: AclOperation, topic: Option<&str>) -> bool;
    /// Whether the user may describe a topic. A list is shorter otherwise, and nothing is audited.
    fn sees(&self, topic: &str) -> bool;
}

/// The topic whose ACLs a subject takes.
#[doc(hidden)]
pub fn topic_of(subject: &str) -> &str {
    let topic = subject.strip_suffix("-value");
    topic.or(subject.strip_suffix("-key")).unwrap_or(subject)
}

impl Context<'_> {
    pub(super) fn require(&self, operation: AclOperation, subject: Option<&str>) -> Result<()> {
        let topic = subject.map(topic_of);
        if self.access.may(operation, topic) {
            return Ok(());
        }
        let resource = topic.map_or("the cluster".into(), |topic| format!("the topic {topic}"));
        Err(RegistryError::forbidden(format!(
            "This request needs the ACL {operation:?} on {resource}."
        )))
    }

    pub(super) fn require_for_settings(&self, subject: Option<&str>) -> Result<()> {
        match subject {
            Some(_) => self.require(AclOperation::AlterConfigs, subject),
            None => self.require(AclOperation::Alter, None),
        }
    }

    pub(super) fn sees(&self, subject: &str) -> bool {
        self.access.sees(topic_of(subject))
    }

    /// Whether a subject that the user sees has one of the versions, or refers to one. A
    /// deserializer needs the references of its topic's schemas too.
    pub(super) fn reaches<'v>(&'v self, versions: impl IntoIterator<Item = &'v Version>) -> bool {
        let mut waiting = Vec::new();
        let mut seen = HashSet::new();
        let mut next: Box<dyn Iterator<Item = &Version>> = Box::new(versions.into_iter());
        loop {
            for version in next {
                if self.sees(&version.subject) {
                    return true;
                } else if seen.insert(version.place()) {
                    waiting.push(version);
                }
            }
            let Some(version) = waiting.pop() else {
                return false;
            };
            next = Box::new(self.registry.referrers(version));
        }
    }

    /// The denial is the same whether the version exists or not.
    pub(super) fn require_to_read(&self, subject: &str, version: Option<&Version>) -> Result<()> {
        if version.is_some() && !self.sees(subject) && self.reaches(version) {
            return Ok(());
        }
        self.require(AclOperation::Describe, Some(subject))
    }
}
