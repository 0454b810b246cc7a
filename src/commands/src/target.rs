//! Completes the command line from the variables and the saved connections, and names the cluster
//! before a destructive command. `strandline_tools::connections` has the rules.

use std::ffi::OsString;

use clap::{ArgMatches, Command};
use strandline_tools::Failure;
use strandline_tools::connections::{
    Fallback, Invocation, NO_CONNECTION, Protocol, Target, connection_option,
};

use crate::commands::load_properties;
use crate::http_get::{Pages, address_of_node};

/// The part of the choice that no option can carry to the command.
#[derive(Default)]
pub(crate) enum Clusters {
    #[default]
    Unannounced,
    /// The cluster of a destructive command.
    Announced(Target),
    Migration {
        source: Target,
        target: Target,
    },
}

/// Gives `--connection` to each command that talks to a cluster.
pub(crate) fn with_connection_option(command: Command) -> Command {
    let has = |id: &str| command.get_arguments().any(|one| one.get_id() == id);
    let has_pages = has("http") && has("command_config");
    match command.get_name() {
        "connection" => command,
        "health" | "demo" => command.arg(connection_option().help(
            "A saved connection. This command never takes its address from the current connection or from STRANDLINE_CONNECTION",
        )),
        "groups" | "positions" => command.arg(connection_option().help(
            "The saved connection whose client file is for --to. Otherwise --from and --to get the client file of the current connection if they are its addresses",
        )),
        "restore-points" => command.arg(connection_option().conflicts_with("config")),
        _ if has_pages => command.arg(connection_option()),
        _ => command.mut_subcommands(with_connection_option),
    }
}

/// Parses the arguments of the process with the options that they lack. Exits if they are wrong.
pub(crate) fn parse(command: Command) -> Result<(ArgMatches, Clusters), Failure> {
    let matches = command.clone().get_matches();
    let (missing, clusters) = choose(&Invocation::of(&command, &matches))?;
    if missing.is_empty() {
        return Ok((matches, clusters));
    }
    let is_option = |word: &OsString| word != "--";
    let options = std::env::args_os().take_while(is_option);
    let rest = std::env::args_os().skip_while(is_option);
    let matches = command.get_matches_from(options.chain(missing).chain(rest));
    Ok((matches, clusters))
}

fn choose(invocation: &Invocation) -> Result<(Vec<OsString>, Clusters), Failure> {
    if !invocation.accepts("connection") {
        return Ok(Default::default());
    }
    let mut request = invocation.request(Protocol::Http, "http");
    let has_node_file = invocation.is_given("config");
    match invocation.path.as_str() {
        "strandline demo" => return Ok((demo(invocation)?, Clusters::Unannounced)),
        "strandline migrate groups" | "strandline migrate positions" => {
            return Ok((Vec::new(), migration(invocation)?));
        }
        // The health check of a container is about the process in that container.
        "strandline health" => request.fallback = Fallback::Local,
        // These commands use the bucket of the file, and no cluster.
        "strandline tier restore" | "strandline tier restore-points"
            if has_node_file && !invocation.is_given("finish") =>
        {
            if request.connection.is_some_and(|name| name != NO_CONNECTION) {
                return Err(Failure::stderr(
                    "--connection needs --finish: a restore uses the bucket of its properties file, and no running cluster",
                ));
            }
            return Ok(Default::default());
        }
        "strandline tier restore" | "strandline debug bundle"
            if has_node_file && request.address.is_none() =>
        {
            request.address = node_of_file(invocation);
            if request.address.is_none() && request.connection.is_none() {
                // The command reads the pipe, or reports the fault of the file.
                request.connection = Some(NO_CONNECTION.to_owned());
            }
        }
        _ => {}
    }
    let target = request.clone().resolve()?;
    let missing = target.missing_options(&request, "--http");
    // Otherwise the command takes its address from a node's file that cannot be read ahead.
    let is_known = !has_node_file || request.address.is_some() || target.connection.is_some();
    if invocation.is_destructive() && target.is_announced() && is_known {
        return Ok((missing, Clusters::Announced(target)));
    }
    Ok((missing, Clusters::Unannounced))
}

fn node_of_file(invocation: &Invocation) -> Option<String> {
    // A pipe can be read only once.
    let file = invocation.file("config").filter(|file| file.is_file())?;
    let overrides: Vec<_> = invocation.texts("overrides").collect();
    address_of_node(&load_properties(&file, &overrides).ok()?).ok()
}

/// The demonstration writes a topic, so only `--connection` takes it to a saved cluster. Both addresses must be that cluster's.
fn demo(invocation: &Invocation) -> Result<Vec<OsString>, Failure> {
    let mut missing = Vec::new();
    for (protocol, id) in [(Protocol::Kafka, "bootstrap"), (Protocol::Http, "http")] {
        let mut request = invocation.request(protocol, id);
        request.connection.get_or_insert(NO_CONNECTION.to_owned());
        let target = request.clone().resolve()?;
        for option in target.missing_options(&request, &format!("--{id}")) {
            if !missing.contains(&option) {
                missing.push(option);
            }
        }
    }
    Ok(missing)
}

fn migration(invocation: &Invocation) -> Result<Clusters, Failure> {
    let mut source = invocation.request(Protocol::Kafka, "from");
    source.client_file = invocation.file("from_config");
    let mut target = invocation.request(Protocol::Kafka, "to");
    target.client_file = invocation.file("to_config");
    Ok(Clusters::Migration {
        source: source.resolve_source()?,
        target: target.resolve()?,
    })
}

pub(crate) async fn announce(target: &Target) {
    let pages = Pages {
        http: target.address.clone(),
        command_config: target.client_file.clone(),
    };
    let address = pages.live_address().await;
    target.announce(address, pages.cluster_id(address).await.as_deref());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_destructive(line: &str) -> bool {
        let command = crate::command_line("");
        let matches = command.clone().try_get_matches_from(line.split(' '));
        let invocation = Invocation::of(&command, &matches.unwrap());
        assert!(invocation.accepts("connection"), "{line}");
        invocation.is_destructive()
    }

    #[test]
    fn each_row_of_the_destructive_commands_matches_a_command_line() {
        let table = include_str!("../../tools/data/destructive-commands.tsv");
        for row in table.lines().filter(|row| row.starts_with("strandline ")) {
            let needed = match row.split([' ', '\t']).skip(1).collect::<Vec<_>>()[..] {
                ["link", ..] | [_, "decommission"] => " 1",
                [_, "clone" | "undelete"] => " --topic a --to b",
                ["migrate", "positions", ..] => " --from a:1 --to b:1 --topics a",
                ["migrate", ..] => " --from a:1 --to b:1",
                _ => "",
            };
            assert!(
                is_destructive(&(row.replace('\t', " --") + needed)),
                "{row}"
            );
        }
    }

    #[test]
    fn a_command_that_changes_nothing_is_not_destructive() {
        for words in [
            "cluster balance --dry-run",
            "cluster can-stop 1",
            "link failover a",
            "tier orphans",
            "tier restore --finish --dry-run",
        ] {
            assert!(!is_destructive(&format!("strandline {words}")), "{words}");
        }
    }
}
