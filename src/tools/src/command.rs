//! The common parts of the tools: options, and the connection to a cluster.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use clap::error::ErrorKind;
use strandline_client::{ClientOptions, Cluster};

use crate::client_properties::ClientKind;
use crate::client_settings;
pub use crate::failure::{Failure, Outcome, finish, told, warn};
use crate::properties::Properties;
use crate::text_input::read_text;

/// Reads a tool's options. Long ones may be shortened as far as they stay unique, as in Kafka.
pub fn parse<T: Parser>(tool: &'static str, arguments: Vec<OsString>) -> Result<T, Failure> {
    let command = described::<T>(tool);
    let arguments = crate::spelling::respell(&command, arguments).map_err(Failure::stderr)?;
    let all = std::iter::once(OsString::from(tool)).chain(arguments);
    let matches = command.clone().try_get_matches_from(all);
    if let Ok(matches) = &matches {
        crate::option_rules::check(&command, matches).map_err(Failure::stderr)?;
    }
    let parsed = matches.and_then(|mut matches| T::from_arg_matches_mut(&mut matches));
    parsed.map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            let _ = error.print();
            std::process::exit(0)
        }
        _ => Failure::stderr(error.to_string().trim_end().to_owned()),
    })
}

/// A tool's options under its name and with its purpose. Options that tools share would otherwise name the purpose.
pub fn described<T: Parser>(tool: &'static str) -> clap::Command {
    crate::connections::tool::with_connection_option(T::command())
        .name(tool)
        .bin_name(tool)
        .about(crate::purpose::purpose(tool))
        .long_about(None)
        .infer_long_args(true)
        .version(concat!("4.3 (strandline ", env!("CARGO_PKG_VERSION"), ")"))
}

/// How a tool reaches the cluster.
#[derive(Default, Clone, Debug, clap::Args)]
pub struct Connect {
    /// The brokers to ask first: HOST:PORT, several separated by commas. Default: STRANDLINE_BOOTSTRAP_SERVER, or else
    /// those of the connection.
    #[arg(long, value_name = "HOST:PORT")]
    pub bootstrap_server: Option<String>,
    /// A properties file with client settings. Default: STRANDLINE_COMMAND_CONFIG, or else that of the connection.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl Connect {
    /// The cluster, under a client id that names the purpose.
    pub fn cluster(&self, client_id: &str) -> Result<Arc<Cluster>, Failure> {
        self.cluster_within(client_id, None)
    }

    /// `timeout_ms` replaces `default.api.timeout.ms`, and limits each request.
    pub fn cluster_within(
        &self,
        client_id: &str,
        timeout_ms: Option<u64>,
    ) -> Result<Arc<Cluster>, Failure> {
        let mut properties = Properties::of_client(self.command_config.as_deref(), &[])?;
        if let Some(ms) = timeout_ms {
            properties.set("default.api.timeout.ms", &ms.to_string());
            let request_ms = properties.number("request.timeout.ms", ms)?.min(ms);
            properties.set("request.timeout.ms", &request_ms.to_string());
        }
        client_settings::cluster(
            self.bootstrap_server.as_deref(),
            &properties,
            client_id,
            ClientKind::Admin,
        )
    }
}

/// The client's settings of the file that `--command-config` names, or the defaults.
pub fn client_options(path: Option<&Path>, client_id: &str) -> Result<ClientOptions, Failure> {
    client_settings::options(
        &Properties::of_client(path, &[])?,
        client_id,
        ClientKind::Admin,
    )
}

/// `TOPIC-PARTITION` as Kafka's tools print it.
pub fn partition_name(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// A JSON file of a kind.
pub fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, String> {
    let text = read_text(path)?;
    serde_json::from_str(&text).map_err(|e| format!("{}: {}", path.display(), json_error(&e)))
}

/// Without the names of Rust's types.
pub(crate) fn json_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.replace("expected i32", "expected a 32-bit integer")
        .replace("expected i64", "expected a 64-bit integer")
}

/// The version of a JSON file that names none.
pub(crate) fn first_version() -> i32 {
    1
}

/// Fails, in these words, unless exactly one of the choices was made.
pub fn exactly_one(choices: &[bool], otherwise: &str) -> Outcome {
    if choices.iter().filter(|made| **made).count() == 1 {
        Ok(())
    } else {
        Err(Failure::stderr(otherwise))
    }
}

/// Returns when the process is asked to end: Ctrl+C, or SIGTERM.
pub async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let mut asked = signal(SignalKind::terminate()).expect("a handler can be installed");
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = asked.recv() => {}
    }
}

/// How long a poll of a consumer waits before its caller looks around.
pub const POLL: Duration = Duration::from_millis(100);
