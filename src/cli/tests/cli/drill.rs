//! `strandline tier drill`, beside the cluster whose file it is given.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::node::Node;

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    all
}

#[test]
fn a_drill_reads_the_restore_point_changes_nothing_and_fails_on_any_corrupt_object() {
    let mut node = Node::new();
    let bucket = node.path("remote");
    node.configure(&format!(
        "remote.log.storage.system.enable=true\nstrandline.remote.store.url=file://{}\nremote.log.manager.task.interval.ms=100\n\
         strandline.remote.restore.point.interval.ms=3600000\nstrandline.remote.restore.point.key=a key\noffsets.topic.num.partitions=2",
        bucket.display()
    ));
    node.start();
    fs::create_dir(node.path("temp")).unwrap();
    let run = |node: &Node, line: &str| {
        node.run(
            &line
                .replace("HOST", &node.host)
                .split(' ')
                .collect::<Vec<_>>(),
        )
    };
    for line in [
        "kafka-topics --bootstrap-server HOST:9092 --create --topic t --config remote.storage.enable=true --config segment.bytes=1048576",
        "kafka-producer-perf-test --bootstrap-server HOST:9092 --topic t --num-records 1500 --record-size 1000 --throughput -1",
        "kafka-consumer-groups --bootstrap-server HOST:9092 --reset-offsets --to-latest --group g --topic t --execute",
    ] {
        run(&node, line).unwrap();
    }
    let deadline = Instant::now() + Duration::from_secs(60);
    while !run(&node, "tier status --json --http HOST:9644")
        .unwrap()
        .contains("\"remote_segments\": 1")
    {
        assert!(Instant::now() < deadline);
    }
    run(&node, "tier restore-points --create --http HOST:9644").unwrap();

    let drill = "tier drill server.properties --temp-dir temp --json";
    let before = files(&bucket);
    let report: Value = serde_json::from_str(&run(&node, drill).unwrap()).unwrap();
    let counts = ["partitions", "remote_samples", "committed_offsets"]
        .map(|name| report[name].as_u64().unwrap());
    assert_eq!(
        (&report["ok"], counts),
        (&Value::Bool(true), [3, 3, 1]),
        "{report}"
    );
    assert!(
        report["age_seconds"].as_f64() >= Some(0.0) && report["bytes"].as_u64() > Some(400_000)
    );
    assert!(files(&bucket) == before);
    node.stop();
    let absent = "--override strandline.authority.secret=${file:absent}";
    run(&node, &format!("{drill} {absent}")).unwrap();

    for part in [".log", "bundles/", "restore-points/"] {
        let (path, bytes) = before
            .iter()
            .rfind(|(path, _)| path.to_string_lossy().contains(part))
            .unwrap();
        fs::write(path, vec![7; bytes.len()]).unwrap();
        let error = run(&node, drill).unwrap_err();
        assert!(error.contains("the drill has failed"), "{part}: {error}");
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(fs::read_dir(node.path("temp")).unwrap().count(), 0);
}
