//! The server as a container's main process: signals, Kubernetes' variables, and `check` beside a start.
//! `tests/run namespaces` has the cases that need root.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::node::{Node, eventually};

const CLEAN_MARKER: &str = "logs/.kafka_cleanshutdown";

#[test]
fn each_signal_stops_a_running_server_cleanly() {
    let mut node = Node::new();
    for signal in ["TERM", "INT", "HUP"] {
        node.start();
        assert!(!node.path(CLEAN_MARKER).exists());
        node.signal(signal);
        assert!(node.exit().unwrap().contains("stopped cleanly"), "{signal}");
        assert!(node.path(CLEAN_MARKER).exists(), "{signal}");
    }
}

#[test]
fn a_server_under_nohup_survives_a_hangup() {
    let mut node = Node::new();
    node.launch_after("trap '' HUP");
    node.wait_for_log("started");
    node.signal("HUP");
    let server = format!("{}:9092", node.host);
    node.run(&[
        "kafka-topics",
        "--bootstrap-server",
        &server,
        "--create",
        "--topic",
        "t",
    ])
    .unwrap();
    assert!(!node.log().contains("stopping"));
    node.stop();
}

#[test]
fn a_signal_ends_a_start_that_waits_and_the_log_directory_stays_clean() {
    let mut node = Node::new();
    node.start();
    node.stop();
    let host = node.host.clone();
    let for_the_store = format!(
        "remote.log.storage.system.enable=true\nstrandline.remote.store.url=s3://bucket\n\
         strandline.remote.store.endpoint=http://{host}:1\nstrandline.remote.store.access.key.id=id\n\
         strandline.remote.store.secret.access.key=secret\nstrandline.remote.store.startup.timeout.ms=600000\n"
    );
    let for_voters = format!(
        "process.roles=broker\nlisteners=PLAINTEXT://{host}:9092\ncontroller.quorum.voters=2@{host}:1\nmetadata.log.dir=other\n"
    );
    let http = format!("{host}:9644");
    for signal in ["TERM", "HUP"] {
        for (properties, is_for_store) in [(&for_the_store, true), (&for_voters, false)] {
            node.configure(properties);
            node.launch();
            if is_for_store {
                node.wait_for_log("waiting for the object store");
            } else {
                let status = || node.run(&["health", "--http", &http]).err();
                eventually("the node waits", || {
                    status().filter(|text| text.contains("Connection refused (os error 111))"))
                });
            }
            assert!(!node.path(CLEAN_MARKER).exists());
            node.signal(signal);
            assert!(node.exit().unwrap().contains("stopped cleanly"));
            assert!(node.path(CLEAN_MARKER).exists(), "{signal} {properties}");
        }
    }
}

#[test]
fn a_signal_ends_a_start_that_cannot_read_its_configuration() {
    let mut node = Node::new();
    let file = node.path("server.properties");
    fs::remove_file(&file).unwrap();
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&file)
            .status()
            .unwrap()
            .success()
    );
    node.launch();
    // Returns when the server has opened the other end, which it does after it has set its handlers.
    let _writer = fs::File::options().write(true).open(&file).unwrap();
    node.signal("TERM");
    node.exit().unwrap();
}

#[test]
fn check_passes_what_starts_and_nothing_else() {
    let mut node = Node::new();
    let host = node.host.clone();
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let tiered = format!(
        "remote.log.storage.system.enable=true\nstrandline.remote.store.url=file://{}\n",
        node.path("store").display()
    );
    fs::write(node.path("file"), "").unwrap();
    for (properties, error) in [
        (format!("strandline.http.listener=:{port}"), None),
        (format!("{tiered}strandline.remote.cache.dir=cache"), None),
        (
            format!("{tiered}strandline.remote.cache.dir=file/cache"),
            Some("strandline.remote.cache.dir"),
        ),
        (
            format!("strandline.http.listener={host}:9092"),
            Some("strandline.http.listener"),
        ),
        (
            "strandline.http.listener=192.0.2.1:9644".to_owned(),
            Some("strandline.http.listener"),
        ),
        (
            format!("listeners=PLAINTEXT://192.0.2.1:9092,CONTROLLER://{host}:9093"),
            Some("listeners"),
        ),
        (
            format!("listeners=PLAINTEXT://{host}:9092,CONTROLLER://192.0.2.1:9093"),
            Some("listeners"),
        ),
        (
            format!("node.id=2\ncontroller.quorum.voters=2@{host}:9093"),
            Some("node.id"),
        ),
        ("strandline.cluster.id=another".to_owned(), Some("cluster")),
        (
            "metadata.log.dir=file/metadata".to_owned(),
            Some("file/metadata"),
        ),
    ] {
        node.configure(&properties);
        let checked = node.check();
        node.launch();
        if let Some(error) = error {
            for told in [checked, node.exit()] {
                let told = told.expect_err(&properties);
                assert!(
                    told.lines().last().unwrap().contains(error),
                    "{properties}: {told}"
                );
            }
        } else {
            checked.unwrap();
            node.wait_for_log("started");
            assert!(
                node.check().unwrap().contains("is in use"),
                "a running node passes"
            );
            node.stop();
        }
    }
}

#[test]
fn the_service_variables_of_kubernetes_are_skipped() {
    let mut node = Node::new();
    for service in [
        "KAFKA",
        "KAFKA_0",
        "KAFKA_UI",
        "KAFKA_CFG",
        "KAFKA_SSL_CLIENT_AUTH",
    ] {
        for (name, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "9092"),
            ("SERVICE_PORT_TCP_CLIENT", "9092"),
            ("PORT", "tcp://10.0.0.1:9092"),
            ("PORT_9092_TCP", "tcp://10.0.0.1:9092"),
            ("PORT_9092_TCP_PROTO", "tcp"),
            ("PORT_9092_TCP_PORT", "9092"),
            ("PORT_53_UDP_ADDR", "10.0.0.1"),
        ] {
            node.set_variable(&format!("{service}_{name}"), value);
        }
    }
    node.set_variable("KAFKA_NUM_PARTITIONS", 7);
    let strict = ["check", "--strict", "server.properties"];
    assert!(
        node.run(&strict)
            .unwrap()
            .contains("num.partitions=7 (environment)")
    );
    node.set_variable("KAFKA_ADVERTISED_PORT", 9092);
    assert!(
        node.run(&strict)
            .unwrap_err()
            .contains("advertised.port: unknown property")
    );
}

#[test]
fn an_http_request_that_never_ends_causes_no_error_at_a_stop() {
    let directory = tempfile::tempdir().unwrap();
    let (mut dev, [_, http]) =
        strandline_tests::BrokerProcess::dev(crate::node::BINARY, directory.path(), &[]);
    let mut unfinished = TcpStream::connect(&http).unwrap();
    unfinished.write_all(b"GET /livez HTTP/1.1\r\n").unwrap();
    // A later request is served, so the broker has accepted the first.
    let mut later = TcpStream::connect(&http).unwrap();
    later.write_all(b"GET /livez HTTP/1.0\r\n\r\n").unwrap();
    assert!(later.read_to_end(&mut Vec::new()).unwrap() > 0);
    assert!(dev.stop(strandline_tests::PATIENCE).unwrap().success());
    assert!(!dev.log().contains("did not stop"), "{}", dev.log());
}
