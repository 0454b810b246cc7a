//! The demands of this broker on its clients, and how it proves itself to other brokers.
//!
//! [`ListenerSecurity`] is one listener's TLS and SASL; the state of a login belongs to its connection (`connection/login.rs`).
//! [`Authorization`] holds the authorizer, which the table of APIs asks.

mod audit;
mod authorization;
mod follow;
mod inter_broker;
mod links;
mod listener;
mod sasl;
mod token_keys;

pub(crate) use audit::{Audit, Event, flush_audit, write_audit};
pub(crate) use authorization::{Authorization, has_authorizer};
pub(crate) use follow::follow_security;
pub(crate) use inter_broker::{InterBroker, inter_broker_security};
pub(crate) use links::{follow_links, link_security};
pub(crate) use listener::{ListenerSecurity, secure_all, secure_http};
pub(crate) use sasl::{SaslSettings, Users};
pub(crate) use token_keys::{follow_keys, read_first_keys};

use strandline_metadata::config::BrokerConfig;
use strandline_security::Secret;
use strandline_security::delegation::TokenSecret;

use crate::settings::{Settings, SettingsError, with_secrets};

/// The secret of delegation tokens, where `delegation.token.secret.key` switches them on.
pub(crate) fn token_secret(config: &BrokerConfig) -> Result<Option<TokenSecret>, SettingsError> {
    let secret = with_secrets(config)?.get("delegation.token.secret.key");
    let secret = secret.filter(|secret| !secret.trim().is_empty());
    Ok(secret.map(|secret| TokenSecret::new(&Secret::new(secret))))
}

/// Whether a server could start with these settings of TLS and SASL: reads the files that they name.
pub fn check_security(settings: &Settings) -> Result<(), SettingsError> {
    let config = &settings.file();
    secure_all(settings, config)?;
    secure_http(settings, config)?;
    inter_broker_security(settings, config)?;
    link_security(settings, config)?;
    token_secret(config)?;
    Audit::of(config)?;
    Ok(())
}
