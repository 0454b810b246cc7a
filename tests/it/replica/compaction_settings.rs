//! The log cleaner of a running broker at its limits: large keys, many keys, a rate, a full disk, retention beside it.

use std::time::{Duration, Instant};

use crate::admin::monitoring::sample;
use crate::cluster::three_brokers::set_configs;
use crate::replica::compaction::{EAGER, OFTEN, read_keys};
use crate::*;

/// Every record is overdue at once, so the active segment is rolled and cleaned.
const AT_ONCE: (&str, &str) = ("max.compaction.lag.ms", "1");
pub(crate) const ROUNDS: &str = "strandline_log_cleaner_rounds_total";
const MOST_DIRTY: &str = "kafka_log_logcleanermanager_max_dirty_percent";
const CLEANED_BYTES: &str = "strandline_log_cleaner_bytes_total";

async fn expect_records(address: &str, topic: &str, wanted: usize) {
    eventually("the log is clean", || async {
        let mut client = Client::connect(address).await.unwrap();
        (read_keys(&mut client, topic).await.1 == wanted).then_some(())
    })
    .await;
}

pub(crate) async fn put(client: &mut Client, topic: &str, key: &Bytes, value: Option<Bytes>) {
    let record = RecordToWrite {
        timestamp: timestamp(0),
        key: Some(key.clone()),
        value,
        ..RecordToWrite::default()
    };
    client
        .produce(topic, 0, Compression::None, &[record])
        .await
        .unwrap();
}

pub(crate) async fn set(broker: &TestBroker, kind: i8, name: &str, keys: &[(&str, &str)]) {
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    set_configs(&mut connection, kind, name, keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_megabyte_are_cleaned_by_threads_that_share_one_rate() {
    let broker = TestBroker::start(&[
        OFTEN,
        ("log.cleaner.threads", "2"),
        ("log.cleaner.io.max.bytes.per.second", "5000000"),
    ])
    .await;
    let mut client = broker.client().await;
    // The keys differ in their last byte.
    let keys = [1, 2].map(|last| Bytes::from([vec![0; 999_999], vec![last]].concat()));
    for topic in ["a", "b"] {
        client.create_topic(topic, 1, &[]).await.unwrap();
        for number in 0..8 {
            put(
                &mut client,
                topic,
                &keys[number % 2],
                Some(value_of(number, 10)),
            )
            .await;
        }
    }
    let began = Instant::now();
    for topic in ["a", "b"] {
        set(&broker, 2, topic, &[EAGER[0], AT_ONCE]).await;
    }
    for percent in [100, 0] {
        eventually("the metric shows dirty logs, and then none", || async {
            (sample(&broker.http_get("/metrics").await, MOST_DIRTY) == percent).then_some(())
        })
        .await;
    }
    for topic in ["a", "b"] {
        expect_records(&broker.address(), topic, 2).await;
        let (found, _) = read_keys(&mut client, topic).await;
        assert!(found.keys().eq(&keys));
        assert!(
            found
                .into_values()
                .flatten()
                .eq([6, 7].map(|n| value_of(n, 10)))
        );
    }
    assert!(sample(&broker.http_get("/metrics").await, CLEANED_BYTES) >= 20_000_000);
    assert!(
        began.elapsed() >= Duration::from_secs(3),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_round_ends_when_the_disk_fills_and_leaves_the_log_as_it_was() {
    expected_errors::allow_full_directory();
    let broker =
        TestBroker::start(&[OFTEN, ("log.cleaner.io.max.bytes.per.second", "1000000")]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    for number in 0..40 {
        put(
            &mut client,
            "t",
            &value_of(number % 39, 10),
            Some(value_of(number, 100_000)),
        )
        .await;
    }
    let before = read_keys(&mut client, "t").await;
    set(&broker, 2, "t", &[EAGER[0], AT_ONCE]).await;
    let output = broker.settings().log_dirs[0].join(format!("t-0/{:020}.log.cleaned", 0));
    eventually("the cleaner writes", || async {
        output.exists().then_some(())
    })
    .await;
    set(
        &broker,
        4,
        "1",
        &[("strandline.log.dir.reserved.bytes", &i64::MAX.to_string())],
    )
    .await;
    eventually("the round has ended", || async {
        let page = broker.http_get("/metrics").await;
        (sample(
            &page,
            "kafka_log_logcleanermanager_uncleanable_partitions_count",
        ) == 1)
            .then_some(())
    })
    .await;
    assert!(!output.exists());
    assert!(read_keys(&mut client, "t").await == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_from_a_compacted_log_only_under_both_policies() {
    let broker = TestBroker::start(&[OFTEN, ("log.retention.check.interval.ms", "50")]).await;
    let mut client = broker.client().await;
    for (topic, policy) in [("kept", "compact"), ("both", "compact,delete")] {
        client
            .create_topic(topic, 1, &[("cleanup.policy", policy), AT_ONCE])
            .await
            .unwrap();
        for number in 0..6 {
            put(
                &mut client,
                topic,
                &value_of(number % 2, 10),
                Some(value_of(number, 10)),
            )
            .await;
        }
        expect_records(&broker.address(), topic, 2).await;
        set(&broker, 2, topic, &[("retention.ms", "1000")]).await;
    }
    eventually("retention has emptied the log", || async {
        let start = broker.client().await.list_offset("both", 0, EARLIEST).await;
        (start.unwrap() == 6).then_some(())
    })
    .await;
    assert_eq!(read_keys(&mut client, "kept").await.1, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_do_not_fit_into_the_memory_take_several_rounds() {
    const KEYS: usize = 20_000;
    let broker = TestBroker::start(&[OFTEN, ("log.cleaner.dedupe.buffer.size", "65536")]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    for value in ["old", "new"] {
        let records = (0..KEYS).map(|key| RecordToWrite {
            key: Some(value_of(key, 8)),
            ..crate::coordinators::transactions::record(value)
        });
        let records: Vec<_> = records.collect();
        for batch in records.chunks(1000) {
            client
                .produce("t", 0, Compression::None, batch)
                .await
                .unwrap();
        }
    }
    set(&broker, 2, "t", &[EAGER[0], AT_ONCE]).await;
    expect_records(&broker.address(), "t", KEYS).await;
    let (found, _) = read_keys(&mut client, "t").await;
    assert!(found.into_values().all(|value| value.unwrap() == "new"));
    // The hash of a key takes 16 bytes.
    assert!(sample(&broker.http_get("/metrics").await, ROUNDS) >= 9);
}
