//! How this node authenticates to others: with the settings of the listener that it connects to.

use std::sync::Arc;

use arc_swap::ArcSwap;
use strandline_metadata::config::BrokerConfig;
use strandline_security::ClientSecurity;
use strandline_security::jaas::JAAS_LOCATION;
use strandline_security::sasl::Mechanism;

use super::login_module::login_module;
use crate::config::{Settings, SettingsError, invalid};

/// The security of connections to other brokers, as the configuration says now.
pub type InterBroker = ArcSwap<ClientSecurity>;

/// `config` has its secrets.
pub fn inter_broker_security(
    settings: &Settings,
    config: &BrokerConfig,
) -> Result<Arc<ClientSecurity>, SettingsError> {
    let listener = (
        "inter.broker.listener.name",
        &*settings.inter_broker_listener,
    );
    client_of(
        settings,
        config,
        listener,
        "sasl.mechanism.inter.broker.protocol",
    )
}

/// The security of connections to controllers.
pub(super) fn controller_client_security(
    settings: &Settings,
    config: &BrokerConfig,
) -> Result<Arc<ClientSecurity>, SettingsError> {
    let listener = ("controller.listener.names", &*settings.controllers);
    client_of(
        settings,
        config,
        listener,
        "sasl.mechanism.controller.protocol",
    )
}

fn client_of(
    settings: &Settings,
    config: &BrokerConfig,
    (listener_key, listener): (&str, &str),
    mechanism_key: &str,
) -> Result<Arc<ClientSecurity>, SettingsError> {
    let protocol = settings.protocol(listener);
    let name = config
        .of_listener(listener, mechanism_key)
        .unwrap_or_default();
    let module = match Mechanism::from_name(name.trim()).filter(|_| protocol.has_sasl()) {
        Some(mechanism) => login_module(config, listener, mechanism)?,
        None => None,
    };
    let property = |key: &str| match key {
        "sasl.jaas.config" => Some(module.as_ref()?.to_text().expose().to_owned()),
        // The section KafkaClient is for tools.
        JAAS_LOCATION => None,
        _ => config.of_mechanism(listener, name.trim(), key),
    };
    let made = ClientSecurity::new(protocol, mechanism_key, &property);
    made.map(Arc::new)
        .map_err(|error| invalid(listener_key, format!("{listener}: {error}")))
}
