//! `strandline cluster` against two processes.

use std::process::Command;

use serde_json::Value;

use crate::node::{BINARY, Node, eventually};

#[test]
fn a_broker_is_added_missed_and_decommissioned() {
    let (mut first, mut second) = (Node::new(), Node::new());
    second.configure(&format!(
        "node.id=2\nprocess.roles=broker\nlisteners=PLAINTEXT://{}:9092\ncontroller.quorum.voters=1@{}:9093\n",
        second.host, first.host
    ));
    // The second node's address comes first, so the commands must get past it while it is down.
    let http = format!("{}:9644,{}:9644", second.host, first.host);
    let cluster = |words: &[&str]| {
        let mut command = Command::new(BINARY);
        let output = command
            .arg("cluster")
            .args(words)
            .args(["--http", &http])
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    let status_is = |code, text: &str| {
        eventually(text, || {
            Some(cluster(&["status"])).filter(|found| found.0 == code && found.1.contains(text))
        })
    };
    assert_eq!(cluster(&["status"]).0, 1);
    assert_eq!(cluster(&["can-stop", "1"]).0, 1);
    first.launch();
    status_is(0, "is healthy");
    let bootstrap = format!("{}:9092", first.host);
    let create = [
        "kafka-topics",
        "--bootstrap-server",
        &bootstrap,
        "--create",
        "--topic",
        "t",
        "--partitions",
        "4",
    ];
    first.run(&create).unwrap();
    second.launch();
    status_is(0, "2        up");

    let (code, plan) = cluster(&["balance", "--dry-run"]);
    assert!(code == 0 && plan.contains("2 replica(s) to copy"), "{plan}");
    let (code, text) = cluster(&["balance"]);
    assert!(
        code == 0 && text.contains("The balance has ended.\n"),
        "{text}"
    );
    let status: Value = serde_json::from_str(&cluster(&["status", "--json"]).1).unwrap();
    assert_eq!(status["brokers"][1]["leaders"], 2, "{status}");

    let (code, text) = cluster(&["can-stop", "1", "--wait"]);
    assert!(
        code == 0
            && text.contains("warning: the only controller")
            && text.contains("go offline: t-"),
        "{text}"
    );
    let (code, text) = cluster(&["can-stop", "7", "--wait"]);
    assert!(code == 1 && text.contains("has no node 7"), "{text}");
    let (code, text) = cluster(&["can-stop", "1", "--wait", "--timeout", "30"]);
    assert!(code == 2 && text.contains("30s or 30ms"), "{text}");

    let (code, text) = cluster(&["decommission", "1"]);
    assert!(code == 1 && text.contains("would have no voter"), "{text}");
    let (code, text) = cluster(&["decommission", "2"]);
    assert!(
        code == 0 && text.contains("Broker 2 is decommissioned"),
        "{text}"
    );
    assert_eq!(cluster(&["decommission", "2", "--cancel"]).0, 0);
    status_is(0, "2        up");
    drop(second);
    let (code, text) = cluster(&["can-stop", "1", "--alone", "--wait", "--timeout", "1s"]);
    assert!(
        code == 3 && text.contains("cannot stop now.\n  brokers that are down or not in sync: 2"),
        "{text}"
    );
    status_is(3, "broker 2 is down");
}
