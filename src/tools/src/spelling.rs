//! The spellings of options that Kafka's parsers accept, and the options of Kafka's tools that these reject.

use std::collections::BTreeSet;
use std::ffi::OsString;

/// The tool, Kafka's spelling, and the option that it means.
const SYNONYMS: [(&str, &str, &str); 5] = [
    ("kafka-cluster", "--config", "--command-config"),
    ("kafka-cluster", "-c", "--command-config"),
    ("kafka-cluster", "-b", "--bootstrap-server"),
    ("kafka-cluster", "-i", "--id"),
    (
        "kafka-leader-election",
        "--admin.config",
        "--command-config",
    ),
];

const KAFKAS_OWN: &str = "is not supported; use Kafka's own tool";

/// The option, and the rest of the error.
const REJECTED: [(&str, &str); 15] = [
    (
        "--zookeeper",
        "is not an option any more: use --bootstrap-server HOST:PORT of any broker (ZooKeeper is gone since Kafka 4.0)",
    ),
    (
        "--new-consumer",
        "is not an option any more: use nothing: there is only one consumer",
    ),
    (
        "--delete-config",
        "is not an option any more: use kafka-configs --alter --delete-config",
    ),
    (
        "--bootstrap-controller",
        "is not supported: use --bootstrap-server HOST:PORT of any broker",
    ),
    (
        "--metadata",
        "is not supported: use --release-version, or --feature metadata.version=LEVEL",
    ),
    (
        "--node-id",
        "is not supported: `strandline upgrade status` shows every node",
    ),
    (
        "--partition-size-limit-per-response",
        "is not supported: the tool reads all partitions at once",
    ),
    (
        "--cluster-metadata-decoder",
        "is not supported: the metadata log has another format than Kafka's",
    ),
    (
        "--remote-log-metadata-decoder",
        "is not supported: the quorum has the metadata of remote segments",
    ),
    (
        "--share-group-state-decoder",
        "is not supported: use kafka-share-groups --describe",
    ),
    ("--index-sanity-check", KAFKAS_OWN),
    ("--verify-index-only", KAFKAS_OWN),
    ("--max-message-size", KAFKAS_OWN),
    ("--key-decoder-class", KAFKAS_OWN),
    ("--value-decoder-class", KAFKAS_OWN),
];

/// The long options of a command and its subcommands.
fn long_options(command: &clap::Command) -> Vec<&str> {
    let own = command.get_arguments().flat_map(|argument| {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        argument.get_long().into_iter().chain(aliases)
    });
    let inner = command.get_subcommands().flat_map(long_options);
    own.chain(inner).chain(["help", "version"]).collect()
}

/// `--c`, `--co` and `--con` keep the meaning that they have in Kafka's tool, which lacks `--connection`.
fn kafkas_abbreviation<'a>(command: &'a clap::Command, word: &str) -> Option<&'a str> {
    if word.is_empty() || !"con".starts_with(word) {
        return None;
    }
    let commands = std::iter::once(command).chain(command.get_subcommands());
    let meant = commands
        .flat_map(clap::Command::get_arguments)
        .filter_map(|argument| {
            let long = argument.get_long().filter(|long| *long != "connection")?;
            let aliases = argument.get_all_aliases().unwrap_or_default();
            let mut names = aliases.into_iter().chain([long]);
            names.any(|name| name.starts_with(word)).then_some(long)
        });
    let mut meant: BTreeSet<_> = meant.collect();
    meant.pop_first().filter(|_| meant.is_empty())
}

pub fn respell(
    command: &clap::Command,
    mut arguments: Vec<OsString>,
) -> Result<Vec<OsString>, String> {
    let known = long_options(command);
    for argument in &mut arguments {
        let Some(text) = argument.to_str() else {
            continue;
        };
        let name = text.split('=').next().unwrap_or_default();
        let value = text.strip_prefix(name).unwrap_or_default();
        let word = name.trim_start_matches('-');
        let synonym = SYNONYMS
            .iter()
            .find(|(tool, spelling, _)| *tool == command.get_name() && *spelling == name);
        let rejected = REJECTED.iter().find(|(option, _)| *option == name);
        if let Some((_, _, option)) = synonym {
            *argument = format!("{option}{value}").into();
        } else if name.starts_with('-')
            && name != "-c"
            && let Some(long) = kafkas_abbreviation(command, word)
        {
            *argument = format!("--{long}{value}").into();
        } else if !known.iter().any(|long| long.starts_with(word)) {
            if let Some((_, reason)) = rejected {
                return Err(format!("{name} {reason}"));
            }
        } else if word.len() > 1 && name.len() == word.len() + 1 {
            // A long option may have a single hyphen.
            *argument = format!("-{text}").into();
        }
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{command_of, tool_of};

    /// Each line has a tool, perhaps with a subcommand, and all its options in Kafka 4.3.1.
    const KAFKA: &str = include_str!("../data/kafka-options.tsv");

    #[test]
    fn connection_makes_no_abbreviation_ambiguous() {
        for (tool, short, long) in [
            ("kafka-topics", "--con=a=b", "--config=a=b"),
            ("kafka-topics", "--co", "--co"),
            ("kafka-topics", "con", "con"),
            ("kafka-acls", "-con", "--consumer"),
            ("kafka-log-dirs", "--c", "--command-config"),
            ("kafka-cluster", "--co", "--command-config"),
        ] {
            assert_eq!(
                respell(&command_of(tool), vec![short.into()]).unwrap(),
                [long]
            );
        }
    }

    #[test]
    fn every_option_of_kafkas_tools_exists_or_is_rejected_with_a_reason() {
        let mut count = 0;
        for line in KAFKA.lines() {
            let (path, options) = line.split_once('\t').unwrap();
            let mut path = path.split(' ');
            let tool = command_of(tool_of(path.next().unwrap()).unwrap());
            let mut command = path
                .next()
                .map_or(&tool, |name| tool.find_subcommand(name).unwrap())
                .clone();
            command = command.name(tool.get_name().to_owned().leak() as &str);
            for option in options.split(' ') {
                count += 1;
                if let Ok(spelt) = respell(&command, vec![option.into()]) {
                    let name = spelt[0].to_str().unwrap().trim_start_matches('-');
                    assert!(long_options(&command).contains(&name), "{line}: {option}");
                }
            }
        }
        assert!(count > 400, "{count}");
    }
}
