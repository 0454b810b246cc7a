//! Decides for each key whether it takes effect, is reported, or is refused. Ignoring a key is an
//! error if the key would have restricted access. The file and dynamic changes share these rules.

use strandline_metadata::config::{
    BrokerConfig, broker_def, nearest_broker_key, reason_without_effect, reason_without_protection,
    without_listener,
};
use strandline_security::SecurityProtocol;
use strandline_security::references::Providers;
use strandline_types::redact_url;

use super::link::{self, of_link};
use super::protocols::{listener_protocols, protocol_map};
use super::secrets::providers;
use super::store::of_other_store;
use super::{SettingsError, invalid};

/// Beginnings of keys that Kafka hands on to plug-ins and clients, and why they change nothing here.
const HANDED_ON: &[(&str, &str)] = &[
    ("rsm.config.", BUILT_IN),
    ("rlmm.config.", BUILT_IN),
    ("producer.", A_CLIENTS),
    ("consumer.", A_CLIENTS),
];
const BUILT_IN: &str = "tiered storage is built in (strandline.remote.store.url)";
const A_CLIENTS: &str = "a client's property";

/// Keys whose absence admits more clients.
const RESTRICTING: [&str; 13] = [
    "authorizer.class.name",
    "connections.max.reauth.ms",
    "listener.security.protocol.map",
    "sasl.enabled.mechanisms",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.server.callback.handler.class",
    "ssl.client.auth",
    "strandline.console.enable",
    "strandline.console.listeners",
    "strandline.http.security.protocol",
    "strandline.ssl.crl.location",
];

/// The listener in a key such as `listener.name.internal.ssl.client.auth`.
pub fn listener_of(key: &str) -> Option<&str> {
    Some(key.strip_prefix("listener.name.")?.split_once('.')?.0)
}

/// Whether a key of TLS or SASL concerns a listener with this protocol.
pub fn concerns(key: &str, protocol: SecurityProtocol) -> bool {
    if key.starts_with("ssl.") || key.starts_with("strandline.ssl.") {
        protocol.has_tls()
    } else if key.starts_with("sasl.") || key == "connections.max.reauth.ms" {
        protocol.has_sasl()
    } else {
        true
    }
}

fn fits_one_listener(key: &str) -> bool {
    let families = ["ssl.", "sasl.", "strandline.ssl."];
    families.iter().any(|family| key.starts_with(family))
        || matches!(
            key,
            "connections.max.reauth.ms"
                | "connection.failed.authentication.delay.ms"
                | "max.connections"
                | "max.connection.creation.rate"
        )
}

fn fits_one_mechanism(key: &str) -> bool {
    let of_listener = ["sasl.enabled.", "sasl.mechanism.", "sasl.server.max."];
    key == "connections.max.reauth.ms"
        || key.starts_with("sasl.") && !of_listener.iter().any(|family| key.starts_with(family))
}

/// The restricting key that `key` is, ends with, or misspells, unless the value restricts nothing.
fn restriction(key: &str, value: &str) -> Option<&'static str> {
    if matches!(value.trim(), "" | "none" | "0") {
        return None;
    }
    let key = key.to_lowercase();
    let own = without_listener(&key).unwrap_or(&key);
    let nearest = nearest_broker_key(own);
    // Without a listener, a prefix may address a plug-in, as in `confluent.metrics.reporter.`.
    let is_of_listener = key.starts_with("listener");
    let mut all = RESTRICTING.into_iter();
    all.find(|known| {
        nearest == Some(known)
            || own.starts_with(known)
            || known
                .rsplit_once('.')
                .is_some_and(|(start, _)| start == own)
            || is_of_listener && key.ends_with(known)
    })
}

/// Kafka needs the type of a store that is not JKS. Here each of these is read without it.
fn is_known_store_type(key: &str, value: &str) -> bool {
    matches!(key, "ssl.keystore.type" | "ssl.truststore.type")
        && ["JKS", "PKCS12", "PEM"].contains(&&*value.to_uppercase())
}

pub struct KeyReview<'a> {
    config: &'a BrokerConfig,
    providers: Providers,
    /// In lower case, with the controllers' listeners and the HTTP listener.
    listeners: Vec<(String, SecurityProtocol)>,
    /// Names in `listener.security.protocol.map`: other nodes may have these listeners.
    mapped: Vec<String>,
}

impl<'a> KeyReview<'a> {
    pub fn new(config: &'a BrokerConfig) -> Result<Self, SettingsError> {
        // `Settings::resolve` reports a malformed list.
        let listeners = listener_protocols(config).unwrap_or_default().into_iter();
        let mut listeners: Vec<_> = listeners
            .map(|(name, p)| (name.to_lowercase(), p))
            .collect();
        let http = config
            .get("strandline.http.security.protocol")
            .unwrap_or_default();
        listeners.push((
            "http".into(),
            SecurityProtocol::from_name(&http).unwrap_or_default(),
        ));
        let mapped = protocol_map(config).unwrap_or_default().into_keys();
        Ok(Self {
            config,
            providers: providers(&config.file)?,
            listeners,
            mapped: mapped.map(|name| name.to_lowercase()).collect(),
        })
    }

    /// The warning about a key, if it has no effect.
    pub fn of(&self, key: &str, value: &str) -> Result<Option<String>, SettingsError> {
        if let Some(reason) = reason_without_protection(key, value) {
            return Err(invalid(key, reason));
        }
        if of_link(key).is_some() {
            return Ok(None);
        } else if key.starts_with(link::PREFIX) {
            let reason = "must be strandline.link.NAME.PROPERTY, with a name of lower-case letters, digits and hyphens, and \
                bootstrap.servers, max.bytes.per.second, security.protocol, ssl.* or sasl.*";
            return Err(invalid(key, reason));
        }
        let own = without_listener(key);
        let store = of_other_store(key).map(|(_, same)| same);
        let def = broker_def(own.or(store.as_deref()).unwrap_or(key));
        // A reference may stand for a secret that is longer than any other value.
        if let Some(def) = def.filter(|def| !def.is_sensitive()) {
            def.validate(value).map_err(|reason| invalid(key, reason))?;
        }
        if store.as_deref().unwrap_or(key) == "strandline.remote.store.endpoint"
            && redact_url(value).contains("[hidden]@")
        {
            return Ok(Some(format!(
                "{key}: a login in the URL is ignored; use access.key.id and secret.access.key"
            )));
        }
        if is_known_store_type(own.unwrap_or(key), value) {
            return Ok(None);
        }
        let reason = match (def, own) {
            (Some(_), Some(own)) => self.of_listener_key(key, own, value)?,
            (Some(_), None) => reason_without_effect(key).map(str::to_owned),
            (None, _) => return self.of_unknown_key(key, value),
        };
        Ok(reason.map(|reason| format!("{key}: has no effect: {reason}")))
    }

    fn of_unknown_key(&self, key: &str, value: &str) -> Result<Option<String>, SettingsError> {
        let warning = if self.providers.is_configured_by(key) {
            return Ok(None);
        } else if key == "zookeeper.connect" {
            "Strandline has no ZooKeeper; the metadata quorum is built in (process.roles, controller.quorum.voters)".to_owned()
        } else if let Some((_, reason)) = HANDED_ON.iter().find(|(p, _)| key.starts_with(p)) {
            format!("has no effect: {reason}")
        } else if let Some(meant) = restriction(key, value) {
            return Err(left_open(
                key,
                &format!("unknown property; did you mean {meant}?"),
            ));
        } else {
            let nearest = nearest_broker_key(without_listener(key).unwrap_or(key));
            // A missing backslash turns the next line of a key or a password into a name.
            if nearest.is_none()
                && (!key.contains('.') || value.is_empty())
                && key.contains(|c: char| !c.is_ascii_lowercase() && c != '.')
            {
                return Ok(Some("a line that sets no known property is ignored; the line before it may lack a backslash".to_owned()));
            }
            let hint = nearest.map(|k| format!("; did you mean {k}?"));
            format!("unknown property, ignored{}", hint.unwrap_or_default())
        };
        Ok(Some(format!("{key}: {warning}")))
    }

    /// Why a known key with a listener's prefix has no effect.
    fn of_listener_key(
        &self,
        key: &str,
        own: &str,
        value: &str,
    ) -> Result<Option<String>, SettingsError> {
        let listener = listener_of(key).unwrap_or_default();
        let has_mechanism = key != format!("listener.name.{listener}.{own}");
        let protocol = self.listeners.iter().find(|(name, _)| name == listener);
        let restricts = restriction(key, value).is_some();
        let (reason, leaves_open) = if !fits_one_listener(own) {
            let reason = "only settings of TLS and SASL, max.connections and max.connection.creation.rate can be those of a single listener";
            (reason.to_owned(), restricts)
        } else if has_mechanism && !fits_one_mechanism(own) {
            (
                format!("{own} belongs to a listener, not to a mechanism"),
                restricts,
            )
        } else if has_mechanism
            && own.starts_with("sasl.oauthbearer.")
            && key != format!("listener.name.{listener}.oauthbearer.{own}")
        {
            (format!("{own} belongs to OAUTHBEARER"), restricts)
        } else if let Some(reason) = reason_without_effect(own) {
            (reason.to_owned(), false)
        } else if let Some((_, protocol)) = protocol {
            if concerns(own, *protocol) {
                return Ok(None);
            }
            (format!("the listener's protocol is {protocol}"), false)
        } else if self.mapped.iter().any(|name| name == listener) {
            if self.config.get("process.roles").as_deref() == Some("controller") {
                return Ok(None);
            }
            (format!("this node has no listener {listener}"), false)
        } else {
            let lacks_it = |(name, protocol): &(String, SecurityProtocol)| {
                concerns(own, *protocol)
                    && self.config.of_listener(name, own).as_deref() != Some(value)
            };
            let reason = format!("no listener is named {listener}");
            (reason, restricts && self.listeners.iter().any(lacks_it))
        };
        if leaves_open {
            return Err(left_open(key, &format!("{reason}.")));
        }
        Ok(Some(reason))
    }
}

fn left_open(key: &str, reason: &str) -> SettingsError {
    invalid(
        key,
        format!("{reason} Ignoring it would leave the server open to more clients than this says"),
    )
}
