//! The quotas of users, client ids and IP addresses.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use serde::Deserialize;
use serde_json::json;
use strandline_metadata::config::quantity::parse_bytes;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation;
use strandline_wire::text;

use super::ListQuery;
use crate::console::error::{check, only};
use crate::console::page::{name_filter, page_of};
use crate::console::{ConsoleError, Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuotaChange {
    /// Names by `user`, `client-id` or `ip`. Null is the default entity of that type.
    entity: BTreeMap<String, Option<String>>,
    /// Null removes a quota.
    values: BTreeMap<String, Option<String>>,
}

/// A byte rate may have a unit.
fn parse_rate(key: &str, text: &str) -> Result<f64, ConsoleError> {
    let rate = if key.ends_with("_byte_rate") {
        parse_bytes(text.trim().trim_end_matches("/s")).map(|bytes| bytes as f64)
    } else {
        let number = text
            .trim()
            .parse()
            .ok()
            .filter(|rate: &f64| rate.is_finite());
        number.ok_or_else(|| format!("{text:?} is no number"))
    };
    rate.map_err(|reason| ConsoleError::Invalid(format!("{key}: {reason}")))
}

impl UserClient {
    pub async fn list_quotas(self, query: ListQuery) -> Reply {
        let response = self
            .call(1, m::DescribeClientQuotasRequest::default())
            .await?;
        check(response.error_code, response.error_message.as_deref())
            .map_err(|error| error.naming_acl("DescribeConfigs on the cluster"))?;
        let matches = name_filter(&query.filter);
        let entries = response.entries.iter().flatten().map(|entry| {
            let entity = entry
                .entity
                .iter()
                .map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
            let values = entry
                .values
                .iter()
                .map(|value| (value.key.as_str(), value.value));
            (
                entity.collect::<BTreeMap<_, _>>(),
                values.collect::<BTreeMap<_, _>>(),
            )
        });
        let mut entries: BTreeMap<_, _> = entries.collect();
        entries.retain(|entity, _| {
            entity
                .values()
                .any(|name| matches(name.unwrap_or("default")))
        });
        let (rows, paging) = page_of(entries.into_iter().collect(), query.page);
        let rows = rows
            .into_iter()
            .map(|(entity, values)| json!({"entity": entity, "values": values}));
        Ok(json!({
            "quotas": rows.collect::<Vec<_>>(),
            "paging": paging,
            "denial": self.change_denial(AclOperation::AlterConfigs, Resource::CLUSTER),
        }))
    }

    pub async fn change_quotas(self, change: QuotaChange) -> Reply {
        if change.values.is_empty() {
            return Err(ConsoleError::Invalid("give at least one quota".into()));
        } else if let Some(Some(user)) = change.entity.get("user")
            && user.starts_with("User:")
            && change.values.values().any(Option::is_some)
        {
            return Err(ConsoleError::Invalid(
                "write the user's name without User:".into(),
            ));
        }
        let entity = change.entity.into_iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.map(text))
        });
        let ops = change.values.into_iter().map(|(key, value)| {
            let rate = value.map(|value| parse_rate(&key, &value)).transpose()?;
            Ok(OpData::default()
                .with_key(text(key))
                .with_value(rate.unwrap_or_default())
                .with_remove(rate.is_none()))
        });
        let entry = EntryData::default()
            .with_entity(entity.collect())
            .with_ops(ops.collect::<Result<_, ConsoleError>>()?);
        let request = m::AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let result = only(self.call(1, request).await?.entries)?;
        check(result.error_code, result.error_message.as_deref())
            .map_err(|error| error.naming_acl("AlterConfigs"))?;
        Ok(json!({}))
    }
}
