//! The quick start: `demo`, and then `tier status` and `tier cost`.

use std::time::{Duration, Instant};

use crate::check::terminal::on_terminal;
use crate::inputs::Scratch;
use crate::node::Node;

#[test]
fn the_demo_and_the_status_end_with_a_few_plain_lines() {
    let scratch = Scratch::new();
    let http = &scratch.http;
    let shown = |line: &str| {
        let (status, text) =
            on_terminal(scratch.directory.path(), &format!("{line} --http {http}"));
        assert_eq!(status, 0, "{text}");
        text
    };
    let labels = |text: &str| -> Vec<String> {
        let labels = text
            .lines()
            .map(|line| line.split(':').next().unwrap().to_owned());
        labels.collect()
    };
    // The least size.
    let demo = shown(&format!(
        "demo --bytes 3MiB --bootstrap {}",
        scratch.address
    ));
    let expected = [
        "written",
        "uploaded",
        "removed from disk",
        "read back",
        "ok",
    ];
    assert_eq!(labels(&demo), expected, "{demo}");
    assert!(!demo.contains(" 0 "), "{demo}");

    let status = shown("tier status");
    assert!(status.starts_with("tiered: "), "{status}");
    assert!(
        status.ends_with("\nok: no partition reports an error\n"),
        "{status}"
    );
    let piped = scratch.run(&format!("tier status --http {http}"), b"").ok();
    assert!(piped.starts_with("PARTITION "), "{piped}");
    assert!(shown("tier status --all").starts_with("PARTITION "));
    assert!(shown("tier status --topic t").starts_with("PARTITION "));
    assert!(shown("tier status --json").starts_with("[\n"));

    let json = scratch
        .run(&format!("tier cost --json --http {http}"), b"")
        .ok();
    assert!(json.contains("DELETES"), "{json}");
    let cost = shown("tier cost");
    assert!(!cost.contains("DELETES") && !cost.contains("$<"), "{cost}");

    // No upload is pending, so only the brokers' checks of the store notice its loss.
    let bucket = scratch.directory.path().join("dev/remote");
    std::fs::rename(&bucket, bucket.with_extension("gone")).unwrap();
    let status = crate::node::eventually("the store fails", || {
        Some(shown("tier status")).filter(|status| status.starts_with("store: "))
    });
    assert!(status.contains("\nnot ok: "), "{status}");
}

#[test]
fn a_demo_that_would_fill_no_segment_names_the_least_size() {
    let node = Node::new();
    let bootstrap = format!("{}:9092", node.host);
    let began = Instant::now();
    let error = node.run(&["demo", "--bytes", "1MB", "--bootstrap", &bootstrap]);
    assert!(error.unwrap_err().contains("at least 3MiB"));
    assert!(began.elapsed() < Duration::from_secs(30));
}
