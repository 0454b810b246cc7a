//! Kafka's command-line tools, by Kafka's names, options, output and exit statuses, on our own client; and one of our
//! own, [`migrate_groups`], for migrations from Kafka.
//!
//! One file a tool. [`run`] finds a tool by its name, with or without `.sh`; each tool's options are a `clap`
//! structure. `command` parses them under the rules of `spelling` and `option_rules`, and `client_settings` makes the
//! clients under those of `client_properties`. Output that scripts read is Kafka 4.3's to the letter.

mod acls;
mod broker_api_versions;
mod client_metrics;
mod client_properties;
mod client_settings;
mod cluster;
mod command;
pub mod configs;
#[doc(hidden)]
pub mod connections;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
mod consumer_perf;
mod delegation_tokens;
mod delete_records;
mod deserializer;
mod dump_log;
mod failure;
mod features;
mod formatter;
mod get_offsets;
mod group_options;
mod groups;
mod include_list;
mod leader_election;
mod librdkafka;
mod log_dirs;
mod metadata_quorum;
pub mod migrate_groups;
#[doc(hidden)]
pub mod migrate_positions;
mod offsets_file;
mod option_rules;
mod producer_perf;
mod properties;
mod purpose;
mod quotas;
mod reassign;
#[doc(hidden)]
pub mod registry;
mod replica_moves;
mod reset_offsets;
mod schemas;
mod scram;
mod share_groups;
mod spelling;
mod storage;
mod streams_groups;
mod table;
mod text_input;
mod time;
mod topics;
mod transactions;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use futures::future::LocalBoxFuture;

pub use client_settings::BOOTSTRAP_VARIABLE;
pub use command::{Failure, Outcome, client_options};
pub use properties::place_of_property;
pub use scram::{first_user, set_scram_password};

/// Every tool, by the name that Kafka's script has without its `.sh`.
pub const TOOLS: [&str; 27] = [
    "kafka-acls",
    "kafka-broker-api-versions",
    "kafka-client-metrics",
    "kafka-cluster",
    "kafka-configs",
    "kafka-console-consumer",
    "kafka-console-producer",
    "kafka-console-share-consumer",
    "kafka-consumer-groups",
    "kafka-consumer-perf-test",
    "kafka-delegation-tokens",
    "kafka-delete-records",
    "kafka-dump-log",
    "kafka-features",
    "kafka-get-offsets",
    "kafka-groups",
    "kafka-leader-election",
    "kafka-log-dirs",
    "kafka-metadata-quorum",
    "kafka-preferred-replica-election",
    "kafka-producer-perf-test",
    "kafka-reassign-partitions",
    "kafka-share-groups",
    "kafka-storage",
    "kafka-streams-groups",
    "kafka-topics",
    "kafka-transactions",
];

/// The tool that a program name or a command stands for.
pub fn tool_of(name: &str) -> Option<&'static str> {
    let name = Path::new(name).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    TOOLS.into_iter().find(|tool| *tool == name)
}

/// The options of a tool, for help, completions and manual pages.
pub fn command_of(tool: &'static str) -> clap::Command {
    use command::described;
    match tool {
        "kafka-acls" => described::<acls::Options>(tool),
        "kafka-broker-api-versions" => described::<broker_api_versions::Options>(tool),
        "kafka-cluster" => described::<cluster::Options>(tool),
        "kafka-configs" => described::<configs::Options>(tool),
        "kafka-console-consumer" => described::<console_consumer::Options>(tool),
        "kafka-console-producer" => described::<console_producer::Options>(tool),
        "kafka-consumer-groups" => described::<group_options::Options>(tool),
        "kafka-consumer-perf-test" => described::<consumer_perf::Options>(tool),
        "kafka-delegation-tokens" => described::<delegation_tokens::Options>(tool),
        "kafka-delete-records" => described::<delete_records::Options>(tool),
        "kafka-dump-log" => described::<dump_log::Options>(tool),
        "kafka-features" => described::<features::Options>(tool),
        "kafka-get-offsets" => described::<get_offsets::Options>(tool),
        "kafka-leader-election" => described::<leader_election::Options>(tool),
        "kafka-log-dirs" => described::<log_dirs::Options>(tool),
        "kafka-metadata-quorum" => described::<metadata_quorum::Options>(tool),
        "kafka-preferred-replica-election" => described::<leader_election::PreferredOptions>(tool),
        "kafka-producer-perf-test" => described::<producer_perf::Options>(tool),
        "kafka-reassign-partitions" => described::<reassign::Options>(tool),
        "kafka-storage" => described::<storage::Options>(tool),
        "kafka-transactions" => described::<transactions::Options>(tool),
        "kafka-client-metrics" => described::<client_metrics::Options>(tool),
        "kafka-console-share-consumer" => described::<console_share_consumer::Options>(tool),
        "kafka-groups" => described::<groups::Options>(tool),
        "kafka-share-groups" => described::<share_groups::Options>(tool),
        "kafka-streams-groups" => described::<streams_groups::Options>(tool),
        _ => described::<topics::Options>(tool),
    }
}

/// Runs a tool to its end. `arguments` are those behind its name.
#[inline(never)]
pub fn run(tool: &'static str, mut arguments: Vec<OsString>) -> LocalBoxFuture<'static, ExitCode> {
    Box::pin(async move {
        let target = match connections::tool::prepare(tool, &mut arguments).await {
            Ok(target) => target,
            Err(failure) => return command::finish(Err(failure)),
        };
        let outcome = match tool {
            "kafka-acls" => acls::run(tool, arguments).await,
            "kafka-broker-api-versions" => broker_api_versions::run(tool, arguments).await,
            "kafka-cluster" => cluster::run(tool, arguments).await,
            "kafka-configs" => configs::run(tool, arguments).await,
            "kafka-console-consumer" => console_consumer::run(tool, arguments).await,
            "kafka-console-producer" => console_producer::run(tool, arguments).await,
            "kafka-consumer-groups" => consumer_groups::run(tool, arguments).await,
            "kafka-consumer-perf-test" => consumer_perf::run(tool, arguments).await,
            "kafka-delegation-tokens" => delegation_tokens::run(tool, arguments).await,
            "kafka-delete-records" => delete_records::run(tool, arguments).await,
            "kafka-dump-log" => dump_log::run(tool, arguments).await,
            "kafka-features" => features::run(tool, arguments).await,
            "kafka-get-offsets" => get_offsets::run(tool, arguments).await,
            "kafka-leader-election" => leader_election::run(tool, arguments).await,
            "kafka-log-dirs" => log_dirs::run(tool, arguments).await,
            "kafka-metadata-quorum" => metadata_quorum::run(tool, arguments).await,
            "kafka-preferred-replica-election" => {
                leader_election::run_preferred(tool, arguments).await
            }
            "kafka-producer-perf-test" => producer_perf::run(tool, arguments).await,
            "kafka-reassign-partitions" => reassign::run(tool, arguments).await,
            "kafka-storage" => storage::run(tool, arguments),
            "kafka-transactions" => transactions::run(tool, arguments).await,
            "kafka-client-metrics" => client_metrics::run(tool, arguments).await,
            "kafka-console-share-consumer" => console_share_consumer::run(tool, arguments).await,
            "kafka-groups" => groups::run(tool, arguments).await,
            "kafka-share-groups" => share_groups::run(tool, arguments).await,
            "kafka-streams-groups" => streams_groups::run(tool, arguments).await,
            _ => topics::run(tool, arguments).await,
        };
        if let (Some(target), Err(failure)) = (&target, &outcome) {
            connections::tool::explain(target, failure);
        }
        command::finish(outcome)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn undescribed(command: &clap::Command, path: &str, found: &mut Vec<String>) {
        let text =
            |help: Option<&clap::builder::StyledStr>| help.map_or_default(ToString::to_string);
        if text(command.get_about()).is_empty() {
            found.push(path.to_owned());
        }
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            if text(argument.get_help()).is_empty() && id != "help" && id != "version" {
                found.push(format!("{path} {id}"));
            }
        }
        for inner in command.get_subcommands() {
            undescribed(inner, &format!("{path} {}", inner.get_name()), found);
        }
    }

    #[test]
    fn every_tool_begins_with_its_purpose_and_describes_every_option() {
        let mut found = Vec::new();
        let mut purposes = std::collections::BTreeSet::new();
        for tool in TOOLS {
            let command = command_of(tool);
            undescribed(&command, tool, &mut found);
            let help = command.clone().render_long_help().to_string();
            let first = help.lines().next().unwrap_or_default().to_owned();
            assert!(!first.contains("How a tool"), "{tool}: {first}");
            assert!(purposes.insert(first.clone()), "{tool}: {first}");
        }
        assert!(found.is_empty(), "without a description: {found:#?}");
    }
}
