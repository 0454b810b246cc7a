//! `strandline dev`: one broker for a developer, or a throw-away broker for one command.

mod child;
mod security;
mod settings;
mod welcome;

use std::ffi::OsString;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use strandline_broker::Server;
use strandline_broker::settings::Settings;
use strandline_client::Cluster;
use strandline_tools::registry::REGISTRY_VARIABLE;
use strandline_tools::{BOOTSTRAP_VARIABLE, client_options, set_scram_password};
use strandline_types::validate_topic_name;
use tokio_util::sync::CancellationToken;

use self::child::Signals;
use self::security::{Secured, USER};
pub use self::settings::Given;
use self::welcome::{shortest_name, welcome};
use crate::http_get::HTTP_VARIABLE;
use crate::stop_signal::StopSignal;

const FREE_PORT: &str = "127.0.0.1:0";
const REGISTRY_ADDRESS: &str = "127.0.0.1:9681";
const REGISTRY_PORT: &str = ":9681";

#[derive(clap::Args)]
pub struct Dev {
    /// Address for Kafka clients. Default: 127.0.0.1:9092, or a free port with a command.
    #[arg(long)]
    listen: Option<String>,
    /// Address of the HTTP listener: console, administration, metrics and health. Default: 127.0.0.1:9644, or a free port with
    /// a command.
    #[arg(long)]
    http: Option<String>,
    /// Address of the schema registry, or `none`. Default: 127.0.0.1:9681, or a free port with a command, with --http, or if
    /// that port is taken.
    #[arg(long)]
    registry: Option<String>,
    /// The directory for all data. Default: .strandline, or a temporary directory with a command.
    #[arg(long)]
    data: Option<PathBuf>,
    /// The remote store: s3://bucket/prefix, file:///dir or memory://. Default: a directory below --data. S3 takes its endpoint
    /// and credentials from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from KAFKA_STRANDLINE_REMOTE_STORE_… variables.
    /// Each new data directory needs a prefix of its own.
    #[arg(long)]
    remote: Option<String>,
    /// TLS, a user with a password for PLAIN and SCRAM, and ACLs: all of it made for this start.
    #[arg(long)]
    secure: bool,
    /// A broker setting. KAFKA_… variables apply too, except those for directories, stores, listeners and security.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// A topic to create. Several are separated by commas, or repeat the option.
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]", value_delimiter = ',', value_parser = parse_topic)]
    topics: Vec<(String, Option<i32>)>,
    /// Runs this command with BOOTSTRAP_SERVERS, STRANDLINE_BOOTSTRAP_SERVER and STRANDLINE_HTTP set and without a saved connection, and exits with its status. SCHEMA_REGISTRY_URL is set unless it has a value. --secure also sets
    /// CLIENT_PROPERTIES, SSL_CA_LOCATION, SASL_USERNAME and SASL_PASSWORD.
    #[arg(last = true)]
    command: Vec<OsString>,
}

fn parse_topic(text: &str) -> Result<(String, Option<i32>), String> {
    let (name, count) = text
        .split_once(':')
        .map_or((text, None), |(name, count)| (name, Some(count)));
    validate_topic_name(name.trim()).map_err(|e| e.to_string())?;
    let parse = |count: &str| {
        let number = count.trim().parse().ok().filter(|number| *number > 0);
        number.ok_or_else(|| format!("{count:?} is not a number of partitions"))
    };
    Ok((name.trim().to_owned(), count.map(parse).transpose()?))
}

/// The broker's files before its start.
struct Prepared {
    data: PathBuf,
    secured: Option<Secured>,
}

impl Dev {
    /// A command gets the signals, and decides the exit status.
    pub fn has_command(&self) -> bool {
        !self.command.is_empty()
    }

    fn listen(&self) -> &str {
        let default = if self.has_command() {
            FREE_PORT
        } else {
            "127.0.0.1:9092"
        };
        self.listen.as_deref().unwrap_or(default)
    }

    fn http(&self) -> &str {
        let default = if self.has_command() {
            FREE_PORT
        } else {
            "127.0.0.1:9644"
        };
        self.http.as_deref().unwrap_or(default)
    }

    /// Never 8081, where users start another registry. A taken port must not fail a start that needs no registry.
    fn registry(&self) -> &str {
        self.registry.as_deref().unwrap_or_else(|| {
            let is_default = !self.has_command()
                && self.http.is_none()
                && !self.listen().ends_with(REGISTRY_PORT);
            if is_default && std::net::TcpListener::bind(REGISTRY_ADDRESS).is_ok() {
                REGISTRY_ADDRESS
            } else {
                FREE_PORT
            }
        })
    }

    pub async fn run(&self, signal: Option<StopSignal>) -> Result<ExitCode, String> {
        if self.has_command() {
            return self.run_command().await;
        }
        // An unset variable in a CI script must not leave a broker running.
        if std::env::args_os()
            .next_back()
            .is_some_and(|last| last == "--")
        {
            return Err("no command follows --".into());
        }
        let (prepared, settings) = self.prepare(Path::new(".strandline"))?;
        let remote = settings.file().get("strandline.remote.store.url");
        let Some((broker, stop)) = super::start(settings, signal).await? else {
            return Ok(ExitCode::SUCCESS);
        };
        let address = match stop
            .run_until_cancelled(self.populate(&broker, &prepared))
            .await
        {
            Some(Ok(address)) => address,
            ended => {
                broker.shutdown().await;
                return ended.transpose().map(|_| ExitCode::SUCCESS);
            }
        };
        let binary = std::env::current_exe().map_err(|e| format!("where this binary is: {e}"))?;
        let welcome = welcome(
            shortest_name(&binary),
            address,
            &prepared.url(broker.http_address()),
            &prepared.url(broker.registry_address().map(reachable)),
            &prepared.data,
            &remote.unwrap_or_default(),
            prepared.client_config(),
        );
        // The broker runs on when nobody reads its output.
        let _ = writeln!(std::io::stdout(), "{welcome}");
        super::serve(broker, stop).await.map(|()| ExitCode::SUCCESS)
    }

    async fn run_command(&self) -> Result<ExitCode, String> {
        let mut signals = Signals::install().map_err(|e| format!("no signal handlers: {e}"))?;
        let temporary = tempfile::Builder::new()
            .prefix("strandline-dev-")
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir()
            .map_err(|e| format!("no temporary directory (TMPDIR): {e}"))?;
        let (prepared, settings) = self.prepare(temporary.path())?;
        let stop = CancellationToken::new();
        let mut starting = Server::start_unless(settings, &stop);
        let started = tokio::select! {
            started = &mut starting => started,
            signal = signals.next() => {
                stop.cancel();
                if let Ok(Some(broker)) = starting.await {
                    broker.shutdown().await;
                }
                return Ok(child::status_after(signal.as_raw()));
            }
        };
        let broker = started
            .map_err(|e| e.to_string())?
            .ok_or("the start was cancelled")?;
        let status = async {
            let address = tokio::select! {
                biased;
                signal = signals.next() => return Ok(child::status_after(signal.as_raw())),
                address = self.populate(&broker, &prepared) => reachable(address?).to_string(),
            };
            let mut variables = vec![
                ("BOOTSTRAP_SERVERS", address.clone()),
                (BOOTSTRAP_VARIABLE, address),
                (
                    HTTP_VARIABLE,
                    prepared.url(broker.http_address().map(reachable)),
                ),
            ];
            if std::env::var_os(REGISTRY_VARIABLE).is_none_or(|url| url.is_empty()) {
                let address = broker.registry_address().map(reachable);
                variables.extend(
                    address.map(|address| (REGISTRY_VARIABLE, prepared.url(Some(address)))),
                );
            }
            variables.extend(prepared.secured.iter().flat_map(Secured::variables));
            child::run(&self.command, variables, &broker, &mut signals).await
        };
        let status = status.await;
        broker.shutdown().await;
        status
    }

    fn prepare(&self, default_data: &Path) -> Result<(Prepared, Settings), String> {
        let given = Given::read(self)?;
        let data = self.data.as_deref().unwrap_or(default_data);
        let failed =
            |reason: &dyn std::fmt::Display| format!("--data {}: {reason}", data.display());
        std::fs::create_dir_all(data).map_err(|e| failed(&e))?;
        let data = data.canonicalize().map_err(|e| failed(&e))?;
        data.to_str()
            .ok_or_else(|| failed(&"the path is not valid UTF-8"))?;
        let secured = self
            .secure
            .then(|| Secured::new(&data, self.listen()))
            .transpose()?;
        let settings = given.settings(self, &data, secured.as_ref())?;
        Ok((Prepared { data, secured }, settings))
    }

    /// Creates the topics and the SCRAM user. Returns the address for clients.
    async fn populate(&self, broker: &Server, prepared: &Prepared) -> Result<SocketAddr, String> {
        let address = *broker
            .addresses()
            .first()
            .ok_or("no listener for clients")?;
        let options = client_options(prepared.client_config(), "strandline-dev");
        let options = options.map_err(|failure| failure.stderr.unwrap_or_default())?;
        let cluster = Cluster::new(&reachable(address).to_string(), options);
        if let Some(secured) = &prepared.secured {
            set_scram_password(&cluster, USER, &secured.password).await?;
        }
        for (name, wanted) in &self.topics {
            let found = broker
                .quorum()
                .image()
                .topic(name)
                .map(|topic| topic.partitions.len());
            match found {
                None => {
                    let created = cluster.create_topic(name, wanted.unwrap_or(-1), &[]).await;
                    created.map_err(|e| format!("--topic {e}"))?;
                }
                Some(count)
                    if wanted.is_some_and(|wanted| usize::try_from(wanted) != Ok(count)) =>
                {
                    return Err(format!(
                        "--topic {name}: the topic exists with {count} partition(s), from an earlier start or another --topic"
                    ));
                }
                Some(_) => {}
            }
        }
        Ok(address)
    }
}

impl Prepared {
    fn client_config(&self) -> Option<&Path> {
        self.secured
            .as_ref()
            .map(|secured| secured.client_config.as_path())
    }

    /// Empty without an HTTP listener.
    fn url(&self, http: Option<SocketAddr>) -> String {
        let scheme = self.secured.as_ref().map_or("http", |_| "https");
        http.map_or(String::new(), |address| format!("{scheme}://{address}"))
    }
}

/// A client on this machine reaches a wildcard address over loopback. Such a listener accepts IPv4 too,
/// and a container may have no `::1`.
fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        return (Ipv4Addr::LOCALHOST, address.port()).into();
    }
    address
}
