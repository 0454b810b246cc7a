//! Decides whether a principal may do something with a resource, by the rules of Kafka's `StandardAuthorizer` (KIP-801).
//!
//! 1. A super user may do everything.
//! 2. Entries count whose resource, principal and host match. One that denies the operation decides.
//! 3. Otherwise one that allows it decides. To allow READ, WRITE, DELETE or ALTER allows DESCRIBE, and to allow ALTER_CONFIGS allows
//!    DESCRIBE_CONFIGS. To deny implies nothing.
//! 4. Without either: a resource that any entry is about, whoever the entry names, is closed. Others are open if
//!    `allow.everyone.if.no.acl.found` says so.
//!
//! Read next: `patterns.rs`, which finds the entries about a resource.

mod any_resource;
mod patterns;
mod readers;

use std::collections::HashSet;

use strandline_types::acl::{
    Acl, AclOperation, AclPermission, CLUSTER_NAME, ResourceType, WILDCARD,
};

use crate::principal::Principal;
use patterns::Patterns;

/// A resource as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Self = Self {
        resource_type: ResourceType::Cluster,
        name: CLUSTER_NAME,
    };

    pub const fn topic(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::Topic,
            name,
        }
    }

    pub const fn group(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::Group,
            name,
        }
    }
}

/// The client that asks.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    pub principal: &'a Principal,
    /// The client's address as Java writes it.
    pub host: &'a str,
}

/// The rule that has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule<'a> {
    SuperUser,
    Entry(&'a Acl),
    /// Entries are about the resource, and none of them is about this requester and operation.
    NoEntryFits,
    /// Nothing is about the resource.
    NoEntryAtAll,
}

/// An answer of the authorizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    pub is_allowed: bool,
    pub rule: Rule<'a>,
}

/// The settings beside the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`, each `Type:name`.
    pub super_users: HashSet<String>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_if_no_acl: bool,
}

/// All entries of a cluster, arranged for questions. Made anew when they change.
#[derive(Debug, Default)]
pub struct Authorizer {
    config: AuthorizerConfig,
    patterns: Patterns,
}

impl Authorizer {
    pub fn new<'a>(config: AuthorizerConfig, acls: impl Iterator<Item = &'a Acl>) -> Self {
        Self {
            config,
            patterns: Patterns::new(acls),
        }
    }

    /// The same settings with other entries.
    pub fn with_acls<'a>(&self, acls: impl Iterator<Item = &'a Acl>) -> Self {
        Self::new(self.config.clone(), acls)
    }

    pub fn authorize(
        &self,
        requester: Requester<'_>,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Decision<'_> {
        if self.is_super(requester.principal) {
            return Decision {
                is_allowed: true,
                rule: Rule::SuperUser,
            };
        }
        let (mut allowed_by, mut is_covered) = (None, false);
        for acl in self.patterns.about(resource) {
            is_covered = true;
            if !names(acl, requester) || !covers(acl, operation) {
                continue;
            }
            match acl.permission {
                AclPermission::Deny => {
                    return Decision {
                        is_allowed: false,
                        rule: Rule::Entry(acl),
                    };
                }
                AclPermission::Allow => allowed_by = allowed_by.or(Some(acl)),
            }
        }
        match allowed_by {
            Some(acl) => Decision {
                is_allowed: true,
                rule: Rule::Entry(acl),
            },
            None if is_covered => Decision {
                is_allowed: false,
                rule: Rule::NoEntryFits,
            },
            None => Decision {
                is_allowed: self.config.allow_if_no_acl,
                rule: Rule::NoEntryAtAll,
            },
        }
    }

    fn is_super(&self, principal: &Principal) -> bool {
        let users = &self.config.super_users;
        !users.is_empty() && users.contains(principal.as_str())
    }
}

/// Whether an entry is about the requester.
fn names(acl: &Acl, requester: Requester<'_>) -> bool {
    let of_principal = acl.principal == requester.principal.as_str() || acl.principal == "User:*";
    of_principal && (acl.host == WILDCARD || is_same_host(&acl.host, requester.host))
}

/// Java writes `::1` as `0:0:0:0:0:0:0:1`.
fn is_same_host(one: &str, other: &str) -> bool {
    let address = |text: &str| text.parse::<std::net::Ipv6Addr>().ok();
    one == other || address(one).is_some_and(|one| Some(one) == address(other))
}

/// Whether an entry decides about an operation.
fn covers(acl: &Acl, operation: AclOperation) -> bool {
    use AclOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    if acl.operation == All || acl.operation == operation {
        return true;
    }
    let implied = match operation {
        Describe => matches!(acl.operation, Read | Write | Delete | Alter),
        DescribeConfigs => acl.operation == AlterConfigs,
        _ => false,
    };
    implied && acl.permission == AclPermission::Allow
}

#[cfg(test)]
mod tests;
