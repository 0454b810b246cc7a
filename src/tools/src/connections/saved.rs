//! The content of the connections file (`docs/FORMATS.md`), and the addresses that belong to a connection.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Outcome};

const FORMAT: u64 = 1;
const MAX_NAME_BYTES: usize = 64;

/// In place of a name, selects no connection.
#[doc(hidden)]
pub const NO_CONNECTION: &str = "none";

#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Kafka,
    Http,
}

#[doc(hidden)]
impl Protocol {
    pub fn option(self) -> &'static str {
        match self {
            Self::Kafka => "--bootstrap-server",
            Self::Http => "--http",
        }
    }

    pub const fn variable(self) -> &'static str {
        match self {
            Self::Kafka => crate::BOOTSTRAP_VARIABLE,
            Self::Http => "STRANDLINE_HTTP",
        }
    }

    /// The addresses of a list, each in one spelling. No name is resolved: DNS must not decide who gets a password.
    fn addresses(self, list: &str) -> impl Iterator<Item = String> {
        let all = list.split(',').map(str::trim);
        all.filter(|one| !one.is_empty()).map(move |one| {
            let one = one.to_ascii_lowercase();
            let (scheme, place) = one.split_once("://").unwrap_or(("http", &one));
            match self {
                // Kafka's clients ignore a listener name in front.
                Self::Kafka => place.to_owned(),
                Self::Http => format!("{scheme}://{}", place.trim_end_matches('/')),
            }
        })
    }

    fn check(self, list: &str) -> Outcome {
        let wrong = |reason: &str| Err(Failure::stderr(format!("{}: {reason}", self.option())));
        if list.contains('@') {
            return wrong("put the user and the password into --command-config");
        }
        if self.addresses(list).next().is_none() {
            return wrong("no address");
        }
        for address in self.addresses(list) {
            let place = address.strip_prefix("https://");
            let place = place.or(address.strip_prefix("http://"));
            let is_of_host = |c: char| c.is_alphanumeric() || "-._:[]%".contains(c);
            let parts = place.unwrap_or(&address).rsplit_once(':');
            if !parts.is_some_and(|(host, port)| {
                !host.is_empty() && host.chars().all(is_of_host) && port.parse::<u16>().is_ok()
            }) {
                return wrong(&format!(
                    "'{}' is not HOST:PORT, or several of them separated by commas",
                    list.escape_debug()
                ));
            }
        }
        Ok(())
    }
}

/// Unknown fields are rejected, because a rewrite of the file would drop them.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedConnection {
    pub name: String,
    pub bootstrap_server: Option<String>,
    pub http: Option<String>,
    pub command_config: Option<PathBuf>,
}

#[doc(hidden)]
impl SavedConnection {
    pub fn address(&self, protocol: Protocol) -> Option<&str> {
        match protocol {
            Protocol::Kafka => self.bootstrap_server.as_deref(),
            Protocol::Http => self.http.as_deref(),
        }
    }

    /// Whether every address of the list is one of this connection.
    pub fn has(&self, protocol: Protocol, list: &str) -> bool {
        let own = self.address(protocol).unwrap_or_default();
        let own: BTreeSet<_> = protocol.addresses(own).collect();
        let given: BTreeSet<_> = protocol.addresses(list).collect();
        !given.is_empty() && given.is_subset(&own)
    }

    pub fn check(&self) -> Outcome {
        let name = &self.name;
        let is_word = name.starts_with(char::is_alphanumeric)
            && name.len() <= MAX_NAME_BYTES
            && (name.chars()).all(|c| c.is_alphanumeric() || "-._".contains(c));
        if !is_word || name == NO_CONNECTION {
            return Err(Failure::stderr(format!(
                "'{}' cannot name a connection: use up to {MAX_NAME_BYTES} letters, digits, '-', '.' and '_', with a letter or digit first, and not '{NO_CONNECTION}'",
                name.escape_debug()
            )));
        }
        if self.bootstrap_server.is_none() && self.http.is_none() {
            return Err(Failure::stderr(
                "a connection needs --bootstrap-server, --http or both",
            ));
        }
        for protocol in [Protocol::Kafka, Protocol::Http] {
            self.address(protocol)
                .map_or(Ok(()), |list| protocol.check(list))?;
        }
        match &self.command_config {
            Some(path) if !path.is_absolute() => Err(Failure::stderr(format!(
                "--command-config: '{}' is not an absolute path",
                path.display()
            ))),
            _ => Ok(()),
        }
    }
}

#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedConnections {
    format: u64,
    pub current: Option<String>,
    pub connections: Vec<SavedConnection>,
}

impl Default for SavedConnections {
    fn default() -> Self {
        Self {
            format: FORMAT,
            current: None,
            connections: Vec::new(),
        }
    }
}

#[doc(hidden)]
impl SavedConnections {
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        #[derive(Deserialize)]
        #[serde(expecting = "an object")]
        struct Head {
            format: u64,
        }
        let corrupt = |reason: &dyn std::fmt::Display| {
            Failure::stderr(format!("{reason}; correct the file, or move it away"))
        };
        let Head { format } = serde_json::from_str(text).map_err(|e| corrupt(&e))?;
        if format != FORMAT {
            return Err(Failure::stderr(format!(
                "the file has format {format}, and this release reads only format {FORMAT}; use the release that wrote the file"
            )));
        }
        let saved: Self = serde_json::from_str(text).map_err(|e| corrupt(&e))?;
        let mut names = BTreeSet::new();
        for connection in &saved.connections {
            let name = connection.name.escape_debug();
            connection.check().map_err(|failure| {
                let reason = failure.stderr.unwrap_or_default();
                corrupt(&format!("connection {name}: {reason}"))
            })?;
            if !names.insert(&connection.name) {
                return Err(corrupt(&format!("two connections have the name {name}")));
            }
        }
        Ok(saved)
    }

    pub fn find(&self, name: &str) -> Result<&SavedConnection, Failure> {
        let found = self.connections.iter().find(|one| one.name == name);
        found.ok_or_else(|| {
            let names: Vec<_> = self.connections.iter().map(|one| &*one.name).collect();
            let known = if names.is_empty() {
                "`strandline connection add` saves one".to_owned()
            } else {
                format!("the saved ones are {}", names.join(", "))
            };
            Failure::stderr(format!(
                "no connection has the name '{}'; {known}",
                name.escape_debug()
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = r#"{"format":1,"current":"a","connections":[{"name":"a","bootstrap_server":"k1:9092,K2:9092","http":"https://k1:9644,k2:9644","command_config":"/a"}]}"#;

    #[test]
    fn format_1_is_read_and_written_unchanged() {
        let saved = SavedConnections::parse(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&saved).unwrap(), GOLDEN);
    }

    #[test]
    fn a_list_is_the_connections_own_only_if_each_of_its_addresses_is() {
        let saved = SavedConnections::parse(GOLDEN).unwrap();
        let has = |protocol, list| saved.find("a").unwrap().has(protocol, list);
        for own in ["k1:9092", "k2:9092, k1:9092,", "SASL_SSL://K1:9092"] {
            assert!(has(Protocol::Kafka, own), "{own}");
        }
        for other in ["", ",", "k1:9093", "k1:9092,k3:9092", "k1:9644", "xk1:9092"] {
            assert!(!has(Protocol::Kafka, other), "{other}");
        }
        for own in ["https://k1:9644/", "http://k2:9644", "k2:9644"] {
            assert!(has(Protocol::Http, own), "{own}");
        }
        for other in ["k1:9644", "http://k1:9644", "https://k1:9644@x:1"] {
            assert!(!has(Protocol::Http, other), "{other}");
        }
    }

    #[test]
    fn a_doubtful_file_is_rejected_with_the_reason() {
        for (from, to, reason) in [
            (r#""format":1"#, r#""format":2,"x":1"#, "has format 2"),
            (r#""http""#, r#""htpp""#, "unknown field `htpp`"),
            ("K2:9092", "k2", "is not HOST:PORT"),
            (",K2", " k2", "is not HOST:PORT"),
            ("https://", "ftp://", "is not HOST:PORT"),
            ("https://", "https://u:hunter2@", "put the user"),
            ("/a", "a", "not an absolute path"),
            (r#""name":"a""#, r#""name":"none""#, "cannot name"),
            ("}]", r#"},{"name":"a","http":"h:1"}]"#, "two connections"),
            ("}]", r#"},{"name":"b"}]"#, "connection b: "),
            ("]}", "", "line 1"),
        ] {
            let failure = SavedConnections::parse(&GOLDEN.replace(from, to)).unwrap_err();
            let text = failure.stderr.unwrap();
            assert!(text.contains(reason) && !text.contains("hunter2"), "{text}");
        }
    }
}
