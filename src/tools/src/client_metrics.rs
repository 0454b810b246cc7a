//! `kafka-client-metrics`

use std::ffi::OsString;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use kafka_protocol::messages as m;
use strandline_client::{ClientError, Cluster, check};

use crate::command::{Connect, Failure, Outcome, exactly_one, parse, told};
use crate::configs::{CLIENT_METRICS, alter_resource, describe_configs};

const KEYS: [&str; 3] = ["interval.ms", "match", "metrics"];

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// Create or change a subscription.
    #[arg(long)]
    alter: bool,
    /// Delete a subscription.
    #[arg(long, requires = "name")]
    delete: bool,
    /// Show the settings of one subscription, or of all.
    #[arg(long)]
    describe: bool,
    /// List the subscriptions.
    #[arg(long, conflicts_with = "name")]
    list: bool,
    /// The name of the subscription.
    #[arg(long)]
    name: Option<String>,
    /// Give the subscription a random name.
    #[arg(long, conflicts_with_all = ["name", "delete", "describe", "list"])]
    generate_name: bool,
    /// The push interval in milliseconds; empty for the default.
    #[arg(long, conflicts_with_all = ["delete", "describe", "list"])]
    interval: Option<String>,
    /// The clients: KEY=REGEX, several separated by commas; empty for all.
    #[arg(long = "match", conflicts_with_all = ["delete", "describe", "list"])]
    selectors: Vec<String>,
    /// Prefixes of metric names, separated by commas; * for all.
    #[arg(long, conflicts_with_all = ["delete", "describe", "list"])]
    metrics: Vec<String>,
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    exactly_one(
        &[
            options.alter,
            options.delete,
            options.describe,
            options.list,
        ],
        "Command must include exactly one action: --alter, --delete, --describe or --list.",
    )?;
    if options.alter && options.name.is_none() && !options.generate_name {
        return Err(Failure::stderr(
            "One of --name or --generate-name must be specified with --alter.",
        ));
    }
    let cluster = options.connect.cluster("adminclient-1")?;
    execute(&cluster, options).await.map_err(|error| Failure {
        stdout: Some(format!(
            "Error while executing client metrics command : {}",
            error.reason()
        )),
        stderr: Some(told(&error)),
    })
}

async fn execute(cluster: &Cluster, options: Options) -> Result<(), ClientError> {
    if options.alter || options.delete {
        // The first character is never a hyphen, which a later command would take for an option.
        let name = options.name.unwrap_or_else(|| {
            BASE64_URL_SAFE_NO_PAD
                .encode(uuid::Uuid::new_v4())
                .replace('-', "_")
        });
        let list = |items: &[String]| (!items.is_empty()).then(|| items.join(","));
        let given = KEYS.into_iter().zip([
            options.interval,
            list(&options.selectors),
            list(&options.metrics),
        ]);
        let changes = given.filter(|(_, value)| options.delete || value.is_some());
        let changes = changes.map(|(key, value)| (key, value.filter(|value| !value.is_empty())));
        alter_resource(cluster, (CLIENT_METRICS, &name), changes).await?;
        println!(
            "{} client metrics config for {name}.",
            if options.delete { "Deleted" } else { "Altered" }
        );
        return Ok(());
    }
    let request =
        m::ListConfigResourcesRequest::default().with_resource_types(vec![CLIENT_METRICS]);
    let listed = cluster.call_any("listConfigResources", &request).await?;
    check("client metrics", listed.error_code, None)?;
    let names = listed
        .config_resources
        .iter()
        .map(|each| each.resource_name.to_string());
    let names: Vec<_> = names
        .filter(|name| options.name.as_ref().is_none_or(|wanted| wanted == name))
        .collect();
    if options.list {
        println!("{}", names.join("\n"));
    } else if let Some(name) = options.name.filter(|_| names.is_empty()) {
        println!(
            "The client metric resource {name} doesn't exist and doesn't have dynamic config."
        );
    } else {
        let resources: Vec<_> = names
            .into_iter()
            .map(|name| (CLIENT_METRICS, name))
            .collect();
        for ((_, name), entries) in describe_configs(cluster, &resources, false).await? {
            println!("Client metrics configs for {name} are:");
            entries
                .into_iter()
                .for_each(|entry| println!("  {}={}", entry.name, entry.value.unwrap_or_default()));
        }
    }
    Ok(())
}
