//! Spans: a log line names the connection, request, partition or upload that it concerns.

use crate::node::{BINARY, Node, eventually};

#[test]
fn the_level_of_the_broker_shows_the_spans_of_all_its_crates() {
    let mut node = Node::new();
    node.configure(&format!(
        "remote.log.storage.system.enable=true\nstrandline.remote.store.url=file://{}\n\
         remote.log.manager.task.interval.ms=100\n",
        node.path("bucket").display()
    ));
    node.set_variable("STRANDLINE_LOG", "strandline_broker=trace");
    node.start();
    let run = |command: &str| {
        let line = format!("{command} --bootstrap-server {}:9092 --topic t", node.host);
        node.run(&line.split(' ').collect::<Vec<_>>()).unwrap();
    };
    run("kafka-topics --create --config remote.storage.enable=true --config segment.ms=100");
    // Uploads overlap, so a later segment can finish first.
    let log = eventually("the upload of the first segment", || {
        run("kafka-producer-perf-test --num-records 1 --record-size 10 --throughput -1");
        Some(node.log()).filter(|log| log.contains("base_offset=0}: the segment is uploaded"))
    });
    for parts in [
        [
            "connection{listener=PLAINTEXT peer=127.",
            "request{api=Produce ",
            "the request is complete",
        ],
        ["replica{partition=t-0}", "appended", "log_end_offset=1"],
        [
            "remote_log{partition=t-0}:upload{segment=",
            "base_offset=0}",
            "the segment is uploaded",
        ],
    ] {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(log.lines().any(has_all), "{parts:?} in\n{log}");
    }
    // A shard may append the records of one client on the thread of another.
    let mut appends = log.lines().filter(|line| line.contains("appended"));
    assert!(appends.all(|line| !line.contains("connection{")), "{log}");
}

#[test]
fn a_line_names_its_connection_at_the_default_level() {
    let mut node = Node::new();
    node.configure("");
    node.start();
    let mut client = std::net::TcpStream::connect(format!("{}:9092", node.host)).unwrap();
    std::io::Write::write_all(&mut client, &[0xff; 16]).unwrap();
    eventually("the line about the frame", || {
        node.log().contains("connection{listener=").then_some(())
    });
}

#[test]
fn a_replica_is_named_after_the_level_was_raised() {
    let mut node = Node::new();
    node.set_variable("STRANDLINE_LOG", "warn");
    node.launch();
    let run = |command: &str| {
        let line = format!("{command} --bootstrap-server {}:9092", node.host);
        node.run(&line.split(' ').collect::<Vec<_>>())
    };
    let produce =
        "kafka-producer-perf-test --topic t --num-records 1 --record-size 10 --throughput -1";
    eventually("a topic", || run("kafka-topics --create --topic t").ok());
    run(produce).unwrap();
    run("kafka-configs --alter --broker-logger 1 --add-config strandline_broker=TRACE").unwrap();
    run(produce).unwrap();
    node.wait_for_log("replica{partition=t-0}");
}

#[test]
fn a_start_that_fails_ends_although_standard_error_blocks() {
    use std::io::Write;

    let (_unread, mut full) = std::os::unix::net::UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[0; 4096]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let mut server = std::process::Command::new(BINARY)
        .arg("server")
        .arg(Node::new().path("missing.properties"))
        .env("STRANDLINE_LOG", "strandline=loud")
        .stderr(std::os::fd::OwnedFd::from(full))
        .spawn()
        .unwrap();
    eventually("the process ends", || server.try_wait().unwrap());
    assert_eq!(server.wait().unwrap().code(), Some(1));
}
