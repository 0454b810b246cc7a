//! Stops a start on files that belong to an Apache Kafka installation: its log directories, or the
//! properties of a cluster with ZooKeeper. Writes nothing.
//!
//! Strandline writes Kafka's formats, so only a few marks tell the two apart. A directory that
//! Kafka's `kafka-storage.sh format` has only formatted has none of them, and neither has one that
//! a release of Strandline has written.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use strandline_log::LogDir;
use strandline_metadata::config::keys;
use strandline_net::host_and_port;
use strandline_node::config::{
    Endpoint, Settings, SettingsError, host_name, is_unspecified, metadata_parent,
    metadata_property,
};
use strandline_quorum::is_new;

/// The first port that the advice tries for the controller listener.
const CONTROLLER_PORT: u16 = 9093;

pub(crate) fn check_kafka_leftovers(settings: &Settings) -> Result<(), SettingsError> {
    // The quorum reports a metadata directory that cannot be read.
    let has_metadata = !is_new(&settings.metadata_dir).unwrap_or(false);
    let logs = settings.log_dirs.iter().map(PathBuf::as_path);
    let logs = logs.filter(|_| settings.roles.broker || !has_metadata);
    let mut directories: Vec<_> = logs.map(|path| ("log.dirs", path)).collect();
    let log_count = directories.len();
    directories.push((metadata_property(settings), metadata_parent(settings)));
    for (index, (property, directory)) in directories.iter().enumerate() {
        // A broker sets unknown partitions aside at each start, and deletes them later. So Kafka's
        // partitions are in a directory that is new to the broker. A start searches no other one.
        let may_be_new = !has_metadata || index < log_count && is_new_to_strandline(directory);
        let mode = if is_of_zookeeper_mode(directory) {
            Some("ZooKeeper")
        } else if may_be_new && has_kafka_log(directory) {
            // Without `meta.properties`, the partitions of both modes look alike.
            LogDir::is_formatted_by_kafka(directory).then_some("KRaft")
        } else {
            continue;
        };
        return Err(kafka_data(property, directory, mode));
    }
    let is_formatted = |(_, path): &(_, &Path)| !LogDir::meta_properties(path).is_empty();
    if !has_metadata && !directories.iter().any(is_formatted) && expects_zookeeper(settings) {
        return Err(quorum_advice(settings));
    }
    Ok(())
}

/// Operators of Kafka often remove `meta.properties` after an error about its ids.
fn is_new_to_strandline(directory: &Path) -> bool {
    LogDir::meta_properties(directory).is_empty() || LogDir::is_formatted_by_kafka(directory)
}

/// Only a broker with ZooKeeper writes version 0.
fn is_of_zookeeper_mode(directory: &Path) -> bool {
    let properties = LogDir::meta_properties(directory);
    properties.get("version").is_some_and(|text| text == "0")
}

/// Whether Kafka has run its quorum in the directory, or has created a partition there.
fn has_kafka_log(directory: &Path) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    directory.join("__cluster_metadata-0/quorum-state").exists()
        || entries.any(|entry| LogDir::is_kafka_partition(&entry.path()))
}

fn kafka_data(property: &str, directory: &Path, mode: Option<&str>) -> SettingsError {
    let cluster = LogDir::stored_cluster_id(directory).map(|id| format!(", cluster {id}"));
    let origin = mode.map(|mode| format!(" ({mode} mode{})", cluster.unwrap_or_default()));
    SettingsError::Property {
        property: property.to_owned(),
        reason: format!(
            "{} holds the data of Apache Kafka{}, which Strandline cannot take over. Nothing was changed. \
             Give Strandline empty directories, and copy the topics from the running Kafka cluster with a cluster link \
             (`strandline link --help`, docs/MIGRATION.md)",
            directory.display(),
            origin.unwrap_or_default()
        ),
    }
}

/// The file was written for one of several brokers, and each of them would found its own cluster.
fn expects_zookeeper(settings: &Settings) -> bool {
    let connect = settings.properties.get("zookeeper.connect");
    connect.is_some_and(|servers| !servers.is_empty())
        && settings.voters.is_empty()
        && settings.controller_contacts.is_empty()
        && settings.file().number_of(keys::DEFAULT_REPLICATION_FACTOR) > 1
}

/// The lines that give this node a controller listener, and that listener's address for the others.
fn controller_lines(settings: &Settings) -> (String, String) {
    if let Some((_, announced)) = &settings.controller_listener {
        return (String::new(), announced.clone());
    }
    let taken: BTreeSet<_> = settings.listeners.iter().map(|e| e.port).collect();
    let port = (CONTROLLER_PORT..=u16::MAX).find(|port| !taken.contains(port));
    let port = port.unwrap_or(CONTROLLER_PORT);
    let host_of = |endpoints: &[Endpoint]| {
        let name = &settings.inter_broker_listener;
        let found = endpoints.iter().find(|endpoint| endpoint.name == *name);
        found.map_or_default(|e| e.host.clone())
    };
    let mut reached = host_of(&settings.advertised);
    if is_unspecified(&reached) {
        reached = host_name();
    }
    let listeners = settings.listeners.iter();
    let listeners = listeners.map(|e| format!("{}://{},", e.name, host_and_port(&e.host, e.port)));
    let name = &settings.controllers;
    let lines = format!(
        "    listeners={}{name}://{}\n    controller.listener.names={name}\n",
        listeners.collect::<String>(),
        host_and_port(&host_of(&settings.listeners), port)
    );
    (lines, host_and_port(&reached, port))
}

fn quorum_advice(settings: &Settings) -> SettingsError {
    let (lines, own) = controller_lines(settings);
    let port = own.rsplit(':').next().unwrap_or_default();
    let replaced = if lines.is_empty() {
        "this line in place of zookeeper.connect"
    } else {
        "these lines in place of zookeeper.connect and listeners"
    };
    SettingsError::Property {
        property: "zookeeper.connect".to_owned(),
        reason: format!(
            "Strandline has no ZooKeeper, so each broker with this file would found a cluster of its own.\n\
             Put {replaced}:\n\n\
             {lines}    controller.quorum.voters={}@{own},ID@HOST:{port},ID@HOST:{port}\n\n\
             ID and HOST stand for the broker.id and the host of two other brokers. All brokers need the same voters.\n\
             For a single broker, remove zookeeper.connect and set default.replication.factor=1.",
            settings.node_id
        ),
    }
}
