//! `strandline tier restore`, killed at ever later moments, and its dry run.

use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::node::{BINARY, Node};

/// An empty node with the bucket of a lost cluster.
fn node_with_bucket() -> Node {
    let node = Node::new();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fixtures/formats/level-2.tar.gz"
    );
    assert!(
        Command::new("tar")
            .args(["-xzf", archive, "remote"])
            .current_dir(node.path(""))
            .status()
            .unwrap()
            .success()
    );
    node.configure(&format!(
        "remote.log.storage.system.enable=true\nstrandline.remote.store.url=file://{}",
        node.path("remote").display()
    ));
    node
}

#[test]
fn a_dry_run_prints_its_plan_and_fails_if_the_real_command_would_stop() {
    let mut node = node_with_bucket();
    let restore = |node: &Node, options: &[&str]| {
        node.run(&[&["tier", "restore", "server.properties"], options].concat())
    };
    restore(&node, &["--dry-run"]).unwrap();

    let controller = TcpListener::bind((node.host.as_str(), 9093)).unwrap();
    restore(&node, &[]).unwrap_err();
    let printed = restore(&node, &["--dry-run"]).unwrap_err();
    let (plan, error) = printed.split_once("would stop").unwrap();
    assert!(plan.contains("end offset 1490"), "{printed}");
    assert!(error.contains("accepts connections"), "{printed}");
    assert!(error.contains("--force"), "{printed}");
    let printed = restore(&node, &["--dry-run", "--json"]).unwrap_err();
    let report: serde_json::Value = serde_json::from_str(printed.lines().next().unwrap()).unwrap();
    assert!(report["warnings"].to_string().contains("needs --force"));
    restore(&node, &["--dry-run", "--force"]).unwrap();
    drop(controller);

    restore(&node, &[]).unwrap();
    restore(&node, &["--force"]).unwrap_err();
    let printed = restore(&node, &["--dry-run", "--force"]).unwrap_err();
    let (_, error) = printed.split_once("would stop").unwrap();
    assert!(error.contains("needs empty directories"), "{printed}");
    assert!(!error.contains("--force"), "{printed}");

    restore(&node, &["--undo", "--dry-run"]).unwrap();
    // A salvaged cluster that has run may have accepted records.
    node.start();
    node.stop();
    restore(&node, &["--undo"]).unwrap_err();
    let printed = restore(&node, &["--undo", "--dry-run"]).unwrap_err();
    assert!(printed.contains("the undo would stop"), "{printed}");
    restore(&node, &["--undo", "--dry-run", "--force"]).unwrap();
}

#[test]
fn a_restore_that_is_killed_again_and_again_ends_with_every_record() {
    let mut node = node_with_bucket();
    let (restore, began) = (["tier", "restore", "server.properties"], Instant::now());
    let report = node
        .run(&[&restore[..], &["--dry-run", "--json"]].concat())
        .unwrap();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["topics"][0]["partitions"][0]["end_offset"], 1490);
    let name = format!("{}=t", report["topics"][0]["kafka_id"].as_str().unwrap());
    let mut lifetime = began.elapsed() / 2;

    assert!(!report["warnings"].to_string().contains("voters"));
    let voters = format!("controller.quorum.voters=1@{0}:9093,2@{0}:9094", node.host);
    let of_two = node.run(
        &[
            &restore[..],
            &["--dry-run", "--json", "--override", &voters],
        ]
        .concat(),
    );
    assert!(of_two.unwrap().contains("the 2 voters 1, 2"));

    while !node.path("logs/__cluster_metadata").exists()
        || node.path("logs/.restore-claim").exists()
    {
        let mut command = Command::new(BINARY);
        command
            .args(restore)
            .args(["--name", &name])
            .env_clear()
            .current_dir(node.path(""));
        let mut child = command.stdout(Stdio::null()).spawn().unwrap();
        std::thread::sleep(lifetime);
        child.kill().unwrap();
        assert!(matches!(child.wait().unwrap().code(), None | Some(0)));
        lifetime = lifetime.mul_f64(1.05);
        assert!(lifetime < Duration::from_secs(60));
    }

    node.start();
    let consume = format!(
        "kafka-console-consumer --bootstrap-server {}:9092 --topic t --partition 0 --offset 0 --max-messages 1490 --timeout-ms 30000 \
         --formatter-property print.offset=true --formatter-property print.value=false",
        node.host
    );
    let read = node.run(&consume.split(' ').collect::<Vec<_>>()).unwrap();
    let offsets = read
        .lines()
        .filter_map(|line| line.strip_prefix("Offset:")?.trim().parse::<i64>().ok());
    assert!(offsets.eq(0..1490), "{read}");
    node.stop();
}
