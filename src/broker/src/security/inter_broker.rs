//! How this broker logs in at others: by the listener of `inter.broker.listener.name`.

use std::sync::Arc;

use arc_swap::ArcSwap;
use strandline_metadata::config::BrokerConfig;
use strandline_security::ClientSecurity;

use crate::settings::{Settings, SettingsError, with_secrets};

const MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";

/// The security of connections to other brokers, as the configuration says now.
pub(crate) type InterBroker = ArcSwap<ClientSecurity>;

pub(crate) fn inter_broker_security(
    settings: &Settings,
    config: &BrokerConfig,
) -> Result<Arc<ClientSecurity>, SettingsError> {
    let config = &with_secrets(config)?;
    let listener = &settings.inter_broker_listener;
    let mechanism = config.of_listener(listener, MECHANISM).unwrap_or_default();
    let property = |key: &str| config.of_mechanism(listener, mechanism.trim(), key);
    let protocol = settings.protocol(listener);
    let made = ClientSecurity::new(protocol, MECHANISM, &property);
    made.map(Arc::new).map_err(|error| SettingsError::Property {
        property: "inter.broker.listener.name".into(),
        reason: format!("{listener}: {error}"),
    })
}
