//! Each client property takes effect, is rejected, or gets a warning.
//!
//! `data/client-properties.tsv` has every property of Kafka 4.3's clients: its name, its treatment, the
//! clients that the treatment is for, and for a `fixed` one the values that the tools behave like. A
//! property is `ignored` if it changes no record and no result, as a socket buffer does.

use strandline_security::jaas::JAAS_LOCATION;

use crate::failure::{Failure, warn};
use crate::properties::Properties;

const TABLE: &str = include_str!("../data/client-properties.tsv");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    Admin,
    Producer,
    Consumer,
    Share,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Applied,
    Warning(&'static str),
    Rejected,
}

pub fn review(properties: &Properties, kind: ClientKind) -> Result<(), Failure> {
    let protocol = properties
        .get("security.protocol")
        .unwrap_or_default()
        .to_uppercase();
    // `kafka-metadata-quorum add-controller` takes a controller's own file.
    let is_of_node = properties.get("process.roles").is_some();
    for (key, value) in properties.iter() {
        match verdict(key, value, kind, &protocol) {
            Verdict::Warning(reason) if !is_of_node => match crate::librdkafka::java_name(key) {
                Some(java) if properties.get(java).is_none() => warn(&format!(
                    "{key} {reason}: this name is librdkafka's, and Java's clients have {java}"
                )),
                _ => warn(&format!("{key} {reason}")),
            },
            Verdict::Rejected => {
                return Err(properties.error(key, &format!(
                    "{key}: the built-in tools do not support this value; remove it, or use Kafka's own tool"
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

fn verdict(key: &str, value: &str, kind: ClientKind, protocol: &str) -> Verdict {
    if key == JAAS_LOCATION || key.starts_with("config.providers.") {
        return Verdict::Applied;
    }
    let mut rows = TABLE.lines().map(|line| line.split('\t'));
    let Some(mut row) = rows.find_map(|mut row| (row.next() == Some(key)).then_some(row)) else {
        return Verdict::Warning("is not a client property, and has no effect");
    };
    if key.starts_with("ssl.") && !protocol.contains("SSL")
        || key.starts_with("sasl.") && !protocol.contains("SASL")
    {
        return Verdict::Warning("has no effect with this security.protocol");
    }
    if key == "partition.assignment.strategy" && kind == ClientKind::Consumer {
        return Verdict::Warning(
            "has no effect: this tool assigns by range, and cannot join a group that does not",
        );
    }
    let treatment = row.next();
    let name = format!("{kind:?}").to_lowercase();
    if !row
        .next()
        .is_some_and(|clients| clients.split(',').any(|client| client == name))
    {
        return Verdict::Warning("has no effect on this tool");
    }
    let value = value.trim();
    let fits = |pattern: &str| match pattern.split_once('*') {
        Some((start, end)) => value.starts_with(start) && value.ends_with(end),
        None => value.eq_ignore_ascii_case(pattern),
    };
    if treatment == Some("applied")
        || value.is_empty()
        || row.any(|values| values.split(' ').any(fits))
    {
        Verdict::Applied
    } else {
        Verdict::Rejected
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::properties::READ_KEYS;
    use crate::{client_settings, console_share_consumer};

    /// The keys that a tool's code asks for.
    fn read_by(kind: ClientKind) -> BTreeSet<String> {
        let mut properties = Properties::default();
        properties.set("bootstrap.servers", "localhost:1");
        READ_KEYS.take();
        let cluster = client_settings::cluster(None, &properties, "test", kind).unwrap();
        match kind {
            ClientKind::Admin => {}
            ClientKind::Producer => {
                drop(client_settings::producer(cluster, &properties, |_| {}).unwrap());
            }
            ClientKind::Consumer => {
                drop(client_settings::ConsumerSettings::new(&cluster, &properties).unwrap());
            }
            ClientKind::Share => {
                drop(console_share_consumer::ShareSettings::new(&properties).unwrap());
            }
        }
        READ_KEYS.take()
    }

    /// `tests/cli/secured.rs` has the properties of TLS and SASL.
    #[tokio::test]
    async fn a_property_is_called_applied_exactly_if_the_tool_reads_it() {
        for kind in [
            ClientKind::Admin,
            ClientKind::Producer,
            ClientKind::Consumer,
            ClientKind::Share,
        ] {
            let read = read_by(kind);
            for line in TABLE
                .lines()
                .filter(|line| !line.starts_with("ssl.") && !line.starts_with("sasl."))
            {
                let key = line.split('\t').next().unwrap();
                let is_applied = verdict(key, "other", kind, "") == Verdict::Applied;
                assert_eq!(is_applied, read.contains(key), "{kind:?} {key}");
            }
        }
    }

    #[test]
    fn a_property_that_would_change_the_result_is_rejected() {
        let of = |key, value, protocol| verdict(key, value, ClientKind::Producer, protocol);
        assert_eq!(of("partitioner.class", "a.B", ""), Verdict::Rejected);
        assert_eq!(of("partitioner.ignore.keys", "False", ""), Verdict::Applied);
        let handler = "sasl.login.callback.handler.class";
        assert_eq!(of(handler, "a.B", "SASL_SSL"), Verdict::Rejected);
        assert_eq!(
            of(handler, "org.apache.kafka.A", "SASL_SSL"),
            Verdict::Applied
        );
        for key in [handler, "group.id", "send.buffer.bytes", "lingr.ms"] {
            assert!(
                matches!(of(key, "a.B", "SSL"), Verdict::Warning(_)),
                "{key}"
            );
        }
    }
}
