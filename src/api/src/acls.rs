//! `DescribeAcls`, `CreateAcls`, `DeleteAcls`. Without an authorizer, clients read as in Kafka that security is off rather than that a
//! request is unknown.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use strandline_metadata::controller::{Answer, Command};
use strandline_security::Principal;
use strandline_types::acl::{
    Acl, AclFilter, AclOperation, AclPermission, CLUSTER_NAME, PatternFilter, PatternType,
    ResourcePattern, ResourceType,
};
use strandline_wire::{ErrorCode, StrBytes};

use super::failure::{Failure, WithError, invalid_request};
use super::{Call, text};

/// Kafka's number for any value of a filter.
const ANY: i8 = 1;
/// Kafka's number for every pattern about a name.
const MATCH: i8 = 2;

fn is_on(call: &Call) -> Result<(), Failure> {
    match &call.rights {
        Some(_) => Ok(()),
        None => Err((
            ErrorCode::SecurityDisabled,
            "No Authorizer is configured.".into(),
        )),
    }
}

/// The parts of a filter, which three requests have under different names.
struct Asked<'a> {
    resource_type: i8,
    name: Option<&'a StrBytes>,
    pattern_type: i8,
    principal: Option<&'a StrBytes>,
    host: Option<&'a StrBytes>,
    operation: i8,
    permission: i8,
}

fn filter(asked: &Asked<'_>) -> Result<AclFilter, Failure> {
    /// `None`: any value.
    fn value<T>(code: i8, of: impl Fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, Failure> {
        let unknown = || {
            let reason = format!("The filter has the unknown {what} {code}.");
            (ErrorCode::InvalidRequest, reason)
        };
        match code {
            ANY => Ok(None),
            code => of(code).map(Some).ok_or_else(unknown),
        }
    }
    let owned = |text: Option<&StrBytes>| text.map(ToString::to_string);
    let pattern = match asked.pattern_type {
        MATCH => PatternFilter::Match,
        code => value(code, PatternType::from_code, "pattern type")?
            .map_or(PatternFilter::Any, PatternFilter::Only),
    };
    Ok(AclFilter {
        resource_type: value(
            asked.resource_type,
            ResourceType::from_code,
            "resource type",
        )?,
        name: owned(asked.name),
        pattern,
        principal: owned(asked.principal),
        host: owned(asked.host),
        operation: value(asked.operation, AclOperation::from_code, "operation")?,
        permission: value(asked.permission, AclPermission::from_code, "permission")?,
    })
}

pub async fn describe_acls(
    call: &Call,
    request: m::DescribeAclsRequest,
) -> m::DescribeAclsResponse {
    let asked = Asked {
        resource_type: request.resource_type_filter,
        name: request.resource_name_filter.as_ref(),
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter.as_ref(),
        host: request.host_filter.as_ref(),
        operation: request.operation,
        permission: request.permission_type,
    };
    let filter = match is_on(call).and_then(|()| filter(&asked)) {
        Ok(filter) => filter,
        Err(failure) => return m::DescribeAclsResponse::default().with_failure(failure),
    };
    let image = call.image();
    let mut resources: BTreeMap<&ResourcePattern, Vec<AclDescription>> = BTreeMap::new();
    let acls = image.security.acls().iter();
    for acl in acls.filter(|acl| filter.matches(acl)) {
        let described = AclDescription::default()
            .with_principal(text(acl.principal.clone()))
            .with_host(text(acl.host.clone()))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code());
        resources.entry(&acl.pattern).or_default().push(described);
    }
    let resources = resources.into_iter().map(|(pattern, acls)| {
        DescribeAclsResource::default()
            .with_resource_type(pattern.resource_type.code())
            .with_resource_name(text(pattern.name.clone()))
            .with_pattern_type(pattern.pattern_type.code())
            .with_acls(acls)
    });
    m::DescribeAclsResponse::default()
        .with_error_message(None)
        .with_resources(resources.collect())
}

/// An entry that a client wants, checked as Kafka checks it.
fn wanted(asked: &AclCreation) -> Result<Acl, Failure> {
    fn known<T>(code: i8, of: fn(i8) -> Option<T>, what: &str) -> Result<T, Failure> {
        of(code).ok_or_else(|| (ErrorCode::InvalidRequest, format!("Invalid {what} {code}")))
    }
    let resource_type = known(asked.resource_type, ResourceType::from_code, "resourceType")?;
    let name = asked.resource_name.to_string();
    if resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
        return invalid_request(format!(
            "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
        ));
    }
    if name.is_empty() {
        return invalid_request("Invalid empty resource name");
    }
    let principal = asked.principal.to_string();
    if Principal::parse(&principal).is_none() {
        return invalid_request(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the principal type from the principal name)"
        ));
    }
    let pattern_type = asked.resource_pattern_type;
    let permission = asked.permission_type;
    Ok(Acl {
        pattern: ResourcePattern {
            resource_type,
            name,
            pattern_type: known(pattern_type, PatternType::from_code, "patternType")?,
        },
        principal,
        host: asked.host.to_string(),
        operation: known(asked.operation, AclOperation::from_code, "operation")?,
        permission: known(permission, AclPermission::from_code, "permissionType")?,
    })
}

/// Commits a change of entries, and waits until it counts for the next request.
async fn put_in_force(call: &Call, command: Command) -> Result<Answer, Failure> {
    let change = call.submit(command, false).await?;
    if !call.services.wait_until_applied().await {
        let reason = "The change is committed, but not yet in force on this broker.";
        return Err((ErrorCode::RequestTimedOut, reason.to_owned()));
    }
    Ok(change.answer)
}

pub async fn create_acls(call: &Call, request: m::CreateAclsRequest) -> m::CreateAclsResponse {
    let checked = request.creations.iter();
    let checked = checked.map(|asked| is_on(call).and_then(|()| wanted(asked)));
    let checked: Vec<Result<Acl, Failure>> = checked.collect();
    let acls: Vec<Acl> = checked.iter().flatten().cloned().collect();
    let created = if acls.is_empty() {
        Ok(())
    } else {
        put_in_force(call, Command::CreateAcls(acls))
            .await
            .map(drop)
    };
    let results = checked
        .into_iter()
        .map(|entry| AclCreationResult::default().with_outcome(entry.and(created.clone())));
    m::CreateAclsResponse::default().with_results(results.collect())
}

fn deleted(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.pattern.resource_type.code())
        .with_resource_name(text(acl.pattern.name))
        .with_pattern_type(acl.pattern.pattern_type.code())
        .with_principal(text(acl.principal))
        .with_host(text(acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

pub async fn delete_acls(call: &Call, request: m::DeleteAclsRequest) -> m::DeleteAclsResponse {
    let checked = request.filters.iter().map(|asked| {
        is_on(call)?;
        filter(&Asked {
            resource_type: asked.resource_type_filter,
            name: asked.resource_name_filter.as_ref(),
            pattern_type: asked.pattern_type_filter,
            principal: asked.principal_filter.as_ref(),
            host: asked.host_filter.as_ref(),
            operation: asked.operation,
            permission: asked.permission_type,
        })
    });
    let checked: Vec<Result<AclFilter, Failure>> = checked.collect();
    let filters: Vec<AclFilter> = checked.iter().flatten().cloned().collect();
    let matched = if filters.is_empty() {
        Ok(Vec::new())
    } else {
        let answer = put_in_force(call, Command::DeleteAcls(filters)).await;
        answer.and_then(|answer| match answer {
            Answer::Acls(matched) => Ok(matched),
            _ => Err((ErrorCode::UnknownServerError, String::new())),
        })
    };
    let (mut matched, failure) = match matched {
        Ok(matched) => (matched.into_iter(), None),
        Err(failure) => (Vec::new().into_iter(), Some(failure)),
    };
    let results = checked.into_iter().map(|entry| {
        let answer = DeleteAclsFilterResult::default();
        match entry.err().or_else(|| failure.clone()) {
            None => {
                let acls = matched.next().unwrap_or_default();
                answer
                    .with_error_message(None)
                    .with_matching_acls(acls.into_iter().map(deleted).collect())
            }
            Some((code, reason)) => answer
                .with_error_code(code.code())
                .with_error_message(Some(text(reason))),
        }
    });
    m::DeleteAclsResponse::default().with_filter_results(results.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn creation(resource_type: i8, name: &'static str, principal: &'static str) -> AclCreation {
        AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_resource_pattern_type(PatternType::Literal.code())
            .with_principal(text(principal))
            .with_host(text("*"))
            .with_operation(AclOperation::Read.code())
            .with_permission_type(AclPermission::Allow.code())
    }

    #[test]
    fn an_entry_is_checked_as_kafka_checks_it() {
        let topic = ResourceType::Topic.code();
        assert!(wanted(&creation(topic, "t", "User:a")).is_ok());
        for wrong in [
            creation(topic, "", "User:a"),
            creation(topic, "t", "a"),
            creation(99, "t", "User:a"),
            creation(ResourceType::Cluster.code(), "t", "User:a"),
            creation(topic, "t", "User:a").with_operation(ANY),
            creation(topic, "t", "User:a").with_resource_pattern_type(MATCH),
            creation(topic, "t", "User:a").with_permission_type(0),
        ] {
            let (code, reason) = wanted(&wrong).unwrap_err();
            assert_eq!(code, ErrorCode::InvalidRequest, "{reason}");
        }
    }
}
