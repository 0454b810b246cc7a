//! A JAAS file: sections such as `KafkaServer`, `internal.KafkaServer` and `KafkaClient`, each with login modules.

use std::collections::BTreeMap;
use std::path::Path;

use super::{JaasConfig, JaasError, Tokens};
use crate::files::read_limited;
use crate::sasl::Mechanism;

/// The property that stands for Java's `-Djava.security.auth.login.config`.
pub const JAAS_LOCATION: &str = "strandline.sasl.jaas.location";

/// The JAAS file that Java options such as `KAFKA_OPTS` name. The last mention counts, as in Java.
pub fn location_in_java_options(options: &str) -> Option<String> {
    let mut words = options.split_whitespace().rev();
    let value = words.find_map(|word| {
        let word = word.trim_matches(['"', '\'']);
        word.strip_prefix("-Djava.security.auth.login.config=")
    })?;
    let value = value.trim_start_matches('=').trim_matches(['"', '\'']);
    let path = value
        .strip_prefix("file://")
        .or(value.strip_prefix("file:"));
    Some(path.unwrap_or(value).to_owned())
}

/// Login modules by section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JaasFile(BTreeMap<String, Vec<JaasConfig>>);

impl JaasFile {
    /// The error has the path and a line number, and none of the file's text.
    pub fn read(path: &Path) -> Result<Self, String> {
        let failed = |reason: String| format!("{}: {reason}", path.display());
        let bytes = read_limited(path).map_err(failed)?;
        let text = String::from_utf8(bytes).map_err(|_| failed("the file is not UTF-8".into()))?;
        let text = text
            .trim_start_matches('\u{feff}')
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        Self::parse(&text).map_err(|JaasError { at, expected }| {
            let before = text.chars().take(at.saturating_sub(1));
            let line = before.filter(|c| *c == '\n').count() + 1;
            failed(format!("line {line}: expected {expected}"))
        })
    }

    /// The login module of a listener's mechanism.
    pub fn of_server(&self, listener: &str, mechanism: Mechanism) -> Option<JaasConfig> {
        let own = self
            .0
            .get(&format!("{}.KafkaServer", listener.to_lowercase()));
        module_of(own.or(self.0.get("KafkaServer"))?, mechanism)
    }

    pub fn of_client(&self, mechanism: Mechanism) -> Option<JaasConfig> {
        module_of(self.0.get("KafkaClient")?, mechanism)
    }

    fn parse(text: &str) -> Result<Self, JaasError> {
        let mut tokens = Tokens { text, at: 0 };
        let mut sections = BTreeMap::new();
        tokens.skip_space();
        while !tokens.rest().is_empty() {
            let ends = |c: char| c.is_whitespace() || c == '{';
            let name = tokens.rest().split(ends).next().unwrap_or_default();
            if sections.contains_key(name) {
                return Err(tokens.error("each section only once"));
            }
            tokens.at += name.len();
            if !tokens.takes('{') {
                return Err(tokens.error("a section name and {"));
            }
            let mut modules = Vec::new();
            while !tokens.takes('}') {
                let module = JaasConfig::read(&mut tokens)?;
                // Java would substitute a system property. The text itself must not become a password.
                if module
                    .options
                    .values()
                    .any(|value| value.expose().contains("${"))
                {
                    return Err(tokens
                        .error("values without ${…}, which is not substituted in a JAAS file"));
                }
                modules.push(module);
            }
            if !tokens.takes(';') {
                return Err(tokens.error("; after }"));
            }
            sections.insert(name.to_owned(), modules);
            tokens.skip_space();
        }
        Ok(Self(sections))
    }
}

/// The options of a section's modules for one mechanism; the first module that has an option wins.
/// Kafka also authenticates with the `username` and `password` of another mechanism's module, but takes no users from it.
fn module_of(section: &[JaasConfig], mechanism: Mechanism) -> Option<JaasConfig> {
    let class = match mechanism {
        Mechanism::Plain => "PlainLoginModule",
        Mechanism::Scram(_) => "ScramLoginModule",
        Mechanism::Bearer => "OAuthBearerLoginModule",
    };
    let own = section
        .iter()
        .filter(|config| config.module == class)
        .cloned();
    let others = section.iter().cloned().map(|mut config| {
        config.retain(|name, _| matches!(name, "username" | "password"));
        config
    });
    own.chain(others).reduce(|mut first, next| {
        first.complete_with(next);
        first
    })
}

#[cfg(test)]
mod tests {
    use strandline_types::scram::ScramMechanism;

    use super::*;

    const FILE: &str = r#"
        // A comment
        KafkaServer {
            a.ScramLoginModule required username="scram" password="s" user_mallory="m";
            a.PlainLoginModule required /* another */ username="plain" password="p"
                // user_removed="r"
                user_alice="http://a";
        };
        inside.KafkaServer{a.PlainLoginModule required user_bob="b";};
        KafkaClient { a.PlainLoginModule required username="alice" password="a"; };
    "#;

    #[test]
    fn a_listener_has_its_own_section_and_a_mechanism_its_own_module() {
        let file = JaasFile::parse(FILE).unwrap();
        let users = |listener: &str| -> Vec<String> {
            let module = file.of_server(listener, Mechanism::Plain).unwrap();
            module
                .options_with("user_")
                .map(|(name, _)| name.to_owned())
                .collect()
        };
        assert_eq!(users("OUTSIDE"), ["alice"]);
        assert_eq!(users("INSIDE"), ["bob"]);
        let name = |module: Option<JaasConfig>| {
            module
                .unwrap()
                .option("username")
                .unwrap()
                .expose()
                .to_owned()
        };
        assert_eq!(name(file.of_server("X", Mechanism::Plain)), "plain");
        assert_eq!(
            name(file.of_server("X", Mechanism::Scram(ScramMechanism::Sha512))),
            "scram"
        );
        assert_eq!(name(file.of_client(Mechanism::Plain)), "alice");
    }

    #[test]
    fn a_truncated_file_is_an_error_or_ends_after_a_section() {
        for end in 0..FILE.len() {
            if let Ok(file) = JaasFile::parse(&FILE[..end]) {
                assert!(
                    file.0.is_empty() || FILE[..end].trim_end().ends_with("};"),
                    "{end}"
                );
            }
        }
        assert!(JaasFile::parse(r#"A { M required password="${p}"; };"#).is_err());
    }

    #[test]
    fn java_options_name_the_file() {
        for options in [
            "-Xmx1g -Djava.security.auth.login.config=/a/b",
            "\"-Djava.security.auth.login.config==/a/b\" -Dx=y",
            "-Djava.security.auth.login.config=/c -Djava.security.auth.login.config=file:///a/b",
        ] {
            assert_eq!(location_in_java_options(options).as_deref(), Some("/a/b"));
        }
        assert_eq!(location_in_java_options("-Xmx1g"), None);
    }
}
