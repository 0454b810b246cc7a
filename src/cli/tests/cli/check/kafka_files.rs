//! The properties and the log directories of an Apache Kafka installation.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::node::Node;

const CLUSTER: &str = "AAAAAAAAQACAAAAAAAAAAg";
/// The files are as Kafka 4.3.1 writes them, apart from the binary ones.
const KRAFT_META: &str = "#\n#Mon Jan 04 12:57:03 UTC 2027\nnode.id=1\ndirectory.id=7isF8VGowB4W89-xv0Bfdw\nversion=1\n\
                          cluster.id=AAAAAAAAQACAAAAAAAAAAg\n";
const KAFKA_PARTITION: &str = "version: 0\ntopic_id: 3isF8VGowB4W89-xv0Bfdw";

fn write(node: &Node, name: &str, text: &str) {
    let path = node.path(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Every file and directory, with the time of its last change.
fn tree(path: &Path) -> Vec<(PathBuf, SystemTime)> {
    let mut all = vec![(
        path.to_owned(),
        path.metadata().unwrap().modified().unwrap(),
    )];
    for entry in fs::read_dir(path).into_iter().flatten() {
        all.extend(tree(&entry.unwrap().path()));
    }
    all.sort();
    all
}

/// The error, which `check` and `server` must share.
fn start_error(node: &mut Node) -> String {
    let checked = node.check().unwrap_err();
    node.launch();
    let log = node.exit().unwrap_err();
    let (_, error) = checked.split_once("strandline: ").unwrap();
    assert!(log.contains(error), "{error}\n{log}");
    error.to_owned()
}

fn three_voters(node: &Node, more: &str) {
    let host = &node.host;
    node.configure(&format!(
        "controller.quorum.voters=1@{host}:9093,2@{host}:9094,3@{host}:9095\n{more}"
    ));
}

#[test]
fn kafkas_data_is_named_and_left_alone() {
    let zookeeper = format!("#\nbroker.id=1\nversion=0\ncluster.id={CLUSTER}\n");
    let quorum = ("__cluster_metadata-0/quorum-state", "{}");
    let partition = ("orders-0/partition.metadata", KAFKA_PARTITION);
    let segment = ("orders-0/00000000000000000000.log", "");
    for (setting, meta, (file, text), mode) in [
        ("log.dirs=kafka", KRAFT_META, quorum, "KRaft"),
        ("metadata.log.dir=kafka", KRAFT_META, quorum, "KRaft"),
        ("log.dirs=logs,kafka", KRAFT_META, partition, "KRaft"),
        ("log.dirs=kafka", &zookeeper, segment, "ZooKeeper"),
    ] {
        let mut node = Node::new();
        three_voters(&node, setting);
        write(&node, "kafka/meta.properties", meta);
        write(&node, &format!("kafka/{file}"), text);
        let before = tree(&node.path("kafka"));
        let error = start_error(&mut node);
        let (key, _) = setting.split_once('=').unwrap();
        let whose =
            format!("{key}: kafka holds the data of Apache Kafka ({mode} mode, cluster {CLUSTER})");
        assert!(error.starts_with(&whose), "{error}");
        assert!(error.contains("cluster link"), "{error}");
        assert_eq!(tree(&node.path("kafka")), before);
        assert!(!node.path("logs").exists());
    }
}

#[test]
fn kafkas_data_is_rejected_when_it_is_added_to_a_node_that_has_run() {
    let mut node = Node::new();
    node.configure(&format!("strandline.cluster.id={CLUSTER}"));
    node.start();
    node.stop();
    node.configure(&format!(
        "strandline.cluster.id={CLUSTER}\nlog.dirs=logs,kafka"
    ));
    // The first start finds no `meta.properties`.
    for (file, text) in [
        ("kafka/orders-0/partition.metadata", KAFKA_PARTITION),
        ("kafka/meta.properties", KRAFT_META),
    ] {
        write(&node, file, text);
        let before = tree(&node.path("kafka"));
        assert!(start_error(&mut node).contains("kafka holds the data of Apache Kafka"));
        assert_eq!(tree(&node.path("kafka")), before);
    }
}

#[test]
fn a_directory_that_kafka_has_only_formatted_passes() {
    let node = Node::new();
    three_voters(&node, "");
    write(&node, "logs/meta.properties", KRAFT_META);
    write(&node, "logs/bootstrap.checkpoint", "\0\0");
    let snapshot = "logs/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    write(&node, snapshot, "\0\0");
    node.check().unwrap();
}

#[test]
fn strandlines_own_partitions_pass_without_their_metadata() {
    let mut node = Node::new();
    node.start();
    let address = format!("{}:9092", node.host);
    let create = ["--bootstrap-server", &address, "--create", "--topic", "t"];
    node.run(&[&["kafka-topics"], &create[..]].concat())
        .unwrap();
    let partition = node.path("logs/t-0/partition.metadata");
    crate::node::eventually("the partition exists", || partition.exists().then_some(()));
    node.stop();
    fs::remove_dir_all(node.path("logs/__cluster_metadata")).unwrap();
    three_voters(&node, "");
    node.check().unwrap();
}

/// The properties of broker `id` of a cluster with ZooKeeper.
fn with_zookeeper(node: &Node, id: usize) -> String {
    let host = &node.host;
    format!(
        "broker.id={id}\nlisteners=PLAINTEXT://{host}:9092\nadvertised.listeners=PLAINTEXT://{host}:9092\nlog.dirs=logs\n\
         default.replication.factor=3\nstrandline.http.listener={host}:9644\nzookeeper.connect={host}:2181\n"
    )
}

#[test]
fn the_lines_in_place_of_zookeeper_connect_make_one_cluster() {
    let mut nodes = [Node::new(), Node::new(), Node::new()];
    let hosts: Vec<_> = nodes.iter().map(|node| node.host.clone()).collect();
    for (id, node) in nodes.iter_mut().enumerate() {
        let given = with_zookeeper(node, id);
        write(node, "server.properties", &given);
        let error = start_error(node);
        assert!(error.starts_with("zookeeper.connect: "), "{error}");
        let format = [
            "kafka-storage",
            "format",
            "-t",
            CLUSTER,
            "-c",
            "server.properties",
        ];
        assert!(node.run(&format).unwrap_err().contains("no ZooKeeper"));
        assert!(!node.path("logs").exists());
        let kept = given.lines();
        let kept = kept.filter(|line| !line.starts_with("zoo") && !line.starts_with("listeners"));
        let advised = error.lines().filter_map(|line| line.strip_prefix("    "));
        let mut text = kept.chain(advised).collect::<Vec<_>>().join("\n");
        for (other, host) in hosts.iter().enumerate().filter(|(other, _)| *other != id) {
            text = text.replacen("ID@HOST", &format!("{other}@{host}"), 1);
        }
        write(node, "server.properties", &text);
        node.launch();
    }
    nodes
        .iter_mut()
        .for_each(|node| node.wait_for_log("started"));
    let address = format!("{}:9092", hosts[0]);
    let create = ["--bootstrap-server", &address, "--create", "--topic", "t"];
    // The default replication factor needs all three brokers.
    nodes[0]
        .run(&[&["kafka-topics"], &create[..]].concat())
        .unwrap();
}

#[test]
fn a_single_broker_starts_with_zookeeper_connect_and_so_does_a_formatted_one() {
    let mut node = Node::new();
    let given = with_zookeeper(&node, 0);
    for text in [given.replace("factor=3", "factor=1"), given] {
        write(&node, "server.properties", &text);
        node.check().unwrap();
        node.start();
        node.stop();
    }
}

#[test]
fn a_missing_controller_listener_names_is_named() {
    let node = Node::new();
    let host = &node.host;
    for name in ["CONTROLLER", "QUORUM"] {
        let listeners = format!("listeners=PLAINTEXT://{host}:9092,{name}://{host}:9093");
        let voters = format!("controller.quorum.voters=1@{host}:9093");
        write(
            &node,
            "server.properties",
            &format!("{listeners}\n{voters}"),
        );
        let error = node.check().unwrap_err();
        let advice = format!("set controller.listener.names={name}");
        assert!(error.contains(&advice), "{error}");
    }
    write(&node, "server.properties", "listeners=CLIENTS://:9092");
    let error = node.check().unwrap_err();
    assert!(error.contains("listener.security.protocol.map"), "{error}");
}
