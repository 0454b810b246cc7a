//! Lookups by timestamp in remote segments: side by side, with few bytes, and within the request's timeout.

use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_client::Connection;
use strandline_tests::{Fault, S3Server, TestBroker, eventually, topic_name};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::{EARLIEST, EARLIEST_LOCAL, MAX_TIMESTAMP};
use strandline_wire::{ApiKey, ErrorCode};

use super::compaction::COMPACT;
use super::manifest_pages::TINY_SEGMENTS;
use crate::bystander::metric;
use crate::recovery::{TOPIC_RESOURCE, filled, wait_for_offset};
use crate::replica::compaction_settings::set;
use crate::replica::log_starts::delete_records;
use crate::{TIERED, offloaded, timestamp, value_of};

const BROKER_RESOURCE: i8 = 4;
const FIRST_BYTE: Fault = Fault::SlowFirstByte(Duration::from_millis(50));
const DOWNLOADED: &str = "strandline_remote_bytes_total{op=\"get\"}";
const MAX_BYTES: f64 = 300_000.0;
const NO_BUNDLES: (&str, &str) = ("strandline.remote.bundle.segment.bytes", "0");
pub(crate) const LOOKUPS_USED: &str = "strandline_pool_used{pool=\"remote-lookups\"";

/// Asks for one timestamp in the first partitions of each topic.
pub(crate) fn seek_request(topics: &[(&str, i32, i64)], timeout_ms: i32) -> m::ListOffsetsRequest {
    let topics = topics.iter().map(|(topic, partitions, at)| {
        let partitions = (0..*partitions).map(|index| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(*at)
        });
        ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(partitions.collect())
    });
    m::ListOffsetsRequest::default()
        .with_replica_id(m::BrokerId(-1))
        .with_timeout_ms(timeout_ms)
        .with_topics(topics.collect())
}

/// The error code and the offset of each partition. Without a timeout, the request has version 9.
pub(crate) async fn seek(
    broker: &TestBroker,
    topics: &[(&str, i32, i64)],
    timeout_ms: i32,
) -> Vec<(i16, i64)> {
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let version = if timeout_ms > 0 { 10 } else { 9 };
    let request = seek_request(topics, timeout_ms);
    let calling = connection.call(ApiKey::ListOffsets, version, &request);
    let response: m::ListOffsetsResponse = calling.await.unwrap();
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| (p.error_code, p.offset)).collect()
}

/// Gives each partition so many batches of two records, each with the `timestamp` of its offset.
async fn write_history(
    broker: &TestBroker,
    (topic, partitions): (&str, i32),
    configs: &[(&str, &str)],
    (batches, batch_bytes): (usize, usize),
) {
    let mut client = broker.client().await;
    let unflushed = [("retention.ms", "-1"), ("flush.messages", "1000000")];
    let configs = [&unflushed, configs].concat();
    client
        .create_topic(topic, partitions, &configs)
        .await
        .unwrap();
    for batch in 0..batches {
        // Every fourth batch from the second on is replaced by the last one of them.
        let key_of = |number: usize| {
            if batch % 4 == 1 {
                number % 2
            } else {
                number + 2
            }
        };
        let records = [2 * batch, 2 * batch + 1].map(|number| RecordToWrite {
            timestamp: timestamp(number),
            key: Some(key_of(number).to_string().into()),
            value: Some(value_of(number, batch_bytes / 2)),
            ..RecordToWrite::default()
        });
        for partition in 0..partitions {
            let producing = client.produce(topic, partition, Compression::None, &records);
            producing.await.unwrap();
        }
    }
}

/// Moves all records of a topic into remote storage.
async fn offload(broker: &TestBroker, (topic, partitions): (&str, i32), end_offset: i64) {
    let configs = [TIERED[0], ("segment.ms", "1"), ("local.retention.ms", "1")];
    set(broker, TOPIC_RESOURCE, topic, &configs).await;
    eventually("every partition is remote", || async {
        let starts = seek(broker, &[(topic, partitions, EARLIEST_LOCAL)], 0).await;
        starts.iter().all(|s| *s == (0, end_offset)).then_some(())
    })
    .await;
}

/// A topic whose partitions have the offsets 0 to 3, only in remote storage.
pub(crate) async fn small_history(broker: &TestBroker, topic: &str, partitions: i32) {
    write_history(broker, (topic, partitions), &[], (2, 100)).await;
    offload(broker, (topic, partitions), 4).await;
}

/// Seeks in all partitions, and checks the offsets, the bytes and the GETs.
async fn expect_cheap_seek(
    broker: &TestBroker,
    s3: &S3Server,
    (topic, partitions): (&str, i32),
    (at, offset): (i64, i64),
    max_gets: usize,
) {
    let bytes_before = metric(broker, DOWNLOADED).await;
    let gets_before = s3.count("GET", "/segments/");
    let found = seek(broker, &[(topic, partitions, at)], 600_000).await;
    assert_eq!(found, vec![(0, offset); partitions as usize], "{topic}");
    let bytes = (metric(broker, DOWNLOADED).await - bytes_before) / f64::from(partitions);
    // On a busy machine, a few requests are hedged.
    let gets = s3.count("GET", "/segments/") - gets_before;
    let allowed = max_gets * (partitions as usize + 2);
    assert!(
        bytes <= MAX_BYTES && gets <= allowed && (max_gets == 0 || bytes > 0.0),
        "{topic} at {at}: {bytes} bytes for each partition, {gets} GETs in all"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_downloads_300_kb_for_a_partition_at_most_and_nothing_the_second_time() {
    for is_bundled in [false, true] {
        let s3 = S3Server::start().await;
        let bundles = ("strandline.remote.bundle.min.partitions", "1");
        let properties = [if is_bundled { bundles } else { NO_BUNDLES }];
        let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
        let shapes = [("small", 300, 3000, 2), ("large", 9, 100_000, 3)];
        for (topic, batches, batch_bytes, _) in shapes {
            write_history(&broker, (topic, 6), &[], (batches, batch_bytes)).await;
            offload(&broker, (topic, 6), 2 * batches as i64).await;
        }
        let has_bundle = s3.keys().iter().any(|key| key.ends_with(".bundle"));
        assert_eq!(has_bundle, is_bundled);
        s3.inject("GET", "/segments/", u32::MAX, FIRST_BYTE);
        for (topic, batches, _, gets) in shapes {
            let last = 2 * batches as i64 - 1;
            let middle = (timestamp(batches) - 1, batches as i64);
            for target in [(0, 0), middle, (MAX_TIMESTAMP, last)] {
                expect_cheap_seek(&broker, &s3, (topic, 6), target, gets).await;
                expect_cheap_seek(&broker, &s3, (topic, 6), target, 0).await;
            }
            let future = (timestamp(2 * batches), -1);
            expect_cheap_seek(&broker, &s3, (topic, 6), future, 0).await;
        }
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_into_a_gap_of_a_compacted_segment_finds_the_next_record_with_few_bytes() {
    let s3 = S3Server::start().await;
    let properties = [("log.cleaner.backoff.ms", "20")];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    let topic = ("table", 6);
    write_history(&broker, topic, &[], (200, 10_000)).await;
    set(&broker, TOPIC_RESOURCE, "table", &COMPACT).await;
    eventually("the batch of offset 10 is gone", || async {
        let found = seek(&broker, &[("table", 6, timestamp(10))], 0).await;
        (found == [(0, 12); 6]).then_some(())
    })
    .await;
    offload(&broker, topic, 400).await;
    s3.inject("GET", "/segments/", u32::MAX, FIRST_BYTE);
    // A gap costs a GET that repeats the header.
    expect_cheap_seek(&broker, &s3, topic, (timestamp(202), 204), 3).await;
    expect_cheap_seek(&broker, &s3, topic, (MAX_TIMESTAMP, 399), 3).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_into_a_manifest_page_is_remembered_without_the_page() {
    let s3 = S3Server::start().await;
    let properties = [NO_BUNDLES, ("strandline.remote.cache.memory.bytes", "0")];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    filled(&broker, "t", &TINY_SEGMENTS, 2000).await;
    for end in [500, 1000, 1500, 1990] {
        wait_for_offset(&broker, "t", EARLIEST_LOCAL, end).await;
    }
    eventually("a seek reads a page", || async {
        let before = s3.count("GET", ".page");
        let number = s3.count("GET", ".log") % 100;
        let found = seek(&broker, &[("t", 1, timestamp(number))], 0).await;
        assert_eq!(found, [(0, number as i64)]);
        (s3.count("GET", ".page") > before).then_some(())
    })
    .await;
    let target = (timestamp(777), 777);
    expect_cheap_seek(&broker, &s3, ("t", 1), target, 2).await;
    s3.inject("GET", "/segments/", u32::MAX, Fault::Hang);
    assert_eq!(seek(&broker, &[("t", 1, target.0)], 500).await, [(0, 777)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_batches_wait_for_a_few_turns() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[NO_BUNDLES]).await;
    write_history(&broker, ("t", 1), &[], (1, 500_000)).await;
    offload(&broker, ("t", 1), 2).await;
    let (release, released) = tokio::sync::watch::channel(());
    s3.inject("GET", ".log", u32::MAX, Fault::HangUntilClosed(released));
    let topics: Vec<_> = (0..40).map(|ms| ("t", 1, timestamp(1) - ms)).collect();
    let waiting = async {
        let large = |name: &str| format!("strandline_pool_{name}{{pool=\"remote-large-lookups\"");
        eventually("all but 17 lookups wait", || async {
            (metric(&broker, &large("waiting")).await as usize == 23).then_some(())
        })
        .await;
        assert_eq!(metric(&broker, &large("used")).await as usize, 17);
        drop(release);
    };
    let (found, ()) = tokio::join!(seek(&broker, &topics, 600_000), waiting);
    assert_eq!(found, [(0, 1); 40]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_responses_huge_batches_and_a_new_log_start_change_no_result() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[NO_BUNDLES]).await;
    let huge = [("max.message.bytes", "3000000")];
    write_history(&broker, ("huge", 1), &huge, (3, 2_000_000)).await;
    write_history(&broker, ("t", 1), &[], (40, 20_000)).await;
    offload(&broker, ("huge", 1), 6).await;
    offload(&broker, ("t", 1), 80).await;
    assert_eq!(
        seek(&broker, &[("huge", 1, timestamp(3))], 0).await,
        [(0, 3)]
    );
    let faults = [Fault::FlipBit, Fault::Shorten, Fault::SlowDown];
    let cases = faults
        .iter()
        .flat_map(|fault| [(".side", fault), (".log", fault)]);
    for (number, (part, fault)) in (20..).step_by(7).zip(cases) {
        s3.inject("GET", part, 1, fault.clone());
        let found = seek(&broker, &[("t", 1, timestamp(number))], 0).await;
        assert_eq!(found, [(0, number as i64)], "{fault:?} of {part}");
    }
    // The result for this timestamp is remembered, and the log start is inside a batch.
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    delete_records(&mut connection, "t", 0, 31).await;
    assert_eq!(
        seek(&broker, &[("t", 1, timestamp(20))], 0).await,
        [(0, 31)]
    );
    broker.stop().await;
}

/// No response of the store arrives before all partitions of the request have sent their GETs.
#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_request_are_searched_side_by_side_within_a_bound() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    small_history(&broker, "t", 50).await;
    let (release, released) = tokio::sync::watch::channel(());
    let before = s3.count("GET", "/segments/");
    s3.inject(
        "GET",
        "/segments/",
        u32::MAX,
        Fault::HangUntilClosed(released),
    );
    let topics = [1, 2, 3].map(|number| ("t", 50, timestamp(number)));
    let waiting = async {
        eventually("128 GETs are in flight", || async {
            (s3.count("GET", "/segments/") >= before + 128).then_some(())
        })
        .await;
        assert_eq!(metric(&broker, LOOKUPS_USED).await as usize, 128);
        drop(release);
    };
    let (found, ()) = tokio::join!(seek(&broker, &topics, 600_000), waiting);
    assert_eq!(found, [1, 2, 3].map(|offset| [(0, offset); 50]).concat());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_store_hangs_only_the_partitions_that_need_it_time_out() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    small_history(&broker, "old", 3).await;
    filled(&broker, "local", &[], 100).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    s3.inject("GET", "/segments/", u32::MAX, Fault::Hang);
    let topics = [
        ("old", 3, timestamp(1)),
        ("local", 1, timestamp(55)),
        ("old", 1, MAX_TIMESTAMP),
        ("old", 1, EARLIEST),
        ("t", 1, timestamp(995)),
        ("t", 1, MAX_TIMESTAMP),
    ];
    // The store's own deadline comes much later, and gives another error.
    let late = (ErrorCode::RequestTimedOut.code(), -1);
    let expected = [late, late, late, (0, 55), late, (0, 0), (0, 995), (0, 999)];
    assert_eq!(seek(&broker, &topics, 500).await, expected);
    let setting = [("remote.list.offsets.request.timeout.ms", "100")];
    set(&broker, BROKER_RESOURCE, "", &setting).await;
    assert_eq!(seek(&broker, &topics, 0).await, expected);
    assert_eq!(metric(&broker, LOOKUPS_USED).await as usize, 0);

    s3.heal();
    let found = seek(&broker, &topics[..3], 600_000).await;
    assert_eq!(found, [(0, 1), (0, 1), (0, 1), (0, 55), (0, 3)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lookups_of_a_client_that_leaves_end() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    small_history(&broker, "t", 5).await;
    s3.inject("GET", "/segments/", u32::MAX, Fault::Hang);
    let topics = [("t", 5, timestamp(1))];
    let in_use = |count: usize| {
        let broker = &broker;
        eventually("the lookups are counted", move || async move {
            (metric(broker, LOOKUPS_USED).await as usize == count).then_some(())
        })
    };
    tokio::select! {
        found = seek(&broker, &topics, i32::MAX) => panic!("{found:?}"),
        () = in_use(5) => {}
    }
    in_use(0).await;
    // A lookup that had lasted until the store's deadline would have failed.
    let failed = metric(&broker, "strandline_remote_failed_reads_total").await;
    assert_eq!(failed as usize, 0);
    broker.stop().await;
}
