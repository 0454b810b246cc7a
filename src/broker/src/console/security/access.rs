//! The operations that a user may take, by the authorizer that decides the user's requests.

use serde::Deserialize;
use serde_json::json;
use strandline_security::authorizer::{Requester, Resource, Rule};
use strandline_types::acl::{AclOperation, ResourceType, WILDCARD};

use super::acls::AclRow;
use super::parse_principal;
use crate::console::page::page_of;
use crate::console::warnings::Warnings;
use crate::console::{ConsoleError, Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccessQuery {
    principal: String,
    /// Without an address, only the ACLs for all hosts count.
    host: Option<String>,
    /// Also decides about a topic, a group and a transactional id of this name, which need not exist.
    name: Option<String>,
    #[serde(default)]
    page: usize,
}

impl UserClient {
    /// Users may look up their own access. The ACLs behind it need `Describe` on the cluster.
    pub async fn describe_access(self, query: AccessQuery) -> Reply {
        let principal = parse_principal(&query.principal)?;
        let is_own = principal == self.peer.principal && query.host.is_none();
        if !is_own {
            self.require(AclOperation::Describe, Resource::CLUSTER)?;
        }
        if let Some(host) = query
            .host
            .as_ref()
            .filter(|host| host.parse::<std::net::IpAddr>().is_err())
        {
            return Err(ConsoleError::Invalid(format!("{host:?} is no IP address")));
        }
        let sees_acls = self.may(AclOperation::Describe, Resource::CLUSTER);
        let authorizer = self.authorizer()?;
        let own_host = is_own.then_some(&*self.peer.host);
        let host = query.host.as_deref().or(own_host);
        let requester = Requester {
            principal: &principal,
            host: host.unwrap_or(WILDCARD),
        };
        let image = self.image();
        let mut warnings = Warnings::default();
        let applies = |named: &str| named == principal.as_str() || named == "User:*";
        let mut acls = image
            .security
            .acls()
            .iter()
            .filter(|acl| applies(&acl.principal));
        if host.is_none() && acls.any(|acl| acl.host != WILDCARD) {
            warnings.add(
                "some ACLs of this user are for one host, and count only if you give that host",
            );
        }

        let groups = self
            .visible_groups(self.live_brokers(), &mut warnings)
            .await;
        let mut topics: Vec<_> = image.topics().map(|topic| &*topic.name).collect();
        topics.retain(|name| self.sees_topic(name));
        topics.sort_unstable();
        let resources = std::iter::once(Resource::CLUSTER)
            .chain(topics.into_iter().map(Resource::topic))
            .chain(groups.iter().map(|group| Resource::group(&group.id)));
        let allowed = resources.filter_map(|resource| {
            let all = resource.resource_type.operations().iter();
            let allowed =
                all.filter(|op| authorizer.authorize(requester, **op, resource).is_allowed);
            let operations: Vec<_> = allowed.map(|operation| operation.name()).collect();
            (!operations.is_empty()).then_some((resource, operations))
        });
        let (allowed, paging) = page_of(allowed.collect(), query.page);
        let allowed = allowed.into_iter().map(|(resource, operations)| {
            json!({"resource_type": resource.resource_type.name(), "name": resource.name, "operations": operations})
        });

        let kinds = [
            ResourceType::Topic,
            ResourceType::Group,
            ResourceType::TransactionalId,
        ];
        let mut decisions = Vec::new();
        for (name, resource_type) in query
            .name
            .iter()
            .flat_map(|name| kinds.map(|kind| (name, kind)))
        {
            for &operation in resource_type.operations() {
                let decision = authorizer.authorize(
                    requester,
                    operation,
                    Resource {
                        resource_type,
                        name,
                    },
                );
                let (reason, acl) = match decision.rule {
                    Rule::SuperUser => ("a super user", None),
                    Rule::Entry(acl) => ("an ACL", sees_acls.then(|| AclRow::from(acl))),
                    Rule::NoEntryAtAll if decision.is_allowed => {
                        ("allow.everyone.if.no.acl.found", None)
                    }
                    Rule::NoEntryAtAll | Rule::NoEntryFits => ("no ACL allows it", None),
                };
                decisions.push(json!({
                    "resource_type": resource_type.name(),
                    "operation": operation.name(),
                    "allowed": decision.is_allowed,
                    "reason": reason,
                    "acl": acl,
                }));
            }
        }
        let rule = authorizer
            .authorize(requester, AclOperation::Alter, Resource::CLUSTER)
            .rule;
        Ok(json!({
            "principal": principal.as_str(),
            "host": host,
            "super_user": rule == Rule::SuperUser,
            "resources": allowed.collect::<Vec<_>>(),
            "decisions": decisions,
            "paging": paging,
            "warnings": warnings,
        }))
    }
}
