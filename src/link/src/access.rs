//! Copies the source's ACLs and quotas. Either all ACLs are copied or none, so that no DENY is lost.

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_client_quotas_response::EntryData;
use serde::{Deserialize, Serialize};
use strandline_client::check;
use strandline_metadata::controller::{Command, QuotaChange};
use strandline_metadata::quota::{QuotaEntity, QuotaName};
use strandline_node::security::has_authorizer;
use strandline_types::acl::{
    Acl, AclOperation, AclPermission, PatternType, ResourcePattern, ResourceType,
};
use strandline_wire::ErrorCode;

use crate::source::{Source, describe};
use crate::{LinkError, Links};

/// In a filter of ACLs.
const ANY: i8 = 1;

/// The entries of the source that this cluster lacked.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessCopy {
    pub acls: Vec<String>,
    pub quotas: Vec<String>,
    /// Kafka does not export SCRAM credentials.
    pub missing_users: Vec<String>,
    pub warnings: Vec<String>,
}

impl Links {
    /// A quota that exists here keeps its value.
    pub async fn copy_access(&self, name: &str, is_dry_run: bool) -> Result<AccessCopy, LinkError> {
        let source = Source::open(&self.node, &*self.link(name)?)
            .await
            .map_err(LinkError::Invalid)?;
        source
            .metadata(Some(&[]))
            .await
            .map_err(LinkError::Source)?;
        let image = self.image();
        let mut copy = AccessCopy::default();
        let mut acls = read_acls(&source, &mut copy.warnings)
            .await
            .map_err(LinkError::Source)?;
        acls.retain(|acl| !image.security.acls().contains(acl));
        if !acls.is_empty() && !has_authorizer(&self.node.config()) {
            let reason = "the source has ACLs, which would have no effect in this cluster without authorizer.class.name";
            return Err(LinkError::Invalid(reason.into()));
        }
        let mut quotas = read_quotas(&source).await.unwrap_or_else(|problem| {
            copy.warnings
                .push(format!("quotas are not copied: {problem}"));
            Vec::new()
        });
        quotas.retain(|quota| {
            image
                .quotas()
                .get(&quota.entity)
                .is_none_or(|own| !own.contains_key(&quota.key))
        });
        match read_users(&source).await {
            Ok(users) => copy.missing_users = users,
            Err(problem) => copy
                .warnings
                .push(format!("SCRAM users are not compared: {problem}")),
        }
        copy.missing_users
            .retain(|user| !image.security.scram().contains_key(user));
        copy.acls = acls.iter().map(acl_line).collect();
        copy.quotas = quotas.iter().map(quota_line).collect();
        self.node
            .submit(Command::AlterQuotas(quotas), is_dry_run)
            .await?;
        self.node
            .submit(Command::CreateAcls(acls), is_dry_run)
            .await?;
        Ok(copy)
    }
}

async fn read_acls(source: &Source, warnings: &mut Vec<String>) -> Result<Vec<Acl>, String> {
    let request = m::DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = source.call(&request).await?;
    if response.error_code == ErrorCode::SecurityDisabled.code() {
        warnings.push("the source has no authorizer".into());
        return Ok(Vec::new());
    }
    check("DescribeAcls", response.error_code, None).map_err(describe)?;
    let acls = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(move |entry| {
            Some(Acl {
                pattern: ResourcePattern {
                    resource_type: ResourceType::from_code(resource.resource_type)?,
                    name: resource.resource_name.to_string(),
                    pattern_type: PatternType::from_code(resource.pattern_type)?,
                },
                principal: entry.principal.to_string(),
                host: entry.host.to_string(),
                operation: AclOperation::from_code(entry.operation)?,
                permission: AclPermission::from_code(entry.permission_type)?,
            })
        })
    });
    acls.collect::<Option<_>>()
        .ok_or_else(|| "an ACL is of a kind that Kafka lacks, so none is copied".into())
}

async fn read_quotas(source: &Source) -> Result<Vec<QuotaChange>, String> {
    let response = source
        .call(&m::DescribeClientQuotasRequest::default())
        .await?;
    check("DescribeClientQuotas", response.error_code, None).map_err(describe)?;
    let mut quotas = Vec::new();
    for entry in response.entries.unwrap_or_default() {
        let entity = entity_of(&entry)?;
        quotas.extend(entry.values.iter().map(|value| QuotaChange {
            entity: entity.clone(),
            key: value.key.to_string(),
            rate: Some(value.value),
        }));
    }
    Ok(quotas)
}

fn entity_of(entry: &EntryData) -> Result<QuotaEntity, String> {
    let mut entity = QuotaEntity::default();
    for part in &entry.entity {
        let place = match &*part.entity_type {
            "user" => &mut entity.user,
            "client-id" => &mut entity.client_id,
            "ip" => &mut entity.ip,
            other => return Err(format!("the entity type {other} is unknown")),
        };
        let name = part.entity_name.as_ref().map(ToString::to_string);
        *place = Some(name.map_or(QuotaName::Default, QuotaName::Named));
    }
    Ok(entity)
}

async fn read_users(source: &Source) -> Result<Vec<String>, String> {
    let response = source
        .call(&m::DescribeUserScramCredentialsRequest::default().with_users(None))
        .await?;
    check("DescribeUserScramCredentials", response.error_code, None).map_err(describe)?;
    Ok(response
        .results
        .iter()
        .map(|result| result.user.to_string())
        .collect())
}

fn acl_line(acl: &Acl) -> String {
    let ResourcePattern {
        resource_type,
        name,
        pattern_type,
    } = &acl.pattern;
    let Acl {
        permission,
        principal,
        operation,
        host,
        ..
    } = acl;
    format!(
        "{permission} {principal} {operation} on {pattern_type} {resource_type} {name} from {host}"
    )
}

fn quota_line(quota: &QuotaChange) -> String {
    let QuotaEntity {
        user,
        client_id,
        ip,
    } = &quota.entity;
    let parts = [("user", user), ("client-id", client_id), ("ip", ip)].into_iter();
    let parts = parts.filter_map(|(kind, name)| match name.as_ref()? {
        QuotaName::Default => Some(format!("{kind}=<default> ")),
        QuotaName::Named(name) => Some(format!("{kind}={name} ")),
    });
    format!(
        "{}{}={}",
        parts.collect::<String>(),
        quota.key,
        quota.rate.unwrap_or_default()
    )
}
