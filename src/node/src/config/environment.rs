//! Environment variables as properties: those of the `apache/kafka` image and of Bitnami's image,
//! and the JAAS file that `KAFKA_OPTS` names.

use std::collections::BTreeMap;
use std::path::Path;

use strandline_metadata::config::{broker_def, broker_or_listener_def};
use strandline_security::jaas::{JAAS_LOCATION, location_in_java_options};

use super::Properties;
use super::bitnami;

/// The `apache/kafka` image looks for key stores and password files here.
const SECRETS: &str = "/etc/kafka/secrets";
/// Variables that name a file in [`SECRETS`], with the property for its path.
const STORES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
/// The same, with the property for its content.
const PASSWORDS: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    (
        "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
        "ssl.truststore.password",
    ),
];

/// Whether Kubernetes has set the variable for a service whose name begins with `kafka`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_port = |word: &str| word.parse::<u16>().is_ok();
    let has_scheme = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|s| value.starts_with(s));
    match words[..] {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT"] if has_scheme => true,
        [.., "PORT", port, "TCP" | "UDP" | "SCTP"]
        | [
            ..,
            "PORT",
            port,
            "TCP" | "UDP" | "SCTP",
            "PROTO" | "PORT" | "ADDR",
        ] => is_port(port),
        // The name of the port may follow.
        _ => is_port(value) && words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]),
    }
}

/// The variables that begin with `KAFKA_`.
pub(super) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables = variables.into_iter();
        Self(
            variables
                .filter(|(name, value)| name.starts_with("KAFKA_") && !is_service_link(name, value))
                .collect(),
        )
    }

    /// A variable that is not empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }

    fn is_bitnami(&self) -> bool {
        self.0.keys().any(|name| name.starts_with("KAFKA_CFG_"))
    }

    /// In ascending order of precedence.
    pub fn properties(&self) -> Vec<(String, String)> {
        let mut found = Vec::new();
        let jaas = self.get("KAFKA_OPTS").and_then(location_in_java_options);
        found.extend(jaas.map(|path| (JAAS_LOCATION.to_owned(), path)));
        let is_bitnami = self.is_bitnami();
        let (prefixed, plain): (Vec<_>, Vec<_>) = self
            .0
            .iter()
            .partition(|(name, _)| name.starts_with("KAFKA_CFG_"));
        for (name, value) in plain.into_iter().chain(prefixed) {
            let names_a_file = STORES
                .iter()
                .chain(&PASSWORDS)
                .any(|(known, _)| known == name);
            if names_a_file || is_bitnami && bitnami::is_own_variable(name) {
                continue;
            }
            // The image's own switches, such as KAFKA_OPTS, are no properties.
            let key =
                key_of_variable(name).filter(|key| broker_def(key).is_some() || key.contains('.'));
            found.extend(key.map(|key| (key, value.clone())));
        }
        let path = |variable| {
            Some(
                Path::new(SECRETS)
                    .join(self.get(variable)?)
                    .display()
                    .to_string(),
            )
        };
        for (variable, key) in STORES {
            found.extend(path(variable).map(|path| (key.to_owned(), path)));
        }
        for (variable, key) in PASSWORDS {
            found.extend(path(variable).map(|path| (key.to_owned(), format!("${{file:{path}}}"))));
        }
        found
    }

    /// The properties that Bitnami's entry point would add to `given`.
    pub fn bitnami_defaults(&self, given: &Properties) -> Vec<(String, String)> {
        if self.is_bitnami() {
            bitnami::defaults(self, &given.to_config())
        } else {
            Vec::new()
        }
    }

    pub fn warnings(&self) -> Vec<String> {
        let mechanisms = self.get("KAFKA_CFG_SASL_ENABLED_MECHANISMS");
        let has_scram = mechanisms.is_none_or(|names| names.contains("SCRAM"));
        let has_users = self.is_bitnami() && self.get("KAFKA_CLIENT_USERS").is_some();
        let warning = "KAFKA_CLIENT_USERS: has no effect on SCRAM, only on PLAIN: add users of SCRAM with kafka-storage format --add-scram or kafka-configs";
        (has_users && has_scram)
            .then(|| warning.to_owned())
            .into_iter()
            .collect()
    }
}

/// `KAFKA_LOG_DIRS` → `log.dirs`, as the `apache/kafka` image maps: `___` is `-`, `__` is `_`, `_` is `.`.
/// Bitnami's `KAFKA_CFG_LOG_DIRS` is the same key.
pub fn key_of_variable(name: &str) -> Option<String> {
    let rest = name
        .strip_prefix("KAFKA_CFG_")
        .or(name.strip_prefix("KAFKA_"))?;
    let key = rest
        .to_lowercase()
        .replace("___", "-")
        .replace("__", "\u{1}")
        .replace('_', ".");
    let key = key.replace('\u{1}', "_");
    // Bitnami's image writes the listeners SASL_SSL and SASL_PLAINTEXT with one underscore.
    let joined = key
        .replacen("listener.name.sasl.ssl.", "listener.name.sasl_ssl.", 1)
        .replacen(
            "listener.name.sasl.plaintext.",
            "listener.name.sasl_plaintext.",
            1,
        );
    Some(if broker_or_listener_def(&joined).is_some() {
        joined
    } else {
        key
    })
}
