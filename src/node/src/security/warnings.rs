//! Security settings with which a server starts, but not as its operator expects.

use strandline_metadata::config::BrokerConfig;
use strandline_security::SecurityProtocol;
use strandline_security::jaas::JAAS_LOCATION;
use strandline_security::tls::WeaknessKind;

use super::has_authorizer;
use super::listener::read;
use super::plan::SecurityPlan;
use crate::config::{Settings, concerns, with_secrets};

/// Keys that restrict only listeners with TLS or SASL.
const NEED_A_PROTOCOL: [&str; 6] = [
    "ssl.client.auth",
    "strandline.ssl.crl.location",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.oauthbearer.jwks.endpoint.url",
    "connections.max.reauth.ms",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityWarning {
    pub text: String,
    /// `strandline check` fails: other nodes will refuse this node's certificate, or a listener is open by mistake.
    pub is_error: bool,
}

/// Reads the files that the settings name.
pub fn security_warnings(settings: &Settings) -> Vec<SecurityWarning> {
    // `check_security` reports a reference that cannot be resolved.
    let Ok(config) = with_secrets(&settings.file()) else {
        return Vec::new();
    };
    let mut listeners: Vec<&str> = settings.listeners.iter().map(|e| e.name.as_str()).collect();
    listeners.extend(settings.controller_listeners().map(|e| e.name.as_str()));
    if !settings.roles.controller {
        listeners.push(&settings.controllers);
    }
    let mut listeners: Vec<_> = listeners
        .into_iter()
        .map(|name| (name, settings.protocol(name)))
        .collect();
    listeners.push(("HTTP", settings.http_protocol));
    let texts = open_controller_listeners(settings, &config, &listeners)
        .chain(idle_keys(settings, &config, &listeners))
        .chain(certificates_beside_sasl(&config, &listeners))
        .chain(unknown_console_listeners(settings, &config))
        .chain(inter_broker_fault(settings));
    let mut found: Vec<_> = texts
        .map(|text| SecurityWarning {
            text,
            is_error: false,
        })
        .collect();
    found.extend(undeclared_controller_listener(settings, &config));
    for (name, _) in listeners.iter().filter(|(_, protocol)| protocol.has_tls()) {
        for warning in weak_certificates(settings, &config, name) {
            match found.iter_mut().find(|known| known.text == warning.text) {
                Some(known) => known.is_error |= warning.is_error,
                None => found.push(warning),
            }
        }
    }
    found
}

/// A client listener that has the name or the address of a controller listener.
fn undeclared_controller_listener(
    settings: &Settings,
    config: &BrokerConfig,
) -> Option<SecurityWarning> {
    const KEY: &str = "controller.listener.names";
    let has_names = config
        .get(KEY)
        .is_some_and(|names| !names.trim().is_empty());
    let voter = settings
        .voters
        .get(&settings.node_id)
        .filter(|_| !has_names);
    let listener = settings.listeners.iter().find(|listener| {
        listener.name == "CONTROLLER" && settings.controller_listener.is_none()
            || voter.is_some_and(|address| address.ends_with(&format!(":{}", listener.port)))
    })?;
    let name = &listener.name;
    Some(SecurityWarning {
        text: format!(
            "{KEY}: does not name {name}, so that listener serves Kafka clients, without the checks of a controller listener; set {KEY}={name}"
        ),
        is_error: true,
    })
}

fn unknown_console_listeners(settings: &Settings, config: &BrokerConfig) -> Vec<String> {
    const KEY: &str = "strandline.console.listeners";
    let named = config
        .get(KEY)
        .filter(|_| settings.roles.broker)
        .unwrap_or_default();
    let known = || {
        settings
            .listeners
            .iter()
            .map(|e| e.name.as_str())
            .chain(["HTTP", ""])
    };
    let unknown = named
        .split(',')
        .map(str::trim)
        .filter(|name| !known().any(|one| one.eq_ignore_ascii_case(name)));
    unknown
        .map(|name| format!("{KEY}: this broker has no listener {name} for clients"))
        .collect()
}

fn open_controller_listeners(
    settings: &Settings,
    config: &BrokerConfig,
    listeners: &[(&str, SecurityProtocol)],
) -> impl Iterator<Item = String> {
    let open = listeners.iter().filter(|(name, protocol)| {
        let is_controller = *name == settings.controllers || settings.is_controller_listener(name);
        is_controller && *protocol == SecurityProtocol::Plaintext && has_authorizer(config)
    });
    open.map(|(name, _)| {
        format!(
            "listener.security.protocol.map: INSECURE: the controller listener {name} is PLAINTEXT, so anybody who reaches it can \
             pose as a node and bypass the authorizer; see \"Securing the controllers\" in docs/SECURITY.md"
        )
    })
}

fn inter_broker_fault(settings: &Settings) -> Option<String> {
    let plan = SecurityPlan::build(settings, &settings.file()).ok()?;
    let fault = plan
        .inter_broker_fault()
        .filter(|_| settings.roles.broker)?;
    Some(fault.to_string())
}

/// Kafka applies `ssl.client.auth` without a prefix only to SSL listeners.
fn certificates_beside_sasl(
    config: &BrokerConfig,
    listeners: &[(&str, SecurityProtocol)],
) -> impl Iterator<Item = String> {
    const KEY: &str = "ssl.client.auth";
    let is_required = config
        .get(KEY)
        .is_some_and(|value| value.eq_ignore_ascii_case("required"));
    let affected = listeners.iter().filter(move |(name, protocol)| {
        is_required
            && *protocol == SecurityProtocol::SaslSsl
            && config.of_listener_alone(name, KEY).is_none()
    });
    affected.map(|(name, _)| {
        format!(
            "{KEY}: unlike in Kafka, the SASL_SSL listener {name} requires a certificate too; set listener.name.{}.{KEY} to none or required",
            name.to_lowercase()
        )
    })
}

fn idle_keys(
    settings: &Settings,
    config: &BrokerConfig,
    listeners: &[(&str, SecurityProtocol)],
) -> Vec<String> {
    let is_given = |key: &str| {
        config
            .file
            .get(key)
            .is_some_and(|value| !matches!(value.as_str(), "" | "none" | "0"))
    };
    let mut found = Vec::new();
    let mut note = |key: &str, reason: &str| found.push(format!("{key}: has no effect: {reason}"));
    for key in [
        "super.users",
        "allow.everyone.if.no.acl.found",
        "strandline.http.readers",
    ] {
        if is_given(key) && !has_authorizer(config) {
            note(
                key,
                "without authorizer.class.name every user may do everything",
            );
        }
    }
    // A controller may share its file with the brokers.
    for key in NEED_A_PROTOCOL
        .into_iter()
        .filter(|key| settings.roles.broker && is_given(key))
    {
        if !listeners
            .iter()
            .any(|(_, protocol)| concerns(key, *protocol))
        {
            note(
                key,
                if key.contains("ssl.") {
                    "no listener has TLS"
                } else {
                    "no listener has SASL"
                },
            );
        }
    }
    if is_given("sasl.jaas.config") && is_given(JAAS_LOCATION) {
        note(
            "sasl.jaas.config",
            "the sections of the JAAS file take precedence",
        );
    }
    found
}

fn weak_certificates(
    settings: &Settings,
    config: &BrokerConfig,
    listener: &str,
) -> Vec<SecurityWarning> {
    let is_between_nodes =
        listener == settings.inter_broker_listener || settings.is_controller_listener(listener);
    let algorithm = config.of_listener(listener, "ssl.endpoint.identification.algorithm");
    let checks_host = algorithm.is_some_and(|name| !name.trim().is_empty());
    let weaknesses = read(listener, config).map_or_default(|source| source.weaknesses());
    let warnings = weaknesses.into_iter().filter_map(|weakness| {
        let is_error = match weakness.kind {
            WeaknessKind::NoHostName if !checks_host => return None,
            WeaknessKind::NoHostName => is_between_nodes,
            WeaknessKind::Refused => true,
            WeaknessKind::Partial => false,
        };
        let text = weakness.finding.to_string();
        Some(SecurityWarning { text, is_error })
    });
    warnings.collect()
}
