//! `strandline tier restore`, killed at ever later moments.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::node::{BINARY, Node};

#[test]
fn a_restore_that_is_killed_again_and_again_ends_with_every_record() {
    let mut node = Node::new();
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
