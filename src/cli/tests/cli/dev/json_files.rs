//! Typing mistakes in the JSON files of the tools.

use std::time::{Duration, Instant};

use crate::inputs::Scratch;

#[test]
fn a_deletion_names_missing_topics_and_partitions_at_once_and_does_the_rest() {
    let scratch = Scratch::new();
    let rows = [("odrers", 0), ("odrers", 1), ("t", 1), ("t", 2)]
        .map(|(topic, index)| format!(r#"{{"topic":"{topic}","partition":{index},"offset":0}}"#));
    let json = format!(r#"{{"partitions":[{}]}}"#, rows.join(","));
    let began = Instant::now();
    let line = "kafka-delete-records --offset-json-file in";
    let printed = scratch.run(line, json.as_bytes()).ok();
    assert!(began.elapsed() < Duration::from_secs(50));
    let error = "error: org.apache.kafka.common.errors.UnknownTopicOrPartitionException";
    for line in [
        format!("odrers-1\t{error}: The topic odrers does not exist.\n"),
        format!("t-2\t{error}: The topic t has no partition 2.\n"),
        "t-1\tlow_watermark: 0\n".to_owned(),
    ] {
        assert!(printed.contains(&line), "{printed}");
    }
}

#[test]
fn a_malformed_reassignment_names_its_file() {
    let json = br#"{"partitions": [{"topic": "t", "partition": 0, "replicas": [1]},]}"#;
    let line = "kafka-reassign-partitions --execute --reassignment-json-file ./in";
    let printed = Scratch::new().run(line, json);
    printed.fails_with("trailing comma at line 1 column 65 (./in)");
}
