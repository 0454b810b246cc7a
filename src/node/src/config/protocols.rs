//! `listener.security.protocol.map`: what each listener demands, and which of them brokers use among themselves.

use std::collections::BTreeMap;

use strandline_metadata::config::BrokerConfig;
use strandline_security::SecurityProtocol;

use super::endpoint::endpoints;
use super::{Endpoint, SettingsError, invalid};

const KEY: &str = "listener.security.protocol.map";
/// The controllers' listener where `controller.listener.names` is not set.
pub(super) const DEFAULT_CONTROLLER: &str = "CONTROLLER";

/// `controller.listener.names` in upper case. Nodes connect to controllers with the settings of the first.
pub(super) fn controller_names(config: &BrokerConfig) -> Vec<String> {
    let names = config.get("controller.listener.names").unwrap_or_default();
    let names = names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    names.map(str::to_uppercase).collect()
}

/// `listeners`, with those of the controller.
pub(super) fn all_listeners(config: &BrokerConfig) -> Result<Vec<Endpoint>, SettingsError> {
    let text = config.get("listeners").filter(|text| !text.is_empty());
    endpoints("listeners", text.as_deref().unwrap_or("PLAINTEXT://:9092"))
}

pub(super) fn protocol_map(
    config: &BrokerConfig,
) -> Result<BTreeMap<String, SecurityProtocol>, SettingsError> {
    let map = config.get(KEY).unwrap_or_default();
    let mut named = BTreeMap::new();
    for entry in map.split(',').map(str::trim).filter(|e| !e.is_empty()) {
        let found = entry.split_once(':').and_then(|(name, protocol)| {
            let protocol = SecurityProtocol::from_name(protocol)?;
            Some((name.trim().to_uppercase(), protocol))
        });
        let (name, protocol) = found.ok_or_else(|| {
            let known = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
            invalid(
                KEY,
                format!("{entry} is not NAME:PROTOCOL with one of {known}"),
            )
        })?;
        named.insert(name, protocol);
    }
    Ok(named)
}

/// The protocol of each listener and of each of `controller.listener.names`. A name that is not in
/// the map has to be a protocol, but for a controller listener, which then is PLAINTEXT.
pub(super) fn listener_protocols(
    config: &BrokerConfig,
) -> Result<BTreeMap<String, SecurityProtocol>, SettingsError> {
    let map = protocol_map(config)?;
    let declared = |name: &str| {
        map.get(name)
            .copied()
            .or_else(|| SecurityProtocol::from_name(name))
    };
    let mut found = BTreeMap::new();
    let mut controllers = controller_names(config);
    let has_names = !controllers.is_empty();
    if !has_names {
        controllers.push(DEFAULT_CONTROLLER.to_owned());
    }
    for name in controllers {
        let protocol = declared(&name).unwrap_or_default();
        found.insert(name, protocol);
    }
    for Endpoint { name, port, .. } in all_listeners(config)? {
        if has_names && found.contains_key(&name) {
            continue;
        }
        let reason = || {
            if !has_names && (name == DEFAULT_CONTROLLER || is_voter_port(config, port)) {
                const NAMES: &str = "controller.listener.names";
                let reason = format!("must name the controllers' listener; set {NAMES}={name}");
                return invalid(NAMES, reason);
            }
            invalid(
                KEY,
                format!("No security protocol defined for listener {name}"),
            )
        };
        let protocol = declared(&name).ok_or_else(reason)?;
        found.insert(name, protocol);
    }
    Ok(found)
}

fn is_voter_port(config: &BrokerConfig, port: u16) -> bool {
    let voters = config.get("controller.quorum.voters").unwrap_or_default();
    let suffix = format!(":{port}");
    voters
        .split(',')
        .any(|voter| voter.trim().ends_with(&suffix))
}

/// The listener by which brokers reach each other: named, or the one with the protocol that is named, or the first.
pub(super) fn inter_broker_listener(
    name: Option<String>,
    protocol: Option<String>,
    listeners: &[Endpoint],
    protocols: &BTreeMap<String, SecurityProtocol>,
) -> Result<String, SettingsError> {
    const PROTOCOL: &str = "security.inter.broker.protocol";
    match (name, protocol) {
        (Some(_), Some(_)) => Err(invalid(
            PROTOCOL,
            "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.",
        )),
        (Some(name), None) => Ok(name.to_uppercase()),
        (None, None) => Ok(listeners.first().map_or_default(|l| l.name.clone())),
        (None, Some(text)) => {
            let wanted = SecurityProtocol::from_name(&text);
            let has_it = |l: &&Endpoint| protocols.get(&l.name).copied() == wanted;
            let found = listeners.iter().find(has_it);
            let found = found.ok_or_else(|| {
                invalid(
                    PROTOCOL,
                    format!("none of listeners has the protocol {text}"),
                )
            })?;
            Ok(found.name.clone())
        }
    }
}
