//! Settings that ask for protection which is not there: classes in Java. A server that ignored them would be
//! open to more clients than its file says, so they stop the start, and cannot be set at run time either.

use super::contradictions::Contradiction;
use super::layers::BrokerConfig;

/// When a key asks for protection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Asks {
    /// Any value but an empty one.
    Always,
    /// Any value but these classes of Kafka, whose behaviour is built in.
    Unless(&'static [&'static str]),
}

/// The key, when it asks for protection, and the part of security that is meant. A key of one listener
/// (`listener.name.….`) means the same as the key without that beginning.
const KEYS: &[(&str, Asks, &str)] = &[
    (
        "authorizer.class.name",
        Asks::Unless(&[AUTHORIZER]),
        CLASSES,
    ),
    (
        "principal.builder.class",
        Asks::Unless(&[PRINCIPALS]),
        CLASSES,
    ),
    ("ssl.engine.factory.class", Asks::Unless(&[ENGINE]), CLASSES),
    (
        "sasl.server.callback.handler.class",
        Asks::Unless(HANDLERS),
        CLASSES,
    ),
    (
        "sasl.oauthbearer.jwt.validator.class",
        Asks::Unless(VALIDATORS),
        CLASSES,
    ),
    ("security.providers", Asks::Always, CLASSES),
    ("create.topic.policy.class.name", Asks::Always, CLASSES),
    ("alter.config.policy.class.name", Asks::Always, CLASSES),
];
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PRINCIPALS: &str =
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
const ENGINE: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";
const CLASSES: &str = "Strandline loads no Java classes";
/// OAUTHBEARER needs no class here; Kafka's example has this one.
const TOKENS: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
const HANDLERS: &[&str] = &[
    TOKENS,
    // The name of Kafka 3.
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
];
const VALIDATORS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];

/// A key of one listener or of one of its mechanisms: `listener.name.internal.scram-sha-256.sasl.jaas.config`.
fn base_key(key: &str) -> &str {
    let Some(rest) = key.strip_prefix("listener.name.") else {
        return key;
    };
    let mut known = KEYS.iter().map(|(key, ..)| *key);
    known
        .find(|known| rest.strip_suffix(*known).is_some_and(|r| r.ends_with('.')))
        .unwrap_or(key)
}

/// Why a setting that asks for protection cannot be given; `None` where it asks for none.
pub fn reason_without_protection(key: &str, value: &str) -> Option<String> {
    let base = base_key(key);
    let (_, asks, part) = KEYS.iter().find(|(known, ..)| *known == base)?;
    let value = value.trim();
    let asked = match asks {
        Asks::Always => !value.is_empty(),
        Asks::Unless(built_in) => {
            !value.is_empty()
                && !built_in
                    .iter()
                    .any(|class| value.eq_ignore_ascii_case(class))
        }
    };
    asked.then(|| {
        format!(
            "{part}, so the server would be open to more clients than this says; remove the property if that is meant"
        )
    })
}

/// The settings of any layer that ask for protection.
pub(super) fn protections(config: &BrokerConfig, found: &mut Vec<Contradiction>) {
    let layers = [&config.file, &config.dynamic_default, &config.dynamic];
    for (key, value) in layers.into_iter().flatten() {
        if let Some(reason) = reason_without_protection(key, value) {
            found.push(Contradiction {
                keys: vec![key.clone()],
                reason,
            });
        }
    }
}

/// The rule in words, for the document.
pub(super) fn rules() -> impl Iterator<Item = String> {
    KEYS.iter()
        .map(|(key, asks, _)| match asks {
            Asks::Always => format!("`{key}`"),
            Asks::Unless(built_in) => {
                let names = built_in.iter().filter_map(|class| class.rsplit('.').next());
                let mut names: Vec<&str> = names.collect();
                names.dedup();
                format!("`{key}` other than Kafka's `{}`", names.join("` or `"))
            }
        })
        .map(|rule| format!("{rule}, also with a listener prefix: the protection is not supported"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::contradictions;
    use super::*;

    #[test]
    fn what_asks_for_protection_is_refused_in_every_layer_and_for_each_listener() {
        let asked = [
            ("authorizer.class.name", "com.example.Authorizer"),
            (
                "listener.name.internal.ssl.engine.factory.class",
                "com.example.Tls",
            ),
            (
                "listener.name.internal.plain.sasl.server.callback.handler.class",
                "com.example.Users",
            ),
        ];
        for (key, value) in asked {
            let layer = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let file = BrokerConfig {
                file: layer.clone(),
                ..BrokerConfig::default()
            };
            let dynamic = BrokerConfig {
                dynamic: layer.clone(),
                ..BrokerConfig::default()
            };
            let dynamic_default = BrokerConfig {
                dynamic_default: layer,
                ..BrokerConfig::default()
            };
            for config in [file, dynamic, dynamic_default] {
                let found = contradictions(&config);
                assert_eq!(found.len(), 1, "{key}={value}: {found:?}");
                assert_eq!(found[0].keys, [key]);
                assert!(found[0].reason.contains("open to more clients"));
            }
        }
    }

    #[test]
    fn what_asks_for_nothing_is_accepted() {
        let nothing = [
            ("authorizer.class.name", ""),
            ("authorizer.class.name", AUTHORIZER),
            ("super.users", "User:admin"),
            (
                "listener.name.a.oauthbearer.sasl.server.callback.handler.class",
                TOKENS,
            ),
            ("ssl.client.auth", "required"),
            ("listener.name.internal.sasl.enabled.mechanisms", "PLAIN"),
            ("log.dirs", "/data"),
        ];
        for (key, value) in nothing {
            assert_eq!(reason_without_protection(key, value), None, "{key}={value}");
        }
    }
}
