//! `kafka-storage`: the log directories of a process before its first start.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use strandline_log::{LogDir, identify};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::{FIRST_START, FirstStart};
use strandline_types::base64_id;
use uuid::Uuid;

use crate::command::{Failure, Outcome, parse};
use crate::features::{self, NEWEST, levels_of, metadata_level};
use crate::properties::Properties;
use crate::scram::first_user;

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// The owner of the log directories.
    Info {
        /// The properties file of the process.
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Prepares the log directories.
    Format(Format),
    /// The levels of a release of Kafka.
    VersionMapping {
        /// 4.1, 4.3-IV0, …
        #[arg(short, long, default_value = NEWEST)]
        release_version: String,
    },
    /// The features that a level needs.
    FeatureDependencies {
        /// NAME=LEVEL
        #[arg(short, long, required = true)]
        feature: Vec<String>,
    },
    /// A new id for a cluster.
    RandomUuid,
}

#[derive(clap::Args)]
struct Format {
    /// The properties file of the process.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// The id of the cluster, the same for all its processes.
    #[arg(short = 't', long)]
    cluster_id: String,
    /// A user that is there from the first start on: 'SCRAM-SHA-256=[name=alice,password=SECRET]', where
    /// iterations=NUMBER, and salt="…" with saltedpassword="…" in place of the password, are possible too.
    #[arg(short = 'S', long)]
    add_scram: Vec<String>,
    /// Leave directories alone that are formatted.
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// The release of Kafka whose levels the cluster begins with: 4.3.
    #[arg(short, long)]
    release_version: Option<String>,
    /// The level that a feature begins with: NAME=LEVEL.
    #[arg(short, long)]
    feature: Vec<String>,
    /// This controller founds the quorum, whatever other controllers its properties name.
    #[arg(short, long, group = "quorum")]
    standalone: bool,
    /// This controller waits until it is added to a quorum.
    #[arg(short = 'N', long, group = "quorum")]
    no_initial_controllers: bool,
    /// Not supported: see --standalone and controller.quorum.voters.
    #[arg(short = 'I', long, group = "quorum")]
    initial_controllers: Option<String>,
}

/// The properties that this tool needs.
struct Node {
    id: i32,
    log_dirs: Vec<PathBuf>,
    metadata_dir: PathBuf,
    is_controller: bool,
    has_voters: bool,
    /// The file is for one of several brokers with ZooKeeper, each of which would found its own cluster.
    expects_zookeeper: bool,
}

impl Node {
    fn load(path: &Path) -> Result<Self, Failure> {
        let properties = Properties::load(path)?.resolved_for_node()?;
        let pairs = properties.iter().map(|(k, v)| (k.clone(), v.clone()));
        let config = BrokerConfig {
            file: pairs.collect(),
            ..BrokerConfig::default()
        };
        let text = |key: &str| config.get(key).filter(|value| !value.is_empty());
        let dirs = text("log.dirs").unwrap_or_default();
        let dirs = dirs.split(',').map(str::trim).filter(|d| !d.is_empty());
        let log_dirs: Vec<PathBuf> = dirs.map(PathBuf::from).collect();
        let first = log_dirs.first().cloned();
        let named = text("metadata.log.dir").map(PathBuf::from);
        let metadata_dir = named
            .or(first)
            .ok_or_else(|| Failure::stderr("log.dirs: names no directory"))?;
        let roles = text("process.roles").unwrap_or_default();
        let id = properties.number("broker.id", 1)?;
        let is_set = |key| properties.get(key).is_some_and(|value| !value.is_empty());
        let expects_zookeeper = is_set("zookeeper.connect")
            && !is_set("controller.quorum.voters")
            && !is_set("controller.quorum.bootstrap.servers")
            && properties.number("default.replication.factor", 1)? > 1;
        Ok(Self {
            expects_zookeeper,
            id: properties.number("node.id", id)?,
            log_dirs,
            metadata_dir,
            is_controller: roles.is_empty() || roles.contains("controller"),
            has_voters: roles.is_empty() || text("controller.quorum.voters").is_some(),
        })
    }

    /// All directories, each once, in order.
    fn directories(&self) -> BTreeSet<&Path> {
        let all = self.log_dirs.iter().chain([&self.metadata_dir]);
        all.map(PathBuf::as_path).collect()
    }
}

pub fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    match options.command {
        Command::Info { config } => info(&Node::load(&config)?),
        Command::Format(options) => format(&Node::load(&options.config)?, &options),
        Command::VersionMapping { release_version } => features::version_mapping(&release_version),
        Command::FeatureDependencies { feature } => features::dependencies(&feature),
        Command::RandomUuid => {
            println!("{}", random_id());
            Ok(())
        }
    }
}

/// Some of Kafka's tools take an id that begins with `-` for an option.
fn random_id() -> String {
    let mut ids = std::iter::repeat_with(|| base64_id(Uuid::new_v4()));
    ids.find(|id| !id.starts_with('-')).unwrap_or_default()
}

fn info(node: &Node) -> Outcome {
    let (mut found, mut problems) = (Vec::new(), Vec::new());
    let mut known: Option<BTreeMap<String, String>> = None;
    for directory in node.directories() {
        let shown = directory.display();
        if !directory.is_dir() {
            problems.push(format!("{shown} does not exist"));
            continue;
        }
        found.push(shown.to_string());
        let properties = LogDir::meta_properties(directory);
        if properties.is_empty() {
            problems.push(format!("{shown} is not formatted."));
            continue;
        }
        let first = known.get_or_insert_with(|| properties.clone());
        for key in ["cluster.id", "node.id"] {
            if properties.get(key) != first.get(key) {
                problems.push(format!(
                    "{shown}: its {key} is not that of the other directories"
                ));
            }
        }
    }
    if !found.is_empty() {
        let plural = if found.len() == 1 { "y" } else { "ies" };
        println!("Found log director{plural}:\n  {}\n", found.join("\n  "));
    }
    if let Some(known) = known {
        let pairs: Vec<String> = known.iter().map(|(k, v)| format!("{k}={v}")).collect();
        println!("Found metadata: {{{}}}\n", pairs.join(", "));
    }
    if problems.is_empty() {
        return Ok(());
    }
    println!("Found problems:\n  {}\n", problems.join("\n  "));
    Err(Failure::default())
}

/// Whether the process founds the quorum; `None`: as its properties say.
fn founds(node: &Node, options: &Format) -> Result<Option<bool>, Failure> {
    let refused = |reason: &str| Err(Failure::stderr(reason));
    if options.initial_controllers.is_some() {
        return refused(
            "--initial-controllers is not supported. Either name the first controllers in controller.quorum.voters, or format \
             one with --standalone, the others with --no-initial-controllers, and add these with kafka-metadata-quorum \
             add-controller.",
        );
    }
    if options.standalone && node.has_voters {
        return refused(
            "You cannot specify controller.quorum.voters and format the node with --initial-controllers or --standalone. If you \
             want to use dynamic quorum, please remove controller.quorum.voters and specify controller.quorum.bootstrap.servers \
             instead.",
        );
    }
    let is_chosen = options.standalone || options.no_initial_controllers;
    if node.is_controller && !node.has_voters && !is_chosen {
        return refused(
            "Because controller.quorum.voters is not set on this controller, you must specify one of the following: \
             --standalone, --initial-controllers, or --no-initial-controllers.",
        );
    }
    let chosen = is_chosen && !node.has_voters;
    Ok(chosen.then_some(options.standalone))
}

/// Refuses levels that a new cluster does not begin with: they are the newest, and `kafka-features` changes them.
fn check_levels(options: &Format) -> Outcome {
    let newest = metadata_level(NEWEST)?;
    let release = options.release_version.as_deref().unwrap_or(NEWEST);
    if metadata_level(release)? != newest {
        let reason = format!("A new cluster has metadata.version {NEWEST}, not {release}.");
        return Err(Failure::stderr(reason));
    }
    if options.feature.is_empty() {
        return Ok(());
    }
    for (name, level) in features::parse_levels(&options.feature)? {
        match levels_of(newest).find(|(known, _)| *known == name) {
            None => return Err(Failure::stderr(format!("Unsupported feature: {name}."))),
            Some((_, first)) if first != level => {
                let reason = format!("A new cluster has {name}={first}, not {level}.");
                return Err(Failure::stderr(reason));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

fn format(node: &Node, options: &Format) -> Outcome {
    let cluster_id = options.cluster_id.trim();
    if cluster_id.is_empty() || !cluster_id.chars().all(|c| c.is_ascii_graphic()) {
        return Err(Failure::stderr(
            "--cluster-id: visible ASCII characters only; kafka-storage random-uuid makes an id",
        ));
    }
    let founds = founds(node, options)?;
    check_levels(options)?;
    let users = options.add_scram.iter().map(|given| first_user(given));
    let first = FirstStart {
        founds,
        records: users.collect::<Result<_, _>>()?,
    };
    let mut left = Vec::new();
    for directory in node.directories() {
        let shown = directory.display();
        let known = LogDir::meta_properties(directory);
        match known.get("cluster.id") {
            Some(found) if found != cluster_id => {
                return Err(Failure::stderr(format!(
                    "Invalid cluster.id in: {shown}/meta.properties. Expected {cluster_id}, but read {found}"
                )));
            }
            Some(_) if !options.ignore_formatted => {
                return Err(Failure::stderr(format!(
                    "Log directory {shown} is already formatted. Use --ignore-formatted to ignore this directory and format the \
                     others."
                )));
            }
            Some(_) => {}
            None => left.push(directory),
        }
    }
    if left.is_empty() {
        println!("All of the log directories are already formatted.");
        return Ok(());
    }
    if node.expects_zookeeper && left.len() == node.directories().len() {
        return Err(Failure::stderr(format!(
            "zookeeper.connect: Strandline has no ZooKeeper, so each broker with this file would found a cluster of its own. \
             `strandline check {}` prints the lines to use instead.",
            options.config.display()
        )));
    }
    // The directory of the metadata is the last one: where it is formatted, all are.
    left.sort_by_key(|directory| *directory == node.metadata_dir);
    for directory in left {
        let kind = match (directory == node.metadata_dir, founds) {
            (false, _) => "data",
            (true, Some(true)) => "dynamic metadata voter",
            (true, _) => "metadata",
        };
        println!(
            "Formatting {kind} directory {} with metadata.version {NEWEST}.",
            directory.display()
        );
        let failed = |e: &dyn std::fmt::Display| {
            Failure::stderr(format!(
                "Error while formatting {}: {e}",
                directory.display()
            ))
        };
        std::fs::create_dir_all(directory).map_err(|e| failed(&e))?;
        if directory == node.metadata_dir {
            write_for_owner(&directory.join(FIRST_START), &first.encode())
                .map_err(|e| failed(&e))?;
        }
        identify(directory, node.id, Some(cluster_id)).map_err(|e| failed(&e))?;
    }
    Ok(())
}

/// Writes a file that nobody else may read: it can have credentials.
fn write_for_owner(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let temporary = path.with_extension("tmp");
    let _ = std::fs::remove_file(&temporary);
    let mut options = std::fs::OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)
}
