//! The `tier` commands while the store responds with 503 SlowDown.

use std::time::Duration;

use serde_json::Value;
use strandline_tests::{Fault, S3Server};

use crate::node::{Node, eventually};
use crate::secrets::tiered;

const DRILL: &str = "tier drill server.properties --temp-dir . --json";

fn run(node: &Node, line: &str) -> Result<String, String> {
    let line = line.replace("HOST", &node.host);
    node.run(&line.split(' ').collect::<Vec<_>>())
}

/// Has one remote segment, and a restore point with a tail.
fn node_with_point(store: &S3Server) -> Node {
    let mut node = Node::new();
    node.configure(&format!(
        "{}\nremote.log.manager.task.interval.ms=100\nstrandline.remote.restore.point.interval.ms=3600000",
        tiered(&store.endpoint())
    ));
    node.start();
    for line in [
        "kafka-topics --bootstrap-server HOST:9092 --create --topic t --config remote.storage.enable=true --config segment.bytes=1048576",
        "kafka-producer-perf-test --bootstrap-server HOST:9092 --topic t --num-records 1500 --record-size 1000 --throughput -1",
    ] {
        run(&node, line).unwrap();
    }
    eventually("a segment is uploaded", || {
        let status = run(&node, "tier status --json --http HOST:9644").ok()?;
        status.contains("\"remote_segments\": 1").then_some(())
    });
    run(&node, "tier restore-points --create --http HOST:9644").unwrap();
    node
}

/// Runs a command. The requests for `part` are throttled for five seconds from the first one.
fn run_throttled(node: &Node, store: &S3Server, part: &str, line: &str) -> String {
    let reads = || store.count("GET", part) + store.count("HEAD", part);
    let before = reads();
    store.inject("*", part, u32::MAX, Fault::SlowDown);
    std::thread::scope(|scope| {
        let command = scope.spawn(|| run(node, line));
        eventually("the command is throttled", || {
            (reads() > before).then_some(())
        });
        std::thread::sleep(Duration::from_secs(5));
        store.heal();
        let output = command.join().unwrap();
        output.unwrap_or_else(|error| panic!("{line}, {part}: {error}"))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_wait_through_five_seconds_of_throttling() {
    let store = S3Server::start().await;
    let mut node = node_with_point(&store);
    for part in ["", "/segments/"] {
        let scrub = run_throttled(&node, &store, part, "tier scrub --http HOST:9644");
        assert!(scrub.contains(": 0 faulty"), "{scrub}");
        let verify = run_throttled(&node, &store, part, "tier status --verify --http HOST:9644");
        assert!(
            verify.contains("t-0: 1 segments, 0 manifest pages, 0 faults"),
            "{verify}"
        );
    }
    node.stop();
    let drill = run_throttled(&node, &store, "", DRILL);
    assert!(drill.contains("\"remote_samples\":3"), "{drill}");
    std::fs::remove_dir_all(node.path("logs")).unwrap();
    run_throttled(&node, &store, "", "tier restore server.properties");
    node.start();
    eventually("the records are restored", || {
        let offsets = run(
            &node,
            "kafka-get-offsets --bootstrap-server HOST:9092 --topic t",
        )
        .ok()?;
        offsets.contains("t:0:1500").then_some(())
    });
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_that_is_throttled_beyond_its_deadline_is_incomplete_and_has_no_fault() {
    let store = S3Server::start().await;
    let mut node = node_with_point(&store);
    node.stop();
    // The drill's restore probes the log object with one request, and then its broker reads it.
    for served in [0, 1] {
        store.heal();
        store.inject("GET", ".log", served, Fault::SlowFirstByte(Duration::ZERO));
        store.inject("GET", ".log", u32::MAX, Fault::SlowDown);
        let output = run(&node, DRILL).unwrap_err();
        let mut values = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
        let report = values.next().unwrap().unwrap();
        let reason = ["the object store is busy", "throttles requests"][served as usize];
        assert!(report["unchecked"].to_string().contains(reason), "{output}");
        assert_eq!(report["faults"], serde_json::json!([]), "{output}");
        assert!(
            report["ok"] == false && output.contains("incomplete"),
            "{output}"
        );
    }
}
