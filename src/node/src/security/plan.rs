//! The TLS and SASL of a broker, built from one configuration and not applied yet.

use std::sync::Arc;

use strandline_metadata::config::BrokerConfig;
use strandline_security::ClientSecurity;
use strandline_security::references::has_reference;
use strandline_security::sasl::Mechanism;

use super::dynamic::is_security_key;
use super::{ListenerSecurity, controllers, inter_broker_security};
use crate::config::{Settings, SettingsError, invalid, with_secrets};

pub struct SecurityPlan {
    /// With the configuration's listeners.
    pub settings: Settings,
    /// In the order of `settings.listeners`.
    pub listeners: Vec<Arc<ListenerSecurity>>,
    pub http: Arc<ListenerSecurity>,
    pub inter_broker: Arc<ClientSecurity>,
    /// With its secrets.
    pub config: BrokerConfig,
}

impl SecurityPlan {
    /// Resolves references, validates, and reads every file. An error names the property at fault.
    pub fn build(settings: &Settings, config: &BrokerConfig) -> Result<Self, SettingsError> {
        let config = resolved(config)?;
        controllers::check_dynamic(settings, &config)?;
        let settings = settings.with_listeners(&config)?;
        let secure =
            |name: &str, protocol| ListenerSecurity::new(name, protocol, &config).map(Arc::new);
        let listeners = settings.listeners.iter();
        let listeners =
            listeners.map(|endpoint| secure(&endpoint.name, settings.protocol(&endpoint.name)));
        Ok(Self {
            listeners: listeners.collect::<Result<_, _>>()?,
            http: secure("HTTP", settings.http_protocol)?,
            inter_broker: inter_broker_security(&settings, &config)?,
            settings,
            config,
        })
    }

    /// Fails if one of the `open` listeners cannot take over its new certificate.
    pub fn check_replaces(&self, open: &[Arc<ListenerSecurity>]) -> Result<(), SettingsError> {
        for next in self.listeners.iter().chain([&self.http]) {
            let current = open
                .iter()
                .find(|l| l.name == next.name && l.protocol == next.protocol);
            if let Some(reason) = current.and_then(|current| current.refuses(next, &self.config)) {
                let reason = format!(
                    "the certificate cannot replace the one in use: {reason} (listener {})",
                    next.name
                );
                return Err(invalid("ssl.keystore.location", reason));
            }
        }
        Ok(())
    }

    /// Why brokers with this configuration could not connect to each other.
    pub fn inter_broker_fault(&self) -> Option<SettingsError> {
        let name = &self.settings.inter_broker_listener;
        let listener = self.listeners.iter().find(|l| *l.name == **name)?;
        let key = "sasl.mechanism.inter.broker.protocol";
        let mechanism = self.config.of_listener(name, key).unwrap_or_default();
        let enabled = &listener.sasl().mechanisms;
        if listener.protocol.has_sasl() && enabled.iter().all(|m| m.name() != mechanism.trim()) {
            let reason = format!(
                "{mechanism} must be in sasl.enabled.mechanisms of the inter-broker listener {name}"
            );
            return Some(invalid(key, reason));
        }
        if let Some(login) = self.inter_broker.password_login()
            && mechanism.trim() == Mechanism::Plain.name()
            && !listener.sasl().accepts_plain(&login.user, &login.password)
        {
            let reason = format!(
                "the inter-broker listener {name} would refuse the brokers' own username and password: add them as user_NAME"
            );
            return Some(invalid("sasl.jaas.config", reason));
        }
        let (server, client) = (listener.tls()?, self.inter_broker.tls()?);
        (!client.trusts(&server)).then(|| {
            let reason =
                format!("it does not trust the certificate of the inter-broker listener {name}");
            invalid("ssl.truststore.location", reason)
        })
    }
}

/// [`with_secrets`], unless a dynamic value has a reference, whose text must not become a password.
pub fn resolved(config: &BrokerConfig) -> Result<BrokerConfig, SettingsError> {
    let mut dynamic = config.dynamic.iter();
    match dynamic.find(|(key, value)| is_security_key(key) && has_reference(value)) {
        Some((key, _)) => Err(reference_error(key)),
        None => with_secrets(config),
    }
}

pub(super) fn reference_error(key: &str) -> SettingsError {
    invalid(
        key,
        "references such as ${file:…} are resolved only in the properties file; give the value itself",
    )
}
