//! Completes the command line of one of Kafka's tools, and names the cluster before a destructive one.

use std::ffi::OsString;
use std::time::Duration;

use strandline_client::{Cluster, NEEDS_TLS};

use super::invocation::{Invocation, connection_option};
use super::saved::Protocol;
use super::target::{Target, explain_other_address};
use crate::client_properties::ClientKind;
use crate::failure::Failure;
use crate::properties::Properties;
use crate::{client_settings, spelling};

const ADDRESS: &str = "bootstrap_server";
/// The options with client properties, in the order in which the tools apply them.
const PROPERTY_OPTIONS: [&str; 4] = [
    "consumer_property",
    "producer_property",
    "producer_props",
    "command_property",
];
/// After this time the cluster is named without its id, and the tool reports any error.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(5);

/// Puts `--connection` beside each `--bootstrap-server`.
pub(crate) fn with_connection_option(command: clap::Command) -> clap::Command {
    if has_address(&command) {
        command.arg(connection_option())
    } else {
        command.mut_subcommands(with_connection_option)
    }
}

fn has_address(command: &clap::Command) -> bool {
    command.get_arguments().any(|one| one.get_id() == ADDRESS)
}

/// Adds the missing options. Leaves a wrong command line as it is, for the tool to report.
pub(crate) async fn prepare(
    tool: &'static str,
    arguments: &mut Vec<OsString>,
) -> Result<Option<Target>, Failure> {
    let command = crate::command_of(tool);
    let Some(invocation) = read_ahead(&command, arguments.clone()) else {
        return Ok(None);
    };
    if !invocation.accepts(ADDRESS) || invocation.is_given("validate_regex") {
        return Ok(None);
    }
    let mut request = invocation.request(Protocol::Kafka, ADDRESS);
    let pairs = PROPERTY_OPTIONS.iter().flat_map(|id| invocation.texts(id));
    let servers = pairs.filter_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        (key.trim() == "bootstrap.servers").then(|| value.to_owned())
    });
    request.property_address = servers.last();
    // In this tool alone, the property overrides the variable.
    if tool == "kafka-producer-perf-test" && request.address.is_none() {
        request.address = request.property_address.take();
    }
    let target = request.clone().resolve()?;
    let missing = target.missing_options(&request, Protocol::Kafka.option());
    if has_address(&command) {
        *arguments = [missing, std::mem::take(arguments)].concat();
    } else {
        arguments.extend(missing);
    }
    if invocation.is_destructive() {
        announce(&target).await;
    }
    Ok(Some(target))
}

fn read_ahead(command: &clap::Command, arguments: Vec<OsString>) -> Option<Invocation> {
    let arguments = spelling::respell(command, arguments).ok()?;
    let all = std::iter::once(command.get_name().into()).chain(arguments);
    let matches = command.clone().try_get_matches_from(all).ok()?;
    Some(Invocation::of(command, &matches))
}

pub(crate) async fn announce(target: &Target) {
    let address = target.address.as_deref().unwrap_or_default();
    if !address.is_empty() && target.is_announced() {
        let id = tokio::time::timeout(CLUSTER_ID_TIMEOUT, cluster_id(target, address)).await;
        target.announce(address, id.ok().flatten().as_deref());
    }
}

async fn cluster_id(target: &Target, address: &str) -> Option<String> {
    let file = target.client_file.as_deref();
    let properties = file.map(Properties::preview).transpose().ok()?;
    let properties = properties.unwrap_or_default();
    let mut options =
        client_settings::options(&properties, "strandline", ClientKind::Admin).ok()?;
    // One attempt for each address, side by side, because a broker may hang.
    options.api_timeout = Duration::ZERO;
    let attempts = address.split(',').map(|one| {
        let cluster = Cluster::new(one, options.clone());
        Box::pin(async move { cluster.metadata(Some(&[])).await })
    });
    let (metadata, _) = futures::future::select_ok(attempts).await.ok()?;
    Some(metadata.cluster_id?.to_string())
}

/// Adds a hint if the tool has failed for lack of the client file that a connection has.
pub(crate) fn explain(target: &Target, failure: &Failure) {
    let mut texts = failure.stdout.iter().chain(&failure.stderr);
    if let (Some(address), None) = (&target.address, &target.client_file)
        && texts.any(|text| text.contains(NEEDS_TLS))
    {
        explain_other_address(Protocol::Kafka, address);
    }
}
