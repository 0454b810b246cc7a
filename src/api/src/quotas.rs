//! `DescribeClientQuotas`, `AlterClientQuotas`, `DescribeUserScramCredentials`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_client_quotas_request::EntityData as AskedEntity;
use kafka_protocol::messages::alter_client_quotas_response::{
    EntityData as AlteredEntity, EntryData as AlteredEntry,
};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use strandline_metadata::controller::{Command, QuotaChange};
use strandline_metadata::quota::{INVALID_ENTITY, QuotaEntity, QuotaName};
use strandline_wire::ErrorCode;
use thiserror::Error;

use super::failure::{Failure, WithError, invalid_request};
use super::{Call, text};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
/// Match types of a filter.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// The parts of an owner by the protocol's words.
fn parts(entity: &QuotaEntity) -> BTreeMap<&'static str, &QuotaName> {
    let all = [
        (USER, &entity.user),
        (CLIENT_ID, &entity.client_id),
        (IP, &entity.ip),
    ];
    let there = all.into_iter().filter_map(|(k, v)| Some((k, v.as_ref()?)));
    there.collect()
}

fn matches(component: &ComponentData, part: &QuotaName) -> bool {
    match (component.match_type, part) {
        (EXACT, QuotaName::Named(name)) => component._match.as_deref() == Some(name.as_str()),
        (DEFAULT, QuotaName::Default) | (SPECIFIED, _) => true,
        _ => false,
    }
}

/// Kafka's checks of a filter, in its order.
fn check_filter(components: &[ComponentData]) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid_request("Invalid empty entity type.");
        }
        if !seen.insert(kind) {
            let reason = format!("Entity type {kind} cannot appear more than once in the filter.");
            return invalid_request(reason);
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            let reason = format!("Unsupported entity type {kind}");
            return Err((ErrorCode::UnsupportedVersion, reason));
        }
        match (component.match_type, &component._match) {
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None) => {}
            (EXACT, None) => {
                let reason = "Request specified MATCH_TYPE_EXACT, but set match string to null.";
                return invalid_request(reason);
            }
            (DEFAULT | SPECIFIED, Some(_)) => {
                let reason = "Request specified a match string for a match type that has none.";
                return invalid_request(reason);
            }
            (other, _) => return invalid_request(format!("Unknown match type {other}")),
        }
    }
    if seen.len() > 1 && seen.contains(IP) {
        let reason = "Invalid entity filter component combination. IP filter component should not be used with user or clientId filter component.";
        return invalid_request(reason);
    }
    Ok(())
}

pub async fn describe_client_quotas(
    call: &Call,
    request: m::DescribeClientQuotasRequest,
) -> m::DescribeClientQuotasResponse {
    if let Err((code, reason)) = check_filter(&request.components) {
        return m::DescribeClientQuotasResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(text(reason)))
            .with_entries(None);
    }
    let image = call.image();
    let mut entries = Vec::new();
    for (entity, keys) in image.quotas().iter() {
        let parts = parts(entity);
        let met = request.components.iter().all(|component| {
            let part = parts.get(component.entity_type.as_str());
            part.is_some_and(|part| matches(component, part))
        });
        if !met || request.strict && parts.len() != request.components.len() {
            continue;
        }
        let owner = parts.into_iter().map(|(kind, name)| {
            let name = match name {
                QuotaName::Default => None,
                QuotaName::Named(name) => Some(text(name.clone())),
            };
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name)
        });
        let values = keys.iter().map(|(key, rate)| {
            ValueData::default()
                .with_key(text(key.clone()))
                .with_value(rate.get())
        });
        entries.push(
            EntryData::default()
                .with_entity(owner.collect())
                .with_values(values.collect()),
        );
    }
    m::DescribeClientQuotasResponse::default().with_entries(Some(entries))
}

/// The message of an `INVALID_REQUEST` for one entry.
#[derive(Debug, Error)]
enum InvalidEntity {
    #[error("Empty {0} not supported")]
    EmptyName(String),
    #[error("{0} is not a valid IP address.")]
    Address(String),
    #[error("Unhandled client quota entity type: {0}")]
    UnknownType(String),
    #[error("{0} is named twice")]
    DuplicateType(String),
    #[error("{INVALID_ENTITY}")]
    Combination,
}

fn owner(asked: &[AskedEntity]) -> Result<QuotaEntity, InvalidEntity> {
    let mut entity = QuotaEntity::default();
    for part in asked {
        let name = part
            .entity_name
            .as_ref()
            .map_or(QuotaName::Default, |n| QuotaName::Named(n.to_string()));
        let kind = part.entity_type.as_str();
        if name == QuotaName::Named(String::new()) {
            return Err(InvalidEntity::EmptyName(kind.to_owned()));
        }
        if let (IP, QuotaName::Named(address)) = (kind, &name)
            && address.parse::<IpAddr>().is_err()
        {
            return Err(InvalidEntity::Address(address.clone()));
        }
        let slot = match kind {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP => &mut entity.ip,
            other => return Err(InvalidEntity::UnknownType(other.to_owned())),
        };
        if slot.replace(name).is_some() {
            return Err(InvalidEntity::DuplicateType(kind.to_owned()));
        }
    }
    if !entity.is_valid() {
        return Err(InvalidEntity::Combination);
    }
    Ok(entity)
}

pub async fn alter_client_quotas(
    call: &Call,
    request: m::AlterClientQuotasRequest,
) -> m::AlterClientQuotasResponse {
    let mut entries = Vec::new();
    for entry in request.entries {
        let result = match owner(&entry.entity) {
            Err(invalid) => invalid_request(invalid.to_string()),
            Ok(entity) => {
                let changes = entry.ops.iter().map(|op| QuotaChange {
                    entity: entity.clone(),
                    key: op.key.to_string(),
                    rate: (!op.remove).then_some(op.value),
                });
                let command = Command::AlterQuotas(changes.collect());
                call.submit(command, request.validate_only).await.map(drop)
            }
        };
        entries.push(altered(&entry, result));
    }
    call.services.wait_until_applied().await;
    m::AlterClientQuotasResponse::default().with_entries(entries)
}

/// The response to one entry of `AlterClientQuotas`.
pub(crate) fn altered(
    entry: &m::alter_client_quotas_request::EntryData,
    outcome: Result<(), Failure>,
) -> AlteredEntry {
    let owner = entry.entity.iter().map(|part| {
        AlteredEntity::default()
            .with_entity_type(part.entity_type.clone())
            .with_entity_name(part.entity_name.clone())
    });
    AlteredEntry::default()
        .with_outcome(outcome)
        .with_entity(owner.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_checked_as_kafka_checks_it() {
        let component = |kind: &'static str, match_type: i8, name: Option<&'static str>| {
            ComponentData::default()
                .with_entity_type(text(kind))
                .with_match_type(match_type)
                .with_match(name.map(text))
        };
        let invalid = Err(ErrorCode::InvalidRequest);
        let cases = [
            (vec![component(USER, EXACT, Some("u"))], Ok(())),
            (
                vec![
                    component(USER, DEFAULT, None),
                    component(CLIENT_ID, SPECIFIED, None),
                ],
                Ok(()),
            ),
            (vec![component(USER, EXACT, None)], invalid),
            (vec![component(USER, DEFAULT, Some("u"))], invalid),
            (vec![component(USER, 3, None)], invalid),
            (vec![component("", SPECIFIED, None)], invalid),
            (vec![component(USER, SPECIFIED, None); 2], invalid),
            (
                vec![
                    component(IP, SPECIFIED, None),
                    component(USER, SPECIFIED, None),
                ],
                invalid,
            ),
            (
                vec![component("x", SPECIFIED, None)],
                Err(ErrorCode::UnsupportedVersion),
            ),
        ];
        for (filter, expected) in cases {
            let checked = check_filter(&filter).map_err(|(code, _)| code);
            assert_eq!(checked, expected, "{filter:?}");
        }
    }

    #[test]
    fn an_owner_has_names_and_its_ip_is_an_address() {
        let part = |kind: &'static str, name: &'static str| {
            let part = AskedEntity::default().with_entity_type(text(kind));
            part.with_entity_name(Some(text(name)))
        };
        assert!(owner(&[part(USER, "u"), part(CLIENT_ID, "c")]).is_ok());
        assert!(owner(&[part(IP, "10.0.0.1")]).is_ok());
        assert!(owner(&[part(IP, "::1")]).is_ok());
        for refused in [
            vec![],
            vec![part(USER, "")],
            vec![part(IP, "localhost")],
            vec![part(IP, "10.0.0.1"), part(USER, "u")],
            vec![part(USER, "u"), part(USER, "v")],
            vec![part("x", "y")],
        ] {
            assert!(owner(&refused).is_err(), "{refused:?}");
        }
    }
}
