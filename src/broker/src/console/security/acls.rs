//! Lists, creates and deletes ACLs. A preview names the consequences that are easy to miss.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use serde::{Deserialize, Serialize};
use serde_json::json;
use strandline_security::Principal;
use strandline_security::authorizer::{Authorizer, Requester, Resource, Rule};
use strandline_types::acl::{
    Acl, AclOperation, AclPermission, PatternType, ResourcePattern, ResourceType, WILDCARD,
};
use strandline_wire::text;

use super::{ListQuery, parse_principal};
use crate::console::error::check;
use crate::console::page::{name_filter, page_of};
use crate::console::{ConsoleError, Reply, UserClient};

/// The operations of one resource type.
const MAX_ACLS: usize = 16;

/// An ACL with Kafka's names.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AclRow {
    principal: String,
    host: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AclChange {
    Create(AclRows),
    Delete(AclRows),
}

#[derive(Deserialize)]
pub(crate) struct AclRows(Vec<AclRow>);

impl From<&Acl> for AclRow {
    fn from(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.pattern.resource_type.to_string(),
            pattern_type: acl.pattern.pattern_type.to_string(),
            name: acl.pattern.name.clone(),
        }
    }
}

impl AclRow {
    fn parse(&self) -> Result<Acl, ConsoleError> {
        fn named<T: Copy + ToString>(all: &[T], name: &str) -> Result<T, ConsoleError> {
            let found = all.iter().copied().find(|one| one.to_string() == name);
            found.ok_or_else(|| ConsoleError::Invalid(format!("an ACL has no {name:?}")))
        }
        Ok(Acl {
            pattern: ResourcePattern {
                resource_type: named(ResourceType::ALL, &self.resource_type)?,
                name: self.name.clone(),
                pattern_type: named(PatternType::ALL, &self.pattern_type)?,
            },
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: named(AclOperation::ALL, &self.operation)?,
            permission: named(AclPermission::ALL, &self.permission)?,
        })
    }

    /// Kafka accepts ACLs that can never apply. A new one is rejected here; an old one can be deleted.
    fn parse_new(&self) -> Result<Acl, ConsoleError> {
        let acl = Acl {
            principal: parse_principal(&self.principal)?.to_string(),
            ..self.parse()?
        };
        let name = &acl.pattern.name;
        let is_any = name == WILDCARD && acl.pattern.pattern_type == PatternType::Literal;
        let reason = if acl.host != WILDCARD && acl.host.parse::<IpAddr>().is_err() {
            "the host must be * or one IP address"
        } else if name.ends_with(WILDCARD) && !is_any {
            "* is a wildcard only as a whole literal name; for a prefix, choose PREFIXED and leave the * out"
        } else {
            return Ok(acl);
        };
        Err(ConsoleError::Invalid(reason.into()))
    }
}

impl AclChange {
    fn acls(&self) -> Result<BTreeSet<Acl>, ConsoleError> {
        let (Self::Create(AclRows(rows)) | Self::Delete(AclRows(rows))) = self;
        if !(1..=MAX_ACLS).contains(&rows.len()) {
            return Err(ConsoleError::Invalid(format!(
                "choose 1 to {MAX_ACLS} operations"
            )));
        }
        let parse = match self {
            Self::Create(_) => AclRow::parse_new,
            Self::Delete(_) => AclRow::parse,
        };
        rows.iter().map(parse).collect()
    }
}

impl UserClient {
    pub async fn list_acls(self, query: ListQuery) -> Reply {
        self.require(AclOperation::Describe, Resource::CLUSTER)?;
        self.authorizer()?;
        let image = self.image();
        let matches = name_filter(&query.filter);
        let all = image.security.acls().iter();
        let mut acls: Vec<_> = all
            .filter(|acl| matches(&acl.principal) || matches(&acl.pattern.name))
            .collect();
        acls.sort_by_key(|acl| &acl.principal);
        let (acls, paging) = page_of(acls, query.page);
        let operations = ResourceType::ALL.iter().map(|kind| {
            let names = kind.operations().iter().map(|operation| operation.name());
            (kind.name(), names.collect::<Vec<_>>())
        });
        Ok(json!({
            "acls": acls.into_iter().map(AclRow::from).collect::<Vec<_>>(),
            "operations": operations.collect::<Vec<_>>(),
            "paging": paging,
            "denial": self.cluster_denial(),
        }))
    }

    pub async fn preview_acls(self, change: AclChange) -> Reply {
        self.require(AclOperation::Describe, Resource::CLUSTER)?;
        let before = self.authorizer()?;
        let image = self.image();
        let (stored, acls) = (image.security.acls(), change.acls()?);
        let after = match change {
            AclChange::Create(_) => before.with_acls(stored.union(&acls)),
            AclChange::Delete(_) => before.with_acls(stored.difference(&acls)),
        };
        let mut effects = BTreeSet::new();
        let [could_alter, can_alter] = [&*before, &after].map(|authorizer| {
            authorizer
                .authorize(self.requester(), AclOperation::Alter, Resource::CLUSTER)
                .is_allowed
        });
        if could_alter && !can_alter {
            effects.insert("You lose Alter on the cluster, so you cannot undo this change.");
        }
        for Acl { pattern, .. } in &acls {
            // No literal ACL has this name, so it stands for all names with the prefix.
            let other = format!("{}\0", pattern.name);
            let is_prefix = pattern.pattern_type == PatternType::Prefixed;
            let resource = Resource {
                resource_type: pattern.resource_type,
                name: if is_prefix { &other } else { &pattern.name },
            };
            effects.extend(match (is_open(&before, resource), is_open(&after, resource)) {
                (true, false) => Some("The resource has no ACL yet, so everyone may use it (allow.everyone.if.no.acl.found). From now on, only super users and users with an ACL may."),
                (false, true) => Some("This is the resource's last ACL, so everyone may use it afterwards (allow.everyone.if.no.acl.found)."),
                _ => None,
            });
        }
        Ok(json!({"acls": acls.iter().map(AclRow::from).collect::<Vec<_>>(), "effects": effects}))
    }

    pub async fn change_acls(self, change: AclChange) -> Reply {
        let acls = change.acls()?.into_iter();
        let results = if matches!(change, AclChange::Create(_)) {
            let creations = acls.map(|acl| {
                AclCreation::default()
                    .with_resource_type(acl.pattern.resource_type.code())
                    .with_resource_name(text(acl.pattern.name))
                    .with_resource_pattern_type(acl.pattern.pattern_type.code())
                    .with_principal(text(acl.principal))
                    .with_host(text(acl.host))
                    .with_operation(acl.operation.code())
                    .with_permission_type(acl.permission.code())
            });
            let request = m::CreateAclsRequest::default().with_creations(creations.collect());
            let results = self.call(3, request).await?.results.into_iter();
            results
                .map(|result| (result.error_code, result.error_message))
                .collect::<Vec<_>>()
        } else {
            let filters = acls.map(|acl| {
                DeleteAclsFilter::default()
                    .with_resource_type_filter(acl.pattern.resource_type.code())
                    .with_resource_name_filter(Some(text(acl.pattern.name)))
                    .with_pattern_type_filter(acl.pattern.pattern_type.code())
                    .with_principal_filter(Some(text(acl.principal)))
                    .with_host_filter(Some(text(acl.host)))
                    .with_operation(acl.operation.code())
                    .with_permission_type(acl.permission.code())
            });
            let request = m::DeleteAclsRequest::default().with_filters(filters.collect());
            let results = self.call(3, request).await?.filter_results.into_iter();
            results
                .map(|result| (result.error_code, result.error_message))
                .collect()
        };
        for (code, message) in results {
            check(code, message.as_deref()).map_err(|error| error.naming_acl("Alter"))?;
        }
        Ok(json!({}))
    }
}

/// Whether everyone may use the resource because it has no ACL.
fn is_open(authorizer: &Authorizer, resource: Resource<'_>) -> bool {
    let stranger = Requester {
        principal: &Principal::user(""),
        host: "",
    };
    let decision = authorizer.authorize(stranger, AclOperation::Describe, resource);
    decision.is_allowed && decision.rule == Rule::NoEntryAtAll
}
