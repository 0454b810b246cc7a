//! Compaction of remote segments, and its meetings with local copies, transactions, clones and restores.

use std::time::Duration;

use crate::coordinators::transactions::producer;
use crate::recovery::*;
use crate::remote::manifest_pages::objects;
use crate::replica::compaction_settings::set;
use crate::replica::log_starts::{delete_records, try_delete_records};
use crate::server::restore::{run, serve};
use crate::*;

const CLEANER: (&str, &str) = ("log.cleaner.backoff.ms", "20");
const ANY_SIZE: (&str, &str) = ("strandline.remote.compaction.min.bytes", "0");
pub const COMPACT: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("max.compaction.lag.ms", "100"),
    ("delete.retention.ms", "100"),
];
/// Each batch of 50 records fills a segment.
const SMALL: [(&str, &str); 3] = [TIERED[0], ("internal.segment.bytes", "1300"), TIERED[2]];

/// `key=value`, or a key alone for a tombstone.
pub fn keyed(line: &str) -> RecordToWrite {
    let mut parts = line.split('=').map(|part| Bytes::from(part.to_owned()));
    RecordToWrite {
        timestamp: timestamp(3600),
        key: parts.next(),
        value: parts.next(),
        ..RecordToWrite::default()
    }
}

pub async fn write(broker: &TestBroker, topic: &str, lines: &[impl AsRef<str>]) {
    let mut client = broker.client().await;
    for batch in lines.chunks(50) {
        client
            .produce(
                topic,
                0,
                Compression::None,
                &batch
                    .iter()
                    .map(|line| keyed(line.as_ref()))
                    .collect::<Vec<_>>(),
            )
            .await
            .unwrap();
    }
}

/// All records, aborted ones and markers too.
pub async fn read(broker: &TestBroker, topic: &str) -> Option<Vec<String>> {
    let (mut client, mut lines, mut offset, end) = (
        broker.client().await,
        Vec::new(),
        offset_of(broker, topic, EARLIEST).await,
        offset_of(broker, topic, LATEST).await,
    );
    while offset < end {
        let bytes = client
            .fetch_bytes(topic, 0, offset, 1 << 20, Duration::ZERO)
            .await
            .ok()?;
        for (at, header) in strandline_wire::batch::split_batches(&bytes).map(Result::unwrap) {
            let mut records =
                strandline_wire::batch::Records::new(header, &bytes[at..at + header.size()])
                    .unwrap();
            while let Some(record) = records.next_view().unwrap() {
                let line = record
                    .key
                    .into_iter()
                    .chain(record.value)
                    .map(String::from_utf8_lossy)
                    .collect::<Vec<_>>()
                    .join("=");
                lines.push(if header.is_control() {
                    "marker".into()
                } else {
                    line
                });
            }
            offset = header.end_offset();
        }
    }
    Some(lines)
}

pub async fn becomes(broker: &TestBroker, topic: &str, expected: &[impl AsRef<str>]) {
    eventually("the topic has the expected records", || async {
        read(broker, topic)
            .await
            .filter(|lines| lines.iter().eq(expected.iter().map(AsRef::as_ref)))
    })
    .await;
}

/// Whether a file below `path` has the text.
pub fn has(path: &Path, text: &str) -> bool {
    std::fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| has(&entry.path(), text))
        || std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

pub async fn erased(broker: &TestBroker, text: &str) {
    eventually("the text leaves the bucket", || async {
        (!has(&broker.path().join("remote"), text)).then_some(())
    })
    .await;
}

/// Writes `rounds` values for each of `keys`, and one value that is deleted. Returns all records, and the live ones.
async fn history(
    broker: &TestBroker,
    configs: &[(&str, &str)],
    keys: usize,
    rounds: usize,
) -> (Vec<String>, Vec<String>) {
    let values: Vec<_> = (0..keys * rounds)
        .map(|number| format!("k{:04}={number:05}", number % keys))
        .collect();
    let all = [
        &["gone=SECRET".to_owned()],
        &values[..],
        &["gone".to_owned()],
    ]
    .concat();
    filled(broker, "t", configs, 0).await;
    write(broker, "t", &all).await;
    // Each step has its own time limit, because a busy machine needs long for 150 segments.
    let last = all.len() as i64 - 100;
    for offset in (1000..last).step_by(1000).chain([last]) {
        wait_for_offset(broker, "t", LATEST_TIERED, offset).await;
    }
    (all, values[values.len() - keys..].to_vec())
}

async fn wait_for_rounds(broker: &TestBroker) {
    eventually("a round has ended", || async {
        (!broker
            .http_get("/metrics")
            .await
            .contains("strandline_remote_compaction_rounds_total 0"))
        .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_pages_and_more_keys_than_memory_is_altered_to_compact() {
    let mut broker =
        TestBroker::start_tiered(&[CLEANER, ("log.cleaner.dedupe.buffer.size", "65536")]).await;
    let (_, live) = history(&broker, &SMALL, 2500, 3).await;
    eventually("a page is written", || async {
        objects(&broker, "page").pop()
    })
    .await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    becomes(&broker, "t", &live).await;
    erased(&broker, "gone").await;
    assert_eq!(
        post(&broker, "/tier/scrub").await["faults"],
        serde_json::json!([])
    );
    broker.stop().await;
}

/// These are the steps of "Limits" in docs/TIERED-STORAGE.md.
#[tokio::test(flavor = "multi_thread")]
async fn compaction_continues_after_a_lost_segment_is_deleted_with_the_earlier_records() {
    let mut broker = TestBroker::start_tiered(&[CLEANER]).await;
    let (_, live) = history(&broker, &SMALL, 100, 5).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 400).await;
    broker.stop().await;
    let mut paths = objects(&broker, "log");
    paths.sort();
    std::fs::remove_file(&paths[1]).unwrap();
    serve(&mut broker, "t").await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let (code, _) = try_delete_records(&mut connection, "t", 0, 100).await;
    assert_eq!(code, strandline_wire::ErrorCode::PolicyViolation.code());
    let deletable = [
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("cleanup.policy", "compact,delete"),
    ];
    set(&broker, TOPIC_RESOURCE, "t", &deletable).await;
    delete_records(&mut connection, "t", 0, 100).await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    becomes(&broker, "t", &live).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_copies_are_compacted_too_and_outlive_the_disabling_of_tiering() {
    let mut broker = TestBroker::start_tiered(&[CLEANER]).await;
    let (_, live) = history(&broker, &SMALL[..2], 100, 5).await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    becomes(&broker, "t", &live).await;
    erased(&broker, "SECRET").await;
    set(
        &broker,
        TOPIC_RESOURCE,
        "t",
        &[
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ],
    )
    .await;
    erased(&broker, "k0001").await;
    assert_eq!(read(&broker, "t").await, Some(live));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn few_superseded_records_stay_until_the_maximum_lag_and_tombstones_until_their_retention() {
    let mut broker = TestBroker::start_tiered(&[CLEANER, ANY_SIZE]).await;
    filled(&broker, "t", &SMALL, 0).await;
    let mut all: Vec<_> = (0..200)
        .map(|number| format!("k{number:04}=first"))
        .collect();
    (all[60], all[70]) = ("k0000=again".into(), "never".into());
    write(&broker, "t", &all).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 150).await;
    let before = objects(&broker, "log");
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT[..1]).await;
    wait_for_rounds(&broker).await;
    assert_eq!(objects(&broker, "log"), before);
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT[..2]).await;
    becomes(&broker, "t", &all[1..]).await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    all.remove(70);
    becomes(&broker, "t", &all[1..]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_go_and_a_marker_goes_after_its_last_record() {
    let mut broker = TestBroker::start_tiered(&[CLEANER]).await;
    filled(
        &broker,
        "t",
        &[TIERED[0], ("segment.ms", "1"), ("local.retention.ms", "1")],
        0,
    )
    .await;
    let writer = producer(&broker.address(), "p", None).await;
    for line in ["a=old", "a=kept", "a=aborted", "b=old"] {
        writer.begin_transaction().unwrap();
        writer.send("t", Some(0), &keyed(line), 0).await.unwrap();
        writer.flush().await;
        if line == "a=aborted" {
            writer.abort_transaction().await.unwrap();
        } else {
            writer.commit_transaction().await.unwrap();
        }
    }
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 8).await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    becomes(&broker, "t", &["a=kept", "marker", "b=old", "marker"]).await;
    write(&broker, "t", &["b=new"]).await;
    becomes(&broker, "t", &["a=kept", "marker", "b=new"]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_keeps_its_own_records_and_no_later_ones() {
    let mut broker =
        TestBroker::start_tiered(&[CLEANER, (INTERVAL, "100"), (RETENTION, "500")]).await;
    let (all, live) = history(&broker, &SMALL, 100, 5).await;
    post(&broker, "/tier/clone?topic=t&to=clone").await;
    write(&broker, "t", &["later=PRIVATE"]).await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    becomes(
        &broker,
        "t",
        &[&live[..], &["later=PRIVATE".into()]].concat(),
    )
    .await;
    write(&broker, "t", &["later"]).await;
    erased(&broker, "PRIVATE").await;
    assert_eq!(read(&broker, "clone").await, Some(all));
    set(&broker, TOPIC_RESOURCE, "clone", &COMPACT).await;
    erased(&broker, "SECRET").await;
    for topic in ["t", "clone"] {
        becomes(&broker, topic, &live).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_point_keeps_the_inputs_and_a_salvage_takes_the_outputs() {
    for is_salvage in [false, true] {
        let mut broker = TestBroker::start_tiered(&[CLEANER, ON_REQUEST]).await;
        let (all, live) = history(&broker, &SMALL, 100, 5).await;
        take_point(&broker.http_address()).await;
        set(
            &broker,
            TOPIC_RESOURCE,
            "t",
            &[
                COMPACT[0],
                COMPACT[1],
                COMPACT[2],
                ("local.retention.ms", "1"),
            ],
        )
        .await;
        becomes(&broker, "t", &live).await;
        lose(&mut broker).await;
        if is_salvage {
            std::fs::remove_dir_all(broker.path().join("remote/restore-points")).unwrap();
        }
        run(&broker.settings(), |_| {}).await.unwrap();
        serve(&mut broker, "t").await;
        assert_eq!(
            read(&broker, "t").await,
            Some(if is_salvage { live } else { all })
        );
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_input_ends_the_round_and_is_reported() {
    let mut broker = TestBroker::start_tiered(&[CLEANER]).await;
    let (_, live) = history(&broker, &SMALL, 100, 5).await;
    let before = objects(&broker, "log");
    let intact = std::fs::read(&before[0]).unwrap();
    // No batch checksum covers the base offset.
    std::fs::write(&before[0], [&[1], &intact[1..]].concat()).unwrap();
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    eventually("the status has the error", || async {
        broker
            .http_get("/tier/status")
            .await
            .find("another checksum")
    })
    .await;
    assert!(before.iter().all(|path| path.exists()));
    std::fs::write(&before[0], intact).unwrap();
    becomes(&broker, "t", &live).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_transaction_that_spans_a_roll_holds_up_no_erasure() {
    let mut broker = TestBroker::start_tiered(&[CLEANER]).await;
    filled(&broker, "t", &[TIERED[0], COMPACT[0], COMPACT[1]], 0).await;
    write(&broker, "t", &["gone=SECRET"]).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 0).await;
    let writer = producer(&broker.address(), "p", None).await;
    writer.begin_transaction().unwrap();
    writer
        .send("t", Some(0), &keyed("a=aborted"), 0)
        .await
        .unwrap();
    writer.flush().await;
    let rolled = broker.path().join("log/t-0/00000000000000000002.log");
    eventually("the segment is sealed", || async {
        rolled.exists().then_some(())
    })
    .await;
    set(
        &broker,
        TOPIC_RESOURCE,
        "t",
        &[
            ("max.compaction.lag.ms", "86400000"),
            ("remote.storage.enable", "true"),
        ],
    )
    .await;
    writer.abort_transaction().await.unwrap();
    wait_for_offset(&broker, "t", LATEST_TIERED, 1).await;
    write(&broker, "t", &["gone"]).await;
    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    erased(&broker, "SECRET").await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_outlives_its_remote_value_by_its_retention_when_tiering_is_disabled() {
    const RETENTION: Duration = Duration::from_secs(2);
    let mut broker = TestBroker::start_tiered(&[CLEANER]).await;
    let configs = [
        TIERED[0],
        COMPACT[0],
        ("segment.ms", "1"),
        ("delete.retention.ms", "2000"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    filled(&broker, "t", &configs, 0).await;
    for (offset, line) in (0..).zip(["k=value", "k", "other=x"]) {
        write(&broker, "t", &[line]).await;
        wait_for_offset(&broker, "t", LATEST_TIERED, offset).await;
    }
    tokio::time::sleep(RETENTION).await;
    let began = std::time::Instant::now();
    becomes(&broker, "t", &["k=value", "k", "other=x"]).await;
    let disable = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    set(&broker, TOPIC_RESOURCE, "t", &disable).await;
    becomes(&broker, "t", &["other=x"]).await;
    assert!(began.elapsed() >= RETENTION, "{:?}", began.elapsed());
    broker.stop().await;
}
