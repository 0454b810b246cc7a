//! `kafka-dump-log`, and the formatters of the internal topics.

use std::time::{Duration, Instant};

use crate::inputs::Scratch;

#[test]
fn a_remote_segment_is_dumped_like_the_local_one_and_corruption_is_reported() {
    let scratch = Scratch::new();
    scratch
        .run(
            "kafka-topics --create --topic d --config segment.bytes=1048576",
            b"",
        )
        .ok();
    let lines: String = (0..1500).map(|n| format!("{n:01000}\n")).collect();
    scratch
        .run("kafka-console-producer --topic d", lines.as_bytes())
        .ok();
    let file = "dev/log/d-0/00000000000000000000";
    let local = scratch
        .run(
            &format!("kafka-dump-log --print-data-log --files {file}.log"),
            b"",
        )
        .ok();
    let payloads: Vec<&str> = local
        .lines()
        .filter_map(|line| Some(line.split_once("payload: ")?.1))
        .collect();
    assert!(payloads.len() > 500 && lines.starts_with(&payloads.join("\n")));
    let config = format!(
        "strandline.remote.store.url=file://{}/dev/remote",
        scratch.directory.path().display()
    );
    let remote = |key: &str| {
        scratch.run(
            &format!("kafka-dump-log --print-data-log --remote-config in --files {key}"),
            config.as_bytes(),
        )
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    while remote("segments/").status != 0 {
        assert!(Instant::now() < deadline, "{}", remote("segments/").stderr);
        std::thread::sleep(Duration::from_millis(200));
    }
    let dumped = remote("segments/").ok();
    let (head, rest) = dumped.split_once('\n').unwrap();
    assert!(rest == local.split_once('\n').unwrap().1);
    assert!(remote(&head[head.find("segments/").unwrap()..]).ok() == dumped);
    remote("segments/none").fails_with("no segment");
    let indexes = scratch
        .run(
            &format!("kafka-dump-log --files {file}.index,{file}.timeindex"),
            b"",
        )
        .ok();
    assert!(
        indexes.contains(" position: ") && indexes.contains("timestamp: "),
        "{indexes}"
    );

    let whole = std::fs::read(scratch.directory.path().join(format!("{file}.log"))).unwrap();
    let dump = |bytes: &[u8]| {
        std::fs::write(scratch.directory.path().join("0.log"), bytes).unwrap();
        scratch.run("kafka-dump-log --deep-iteration --files 0.log", b"")
    };
    dump(&whole[..whole.len() - 1]).fails_with("invalid bytes at the end of 0.log");
    for at in 0..80 {
        let mut bytes = whole[..70_000].to_vec();
        bytes[at] ^= 0x7f;
        dump(&bytes).fails_with(if at < 21 {
            "position"
        } else {
            "isvalid: false"
        });
    }
}

#[test]
fn committed_offsets_groups_and_transactions_are_decoded() {
    let scratch = Scratch::new();
    scratch.run("kafka-producer-perf-test --topic t --num-records 3 --record-size 9 --throughput -1 --transactional-id x", b"").ok();
    scratch
        .run(
            "kafka-console-consumer --topic t --group g --from-beginning --max-messages 3",
            b"",
        )
        .ok();
    let format = |topic: &str, class: &str| {
        let formatter = format!("org.apache.kafka.tools.consumer.{class}MessageFormatter");
        scratch.run(&format!("kafka-console-consumer --topic {topic} --from-beginning --timeout-ms 3000 --formatter {formatter}"), b"")
    };
    for (topic, class, start, field) in [
        (
            "__consumer_offsets",
            "Offsets",
            r#"{"key":{"type":1,"data":{"group":"g","topic":"t","partition":"#,
            "offset",
        ),
        (
            "__consumer_offsets",
            "GroupMetadata",
            r#"{"key":{"type":2,"data":{"group":"#,
            "generation",
        ),
        (
            "__transaction_state",
            "TransactionLog",
            r#"{"key":{"type":0,"data":{"transactionalId":"x"}}"#,
            "producerId",
        ),
    ] {
        let printed = format(topic, class).ok();
        assert!(!printed.is_empty(), "{class}");
        for line in printed.lines() {
            let json: serde_json::Value = serde_json::from_str(line).unwrap();
            assert!(
                line.starts_with(start) && json["value"]["data"][field].is_number(),
                "{line}"
            );
        }
    }
    format("t", "Offsets").fails_with("has no key");
}

#[test]
fn a_parquet_file_is_dumped_as_its_batches_and_corruption_is_reported() {
    let scratch = Scratch::new();
    let whole = include_bytes!("../../../../tests/fixtures/segment.parquet");
    let dump = |bytes: &[u8]| {
        std::fs::write(scratch.directory.path().join("0.log"), bytes).unwrap();
        scratch.run("kafka-dump-log --print-data-log --files 0.log", b"")
    };
    let dumped = dump(whole).ok();
    for text in ["isControl: true", "offset: 11 ", "key: gone"] {
        assert!(dumped.contains(text), "{text}: {dumped}");
    }
    let corrupt = [&whole[..100], &[!whole[100]], &whole[101..]].concat();
    dump(&corrupt).fails_with("the block at position 0");
    dump(&whole[..whole.len() - 1]).fails_with("the block at position");
}
