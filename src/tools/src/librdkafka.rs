//! The security properties that librdkafka names differently from Java's clients, whose names the tools read.

use crate::properties::Properties;

const JAAS: &str = "sasl.jaas.config";

/// The name in librdkafka, and the one in Java.
const NAMES: [(&str, &str); 11] = [
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.username", JAAS),
    ("sasl.password", JAAS),
    ("sasl.oauthbearer.client.id", JAAS),
    ("sasl.oauthbearer.client.secret", JAAS),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.location", "ssl.keystore.location"),
    ("ssl.key.location", "ssl.keystore.location"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

pub(crate) fn java_name(key: &str) -> Option<&'static str> {
    let found = NAMES.iter().find(|(name, _)| *name == key);
    found.map(|(_, java)| *java)
}

/// Lists the properties that have only librdkafka's name, without their values. A file may serve both kinds of client.
pub(crate) fn explain(properties: &Properties) -> Option<String> {
    let has = |key: &str| properties.iter().any(|(name, _)| name == key);
    let mut lines = Vec::new();
    for (name, java) in NAMES.iter().filter(|(name, java)| has(name) && !has(java)) {
        lines.push(format!("\n  {name} -> {java}"));
    }
    if lines.is_empty() {
        return None;
    }
    if has("sasl.username") && !has(JAAS) {
        let is_scram = |(key, value): (&String, &String)| {
            key.starts_with("sasl.mechanism") && value.starts_with("SCRAM")
        };
        let module = if properties.iter().any(is_scram) {
            "scram.ScramLoginModule"
        } else {
            "plain.PlainLoginModule"
        };
        lines.push(format!(
            "\nWrite the user and the password in one line:\n  {JAAS}=org.apache.kafka.common.security.{module} required username=\"USER\" password=\"PASSWORD\";"
        ));
    }
    let file = properties.file().map(|path| path.display().to_string());
    Some(format!(
        "{} has librdkafka's names, and the tools read those of Java's clients:{}",
        file.as_deref().unwrap_or("The command line"),
        lines.concat()
    ))
}
