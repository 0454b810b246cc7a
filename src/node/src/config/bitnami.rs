//! The security settings that Bitnami's image derives from its own variables. Each is a default:
//! a property that is given wins. The image's default users and passwords are not provided.

use std::path::Path;

use strandline_metadata::config::BrokerConfig;
use strandline_security::SecurityProtocol;
use strandline_security::jaas::JAAS_LOCATION;

use super::environment::Environment;
use super::protocols::{controller_names, listener_protocols};

const CERTIFICATES: [&str; 2] = [
    "/opt/bitnami/kafka/config/certs",
    "/bitnami/kafka/config/certs",
];
const MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

/// Whether a variable is read here, and is no property.
pub(super) fn is_own_variable(name: &str) -> bool {
    let name = name.trim_start_matches("KAFKA_");
    name.starts_with("TLS_") && name.ends_with("_CLIENT_AUTH")
        || matches!(
            name,
            "TLS_TYPE"
                | "CERTIFICATE_PASSWORD"
                | "CLIENT_USERS"
                | "CLIENT_PASSWORDS"
                | "INTER_BROKER_USER"
                | "INTER_BROKER_PASSWORD"
                | "CONTROLLER_USER"
                | "CONTROLLER_PASSWORD"
        )
}

pub(super) fn defaults(environment: &Environment, given: &BrokerConfig) -> Vec<(String, String)> {
    let listeners = listener_protocols(given).unwrap_or_default();
    let mut found = Vec::new();
    if listeners.values().any(|protocol| protocol.has_tls()) {
        found.extend(stores(environment, given));
    }
    if listeners.values().any(|protocol| protocol.has_sasl()) {
        found.push(("sasl.enabled.mechanisms".into(), MECHANISMS.into()));
    }
    let has_logins = given.is_set(JAAS_LOCATION) || given.is_set("sasl.jaas.config");
    for (name, protocol) in listeners {
        let own = |key: &str| format!("listener.name.{}.{key}", name.to_lowercase());
        // As in Kafka, the value for all listeners does not concern SASL_SSL.
        let of_all =
            (protocol == SecurityProtocol::Ssl && !given.is_set("ssl.client.auth")).then(|| {
                environment
                    .get("KAFKA_TLS_CLIENT_AUTH")
                    .unwrap_or("required")
            });
        let client_auth = environment
            .get(&format!("KAFKA_TLS_{name}_CLIENT_AUTH"))
            .or(of_all);
        found.extend(client_auth.map(|value| (own("ssl.client.auth"), value.to_owned())));
        if protocol.has_sasl() && !has_logins {
            found.push((
                own("sasl.jaas.config"),
                login_module(environment, given, &name),
            ));
        }
    }
    found.retain(|(key, _)| !given.is_set(key));
    found
}

fn stores(environment: &Environment, given: &BrokerConfig) -> Vec<(String, String)> {
    let file = |name: &str| {
        let mut paths = CERTIFICATES
            .iter()
            .map(|directory| Path::new(directory).join(name));
        Some(paths.find(|path| path.is_file())?.display().to_string())
    };
    let content = |name: &str| Some(format!("${{file:{}}}", file(name)?));
    let is_pem = environment
        .get("KAFKA_TLS_TYPE")
        .is_some_and(|kind| kind.eq_ignore_ascii_case("pem"));
    let password = || {
        environment
            .get("KAFKA_CERTIFICATE_PASSWORD")
            .map(str::to_owned)
    };
    let mut found = vec![("ssl.key.password", password())];
    if !is_pem {
        found.extend([
            ("ssl.keystore.password", password()),
            ("ssl.truststore.password", password()),
        ]);
    }
    if !given.is_set("ssl.keystore.location") && !given.is_set("ssl.keystore.key") {
        if is_pem {
            found.push(("ssl.keystore.key", content("kafka.keystore.key")));
            found.push((
                "ssl.keystore.certificate.chain",
                content("kafka.keystore.pem"),
            ));
        } else {
            found.push(("ssl.keystore.location", file("kafka.keystore.jks")));
        }
    }
    if !given.is_set("ssl.truststore.certificates") {
        let name = if is_pem {
            "kafka.truststore.pem"
        } else {
            "kafka.truststore.jks"
        };
        found.push(("ssl.truststore.location", file(name)));
    }
    let found = found.into_iter();
    found
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect()
}

/// A controller listener knows the controllers' user. Other listeners know the clients, and the
/// inter-broker listener also the brokers' user.
fn login_module(environment: &Environment, given: &BrokerConfig, listener: &str) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
    let list = |variable| {
        let items = environment
            .get(variable)
            .unwrap_or_default()
            .split([',', ';', ' ']);
        items.filter(|item| !item.is_empty())
    };
    let is_controller = controller_names(given).iter().any(|name| name == listener);
    let inter_broker = given.get("inter.broker.listener.name");
    let role = if is_controller {
        Some("CONTROLLER")
    } else {
        inter_broker
            .is_none_or(|name| name.eq_ignore_ascii_case(listener))
            .then_some("INTER_BROKER")
    };
    let own = role.and_then(|role| {
        let variable = |name: &str| environment.get(&format!("KAFKA_{role}_{name}"));
        variable("USER").zip(variable("PASSWORD"))
    });
    let clients = list("KAFKA_CLIENT_USERS").zip(list("KAFKA_CLIENT_PASSWORDS"));
    let mut text = "PlainLoginModule required".to_owned();
    if let Some((user, password)) = own {
        text.push_str(&format!(
            " username={} password={}",
            quoted(user),
            quoted(password)
        ));
    }
    for (user, password) in clients.filter(|_| !is_controller).chain(own) {
        text.push_str(&format!(
            " {}={}",
            quoted(&format!("user_{user}")),
            quoted(password)
        ));
    }
    text + ";"
}
