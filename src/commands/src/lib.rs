//! The command line of the `strandline` binary: one file per command.

mod commands;
mod http_get;
mod log_writer;
mod logging;
mod panic_deadline;
#[cfg(test)]
mod reference;
mod service_manager;
mod stop_signal;
mod target;
mod values;
mod watchdog;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use commands::dev::{Dev, Given};
use commands::server::Threads;
use http_get::Pages;
use stop_signal::StopSignal;
use strandline_tools::Failure;
use strandline_tools::migrate_groups::{self, ClientFileOptions, MigrateGroups};
use strandline_tools::migrate_positions::{self, MigratePositions};
use target::Clusters;

/// A Kafka-compatible broker with built-in tiered storage.
#[derive(Parser)]
#[command(
    after_help = "Kafka's tools are commands too: strandline kafka-topics --help. `strandline tools list` names them.\nThe web console is at /console of a broker's HTTP listener, by default http://127.0.0.1:9644/console."
)]
#[command(name = "strandline", about)]
struct Arguments {
    /// Log as JSON, one object a line.
    #[arg(long, global = true)]
    log_json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// One broker for development, or a throw-away broker for one command. The remote store is a local directory.
    Dev(Dev),
    /// A broker from a Kafka properties file.
    Server {
        /// The properties file.
        config: PathBuf,
        /// A property that overrides the file and the environment.
        #[arg(long = "override", value_name = "KEY=VALUE")]
        overrides: Vec<String>,
    },
    /// Checks a properties file, and the bucket that it names, without starting anything.
    Check {
        /// The properties file.
        config: PathBuf,
        /// Exit with an error if there is a warning.
        #[arg(long)]
        strict: bool,
        /// On a terminal, print every setting and warning, as for a pipe.
        #[arg(long)]
        all: bool,
        /// A property that overrides the file and the environment.
        #[arg(long = "override", value_name = "KEY=VALUE")]
        overrides: Vec<String>,
    },
    /// Prints the certificate of a cluster's own CA (strandline.authority.secret), or makes one for a client.
    Authority {
        /// The properties file of any process.
        config: PathBuf,
        /// Print a key store for a client with this name, whose principal is User:CN=NAME.
        #[arg(long, value_name = "NAME")]
        issue: Option<String>,
    },
    /// Shows the whole loop on real records: produce, offload, read back, compare.
    Demo {
        /// Address for Kafka clients. Default: STRANDLINE_BOOTSTRAP_SERVER, or else 127.0.0.1:9092.
        #[arg(long)]
        bootstrap: Option<String>,
        #[command(flatten)]
        pages: Pages,
        /// The size of the records to produce, such as 1GB.
        #[arg(long, default_value = "64MiB", value_parser = values::size)]
        bytes: u64,
    },
    /// Tiered storage: status, cost report, orphans, disaster recovery, speed of the store.
    Tier {
        #[command(subcommand)]
        command: TierCommand,
    },
    /// The whole cluster: status, the check before a stop, decommission of a broker, balance.
    Cluster {
        #[command(subcommand)]
        command: commands::cluster::ClusterCommand,
    },
    /// Saved connections, which replace --bootstrap-server, --http and --command-config.
    Connection {
        #[command(subcommand)]
        command: commands::connection::ConnectionCommand,
    },
    /// Cluster links, which copy the topics of Kafka or Strandline at the same offsets.
    Link {
        #[command(subcommand)]
        command: commands::link::LinkCommand,
    },
    /// The built-in schema registry: its status, and migrations from and to other registries.
    Registry {
        #[command(subcommand)]
        command: commands::registry::RegistryCommand,
    },
    /// Help with bug reports.
    Debug {
        #[command(subcommand)]
        command: DebugCommand,
    },
    /// Releases and levels of the cluster's processes.
    Upgrade {
        #[command(subcommand)]
        command: UpgradeCommand,
    },
    /// Migrates from Kafka to Strandline.
    Migrate {
        #[command(subcommand)]
        command: MigrateCommand,
    },
    /// Kafka's tools under their own names.
    Tools {
        #[command(subcommand)]
        command: ToolsCommand,
    },
    /// Prints what a shell needs to complete commands and options, Kafka's tools included.
    Completions {
        /// bash, zsh, fish, elvish or powershell.
        shell: clap_complete::Shell,
    },
    /// Writes a manual page for every command and tool.
    ManPages {
        /// Where the pages go.
        directory: PathBuf,
    },
    /// Exits with status 0 when the broker is ready; otherwise says what is missing.
    Health {
        #[command(flatten)]
        pages: Pages,
    },
}

#[derive(Subcommand)]
enum DebugCommand {
    /// Writes the status, metrics and settings of nodes into one archive, without records or secrets.
    Bundle(commands::debug_bundle::DebugBundle),
}

#[derive(Subcommand)]
enum UpgradeCommand {
    /// The release of each process, what holds the next level up, and what it would switch on.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        pages: Pages,
    },
}

#[derive(Subcommand)]
enum MigrateCommand {
    /// Looks up, record by record, the committed offsets of a mirrored cluster, and commits them in the target cluster.
    Groups {
        #[command(flatten)]
        options: MigrateGroups,
        #[command(flatten)]
        _files: ClientFileOptions,
    },
    /// Prepares the way back to Kafka: tells MirrorMaker 2 at which offset Kafka's copy of each promoted topic ends.
    Positions {
        #[command(flatten)]
        options: MigratePositions,
        #[command(flatten)]
        _files: ClientFileOptions,
    },
}

async fn migrate(command: MigrateCommand, clusters: &Clusters) -> Result<(), Failure> {
    let Clusters::Migration { source, target } = clusters else {
        return Err(Failure::stderr("--from and --to are required"));
    };
    match command {
        MigrateCommand::Groups { options, .. } => {
            migrate_groups::run_between(&options, source, target).await
        }
        MigrateCommand::Positions { options, .. } => {
            migrate_positions::run(&options, source, target).await
        }
    }
}

#[derive(Subcommand)]
enum ToolsCommand {
    /// Creates symbolic links to this binary under the names of Kafka's scripts: kafka-topics.sh, kafka-topics, …
    Install {
        /// Where the links go; a directory of the PATH.
        directory: PathBuf,
    },
    /// The tools that are built in.
    List,
}

#[derive(Subcommand)]
enum TierCommand {
    /// The state of each tiered partition: copied, waiting, failed.
    Status {
        /// Only this topic.
        #[arg(long)]
        topic: Option<String>,
        /// Compare the metadata with the bucket: all manifest pages, and the size of every object.
        #[arg(long)]
        verify: bool,
        /// On a terminal, print every partition, as for a pipe.
        #[arg(long)]
        all: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        pages: Pages,
    },
    /// Objects in the bucket that no metadata name. The brokers keep them until --delete is given.
    Orphans {
        /// Delete the orphans and abort the unfinished uploads that are listed.
        #[arg(long)]
        delete: bool,
        /// Delete the orphans even if they are more than half of all objects, or include restore points.
        #[arg(long, requires = "delete")]
        force: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        pages: Pages,
    },
    /// Rebuilds a lost cluster from the bucket, in the empty directories of one controller.
    Restore(commands::tier_restore::TierRestore),
    /// Restores the newest restore point into a temporary directory, and reads it. Writes nothing to the bucket.
    Drill(commands::tier_drill::TierDrill),
    /// Lists the restore points of a running cluster, or those in the bucket of a properties file.
    RestorePoints(commands::tier_restore_points::RestorePoints),
    /// Brings a deleted topic back, from the last restore point that has it.
    Undelete(commands::tier_clone::TierClone),
    /// Makes a new topic with the records and settings of another, without copying remote segments.
    #[command(mut_arg("to", |to| to.required(true).help("The name of the new topic")))]
    Clone(commands::tier_clone::TierClone),
    /// Reads every remote segment and restore point, and checks it. Exits with 1 if a fault remains.
    Scrub(commands::tier_scrub::TierScrub),
    /// Shows the dollars a month of each topic in the cluster, and the changes that would save most.
    Cost(commands::tier_cost::TierCost),
    /// Measures how fast the bucket of a properties file responds: parallel ranged GETs of the segments that are in it.
    Measure {
        /// The properties file.
        config: PathBuf,
        /// A property that overrides the file and the environment.
        #[arg(long = "override", value_name = "KEY=VALUE")]
        overrides: Vec<String>,
        /// GETs at the same time.
        #[arg(long, default_value_t = 16)]
        concurrency: usize,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

impl Command {
    fn has_broker(&self) -> bool {
        matches!(self, Self::Dev(_) | Self::Server { .. })
    }
}

/// Tokio's default. All log directories share these threads, which start on demand. With Kafka's
/// `num.io.threads=8`, the calls that wait for one hung disk could take them all.
const MIN_BLOCKING_THREADS: usize = 512;
/// How long the process waits for running blocking calls when everything else has stopped.
const THREADS_TO_END: Duration = Duration::from_secs(2);

/// Runs the command that the arguments of the process name. `--version` prints `version`.
pub fn run_command_line(version: &'static str) -> ExitCode {
    end_quietly_without_reader();
    if let Some((tool, arguments)) = kafka_tool(std::env::args_os().collect()) {
        return run_tool(tool, arguments);
    }
    let (matches, clusters) = match target::parse(command_line(version)) {
        Ok(parsed) => parsed,
        Err(failure) => return failed(&failure.stderr.unwrap_or_default()),
    };
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let has_broker = arguments.command.has_broker();
    let serves = match &arguments.command {
        Command::Dev(dev) => !dev.has_command(),
        command => matches!(command, Command::Server { .. }),
    };
    let signal = match serves.then(StopSignal::install).transpose() {
        Ok(signal) => signal,
        Err(error) => return failed(&format!("no signal handlers: {error}")),
    };
    let levels = match arguments.command {
        Command::Dev(_) | Command::Check { .. } => logging::QUIET_LEVELS,
        Command::Tier {
            command: TierCommand::Drill(_),
        } => logging::ERROR_LEVELS,
        _ => logging::DEFAULT_LEVELS,
    };
    let writer = match has_broker
        .then(|| log_writer::LogWriter::start(std::io::stderr()))
        .transpose()
    {
        Ok(writer) => writer,
        Err(error) => return failed(&format!("no thread for the log: {error}")),
    };
    logging::start(arguments.log_json, levels, writer.clone());
    if has_broker && cfg!(panic = "abort") {
        panic_deadline::install(THREADS_TO_END);
    }
    // Standard error may block, and the process must still end.
    let code = run_on_runtime(arguments.command, clusters, signal, version, |message| {
        log_writer::write_message(writer.as_deref(), message);
        ExitCode::FAILURE
    });
    if let Some(writer) = writer {
        writer.wait_until_written(THREADS_TO_END);
    }
    code
}

fn run_on_runtime(
    command: Command,
    clusters: Clusters,
    signal: Option<StopSignal>,
    version: &'static str,
    failed: impl Fn(&str) -> ExitCode,
) -> ExitCode {
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .expect("no other provider was installed before");
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let threads = match &command {
        Command::Server { config, overrides } => Threads::of_file(config, overrides),
        Command::Dev(dev) => Given::read(dev).map(|given| Threads::of(&given.values)),
        _ => Ok(Threads::default()),
    };
    match threads {
        Ok(threads) => {
            threads.network.map(|n| builder.worker_threads(n));
            threads
                .io
                .map(|n| builder.max_blocking_threads(n.max(MIN_BLOCKING_THREADS)));
        }
        Err(message) => return failed(&message),
    }
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&format!("no runtime: {error}")),
    };
    if command.has_broker()
        && let Err(error) = watchdog::start(runtime.handle().clone())
    {
        return failed(&format!("no runtime: {error}"));
    }
    let result = runtime.block_on(run(command, clusters, signal, version));
    // Only a thread that a disk or a name server blocks still runs; the process ends without that thread.
    runtime.shutdown_timeout(THREADS_TO_END);
    result.unwrap_or_else(|message| failed(&message))
}

fn command_line(version: &'static str) -> clap::Command {
    target::with_connection_option(Arguments::command().version(version))
}

/// One of Kafka's tools, if the name of the program or the first argument is one, and the tool's own arguments.
fn kafka_tool(mut words: Vec<OsString>) -> Option<(&'static str, Vec<OsString>)> {
    for named in 0..2 {
        let name = words.get(named)?.to_str()?;
        if let Some(tool) = strandline_tools::tool_of(name) {
            return Some((tool, words.split_off(named + 1)));
        }
    }
    None
}

fn run_tool(tool: &'static str, arguments: Vec<OsString>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => {
            let status = runtime.block_on(strandline_tools::run(tool, arguments));
            // A thread that still waits for standard input must not delay the exit.
            runtime.shutdown_background();
            status
        }
        Err(error) => failed(&format!("no runtime: {error}")),
    }
}

/// `kafka-topics --list | head` is no failure: when the reader of standard output is gone, the process ends as other
/// programs do.
fn end_quietly_without_reader() {
    const KILLED_BY_SIGPIPE: i32 = 128 + 13;
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let told = panic.payload_as_str().unwrap_or_default();
        if told.starts_with("failed printing to std") {
            if told.contains("Broken pipe") {
                std::process::exit(KILLED_BY_SIGPIPE);
            }
            let _ = writeln!(std::io::stderr(), "strandline: {told}");
            std::process::exit(1);
        }
        report(panic);
    }));
}

fn failed(message: &str) -> ExitCode {
    log_writer::write_message(None, message);
    ExitCode::FAILURE
}

async fn run(
    command: Command,
    clusters: Clusters,
    signal: Option<StopSignal>,
    version: &'static str,
) -> Result<ExitCode, String> {
    if let Clusters::Announced(target) = &clusters {
        target::announce(target).await;
    }
    let done = match command {
        Command::Dev(dev) => return dev.run(signal).await,
        Command::Server { config, overrides } => {
            commands::server::run(&config, &overrides, signal).await
        }
        Command::Check {
            config,
            strict,
            all: true,
            overrides,
        } => commands::check::run_all(&config, &overrides, strict).await,
        Command::Check {
            config,
            strict,
            all: false,
            overrides,
        } => commands::check::run(&config, &overrides, strict).await,
        Command::Authority { config, issue } => commands::authority::run(&config, issue.as_deref()),
        Command::Demo {
            bootstrap,
            pages,
            bytes,
        } => commands::demo::run(bootstrap, &pages, bytes).await,
        Command::Cluster { command } => return commands::cluster::run(command).await,
        Command::Connection { command } => {
            commands::connection::run(command).map_err(|failure| failure.stderr.unwrap_or_default())
        }
        Command::Link { command } => commands::link::run(command).await,
        Command::Registry { command } => commands::registry::run(command)
            .await
            .map_err(|failure| failure.stderr.unwrap_or_default()),
        Command::Debug {
            command: DebugCommand::Bundle(arguments),
        } => commands::debug_bundle::run(arguments, version).await,
        Command::Tier { command } => tier(command).await,
        Command::Upgrade {
            command: UpgradeCommand::Status { json, pages },
        } => commands::upgrade_status::run(&pages, json).await,
        Command::Migrate { command } => {
            let outcome = migrate(command, &clusters).await;
            outcome.map_err(|failure| failure.stderr.unwrap_or_default())
        }
        Command::Tools { command } => match command {
            ToolsCommand::Install { directory } => commands::tools::install(&directory),
            ToolsCommand::List => {
                commands::tools::list();
                Ok(())
            }
        },
        Command::Completions { shell } => {
            commands::help_files::completions(command_line(version), shell);
            Ok(())
        }
        Command::ManPages { directory } => {
            commands::help_files::man_pages(command_line(version), &directory)
        }
        Command::Health { pages } => commands::health::run(&pages).await,
    };
    done.map(|()| ExitCode::SUCCESS)
}

async fn tier(command: TierCommand) -> Result<(), String> {
    match command {
        TierCommand::Status {
            topic,
            verify: true,
            json,
            pages,
            ..
        } => commands::tier_verify::run(&pages, topic.as_deref(), json).await,
        TierCommand::Status {
            topic,
            all: true,
            json,
            pages,
            ..
        } => commands::tier_status::run_all(&pages, topic.as_deref(), json).await,
        TierCommand::Status {
            topic, json, pages, ..
        } => commands::tier_status::run(&pages, topic.as_deref(), json).await,
        TierCommand::Orphans {
            delete,
            force,
            json,
            pages,
        } => {
            use commands::tier_orphans::{Action, run};
            let action = match (delete, force) {
                (false, _) => Action::List,
                (true, false) => Action::Delete,
                (true, true) => Action::ForceDelete,
            };
            run(&pages, action, json).await
        }
        TierCommand::Restore(arguments) => commands::tier_restore::run(arguments).await,
        TierCommand::Drill(arguments) => commands::tier_drill::run(arguments).await,
        TierCommand::RestorePoints(arguments) => {
            commands::tier_restore_points::run(arguments).await
        }
        TierCommand::Undelete(arguments) => {
            commands::tier_clone::run("/tier/undelete", arguments).await
        }
        TierCommand::Clone(arguments) => commands::tier_clone::run("/tier/clone", arguments).await,
        TierCommand::Cost(arguments) => commands::tier_cost::run(arguments).await,
        TierCommand::Scrub(arguments) => commands::tier_scrub::run(arguments).await,
        TierCommand::Measure {
            config,
            overrides,
            concurrency,
            json,
        } => commands::tier_measure::run(&config, &overrides, concurrency, json).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn undescribed(command: &clap::Command, found: &mut Vec<String>) {
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            if argument.get_help().is_none() && id != "help" && id != "version" {
                found.push(format!("{} {id}", command.get_name()));
            }
        }
        for inner in command.get_subcommands() {
            if inner.get_about().is_none() {
                found.push(inner.get_name().to_owned());
            }
            undescribed(inner, found);
        }
    }

    #[test]
    fn every_command_and_every_option_is_described() {
        let mut found = Vec::new();
        undescribed(&Arguments::command(), &mut found);
        assert!(found.is_empty(), "{found:?}");
    }
}
