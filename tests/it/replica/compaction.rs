//! Compacted topics: the last value of each key stays, whatever restarts, and coordinators start from compacted logs.

use std::collections::BTreeMap;

use strandline_tests::{TestBroker, TestCluster, eventually};

use crate::cluster::three_brokers::set_configs;
use crate::*;

pub(crate) const EAGER: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("internal.segment.bytes", "20000"),
    ("min.cleanable.dirty.ratio", "0.01"),
];
pub(crate) const OFTEN: (&str, &str) = ("log.cleaner.backoff.ms", "50");

/// The newest value of each key, and how many records there are.
pub(crate) async fn read_keys(
    client: &mut Client,
    topic: &str,
) -> (BTreeMap<Bytes, Option<Bytes>>, usize) {
    let all = read_histories(client, topic).await;
    let count = all.values().map(Vec::len).sum();
    let newest = all
        .into_iter()
        .map(|(key, mut values)| (key, values.pop().flatten()));
    (newest.collect(), count)
}

/// The values of each key, in order. Offsets must rise.
pub(crate) async fn read_histories(
    client: &mut Client,
    topic: &str,
) -> BTreeMap<Bytes, Vec<Option<Bytes>>> {
    let end = client.list_offset(topic, 0, LATEST).await.unwrap();
    let (mut offset, mut idle) = (0, 0);
    let mut values = BTreeMap::<Bytes, Vec<Option<Bytes>>>::new();
    while offset < end {
        let wait = std::time::Duration::from_millis(200);
        let read = client
            .fetch_bytes(topic, 0, offset, 100_000, wait)
            .await
            .unwrap();
        let before = offset;
        for found in strandline_wire::batch::split_batches(&read) {
            let (at, header) = found.unwrap();
            let batch = &read[at..at + header.size()];
            let mut records = strandline_wire::batch::Records::new(header, batch).unwrap();
            while let Some(record) = records.next_record().unwrap() {
                assert!(record.offset >= offset || header.base_offset < offset);
                let key = record.key.unwrap_or_default();
                values.entry(key).or_default().push(record.value);
            }
            offset = header.end_offset();
        }
        // An answer without records means that cold ones are still loading.
        idle = if offset > before { 0 } else { idle + 1 };
        assert!(idle < 20, "a reader never stands still");
    }
    values
}

pub(crate) async fn write(
    client: &mut Client,
    topic: &str,
    rounds: usize,
) -> BTreeMap<Bytes, Option<Bytes>> {
    let mut expected = BTreeMap::new();
    for round in 0..rounds {
        let records: Vec<RecordToWrite> = (0..50)
            .map(|key| RecordToWrite {
                // Younger than an hour, so that the cold tier waits for the cleaner.
                timestamp: timestamp(4000 + round),
                key: Some(format!("key {key}").into()),
                // Every tenth key is deleted in the end.
                value: (key % 10 > 0 || round + 1 < rounds).then(|| value_of(round, 60)),
                ..RecordToWrite::default()
            })
            .collect();
        client
            .produce(topic, 0, Compression::Lz4, &records)
            .await
            .unwrap();
        expected.extend(
            records
                .into_iter()
                .map(|r| (r.key.unwrap_or_default(), r.value)),
        );
    }
    expected
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_value_of_each_key_stays_and_the_log_becomes_short() {
    let mut broker = TestBroker::start(&[OFTEN]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &EAGER).await.unwrap();
    let expected = write(&mut client, "t", 300).await;
    let shared = tokio::sync::Mutex::new(client);
    eventually("old values are gone", || async {
        let mut client = shared.lock().await;
        let (values, count) = read_keys(&mut client, "t").await;
        assert!(values == expected);
        (count < 5000).then_some(())
    })
    .await;
    let end = shared
        .lock()
        .await
        .list_offset("t", 0, LATEST)
        .await
        .unwrap();
    for _ in 0..2 {
        broker.stop().await;
        broker.resume().await;
        let mut client = broker.client().await;
        assert_eq!(client.list_offset("t", 0, LATEST).await.unwrap(), end);
        let (values, _) = read_keys(&mut client, "t").await;
        assert!(values == expected, "after a restart");
    }
    broker.stop().await;
}

/// Segments are cleaned, copied, and dropped locally.
#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_with_a_cold_tier_ends_with_the_last_value_of_each_key() {
    let mut broker = TestBroker::start_tiered(&[OFTEN]).await;
    let mut client = broker.client().await;
    let configs = [EAGER[0], EAGER[1], EAGER[2], TIERED[0], TIERED[2]];
    client.create_topic("t", 1, &configs).await.unwrap();
    let expected = write(&mut client, "t", 300).await;
    let end = client.list_offset("t", 0, LATEST).await.unwrap();
    let shared = tokio::sync::Mutex::new(client);
    eventually("cleaned segments are in the cold tier only", || async {
        let mut client = shared.lock().await;
        let local = client.list_offset("t", 0, EARLIEST_LOCAL).await.unwrap();
        let tiered = client.list_offset("t", 0, LATEST_TIERED).await.unwrap();
        (local > end / 2 && tiered + 1 == local).then_some(())
    })
    .await;
    for is_restarted in [false, true] {
        if is_restarted {
            broker.stop().await;
            broker.resume().await;
        }
        let mut client = broker.client().await;
        assert_eq!(client.list_offset("t", 0, EARLIEST).await.unwrap(), 0);
        assert_eq!(client.list_offset("t", 0, LATEST).await.unwrap(), end);
        let histories = read_histories(&mut client, "t").await;
        let count: usize = histories.values().map(Vec::len).sum();
        assert!(count < end as usize / 2, "{count} records were kept");
        let mut newest = BTreeMap::new();
        for (key, values) in histories {
            // Values begin with the number of their round.
            let written: Vec<_> = values.iter().flatten().collect();
            assert!(written.is_sorted(), "{key:?}");
            newest.insert(key, values.last().cloned().flatten());
        }
        assert!(newest == expected, "restarted: {is_restarted}");
    }
    broker.stop().await;
}

/// Records without keys go when their topic becomes compacted, and leave batches without records.
#[tokio::test(flavor = "multi_thread")]
async fn readers_pass_over_batches_that_compaction_has_emptied() {
    let mut broker = TestBroker::start(&[OFTEN]).await;
    let mut client = broker.client().await;
    client
        .create_topic("t", 1, &[EAGER[1], EAGER[2]])
        .await
        .unwrap();
    produce(&mut client, "t", 1000, 200).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    set_configs(&mut connection, 2, "t", &[("cleanup.policy", "compact")]).await;
    let shared = tokio::sync::Mutex::new(client);
    eventually("records without keys are gone", || async {
        let mut client = shared.lock().await;
        let (_, count) = read_keys(&mut client, "t").await;
        (count < 100).then_some(())
    })
    .await;
    // The client that hands out records, not batches.
    let mut client = shared.into_inner();
    let wait = std::time::Duration::from_millis(200);
    let first = client.fetch("t", 0, 0, 1000, wait).await.unwrap();
    assert!(
        first.first().is_some_and(|record| record.offset >= 900),
        "{first:?}"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_starts_from_its_compacted_log() {
    let often = [
        OFTEN,
        ("offsets.topic.num.partitions", "1"),
        ("log.cleaner.min.cleanable.ratio", "0.01"),
        ("offsets.topic.segment.bytes", "1048576"),
    ];
    let mut broker = TestBroker::start(&often).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let own = strandline_client::Cluster::new(
        &broker.address(),
        strandline_client::ClientOptions::default(),
    );
    // Makes the topic of positions and waits for the coordinator.
    let first = [(("t".into(), 0), 0)].into();
    strandline_client::commit_offsets(&own, "g", ("", -1), &first)
        .await
        .unwrap();
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    for offset in 1..12_000 {
        let commit = strandline_tests::commit_of("g", "t", offset);
        let answer: m::OffsetCommitResponse = connection
            .call(ApiKey::OffsetCommit, 9, &commit)
            .await
            .unwrap();
        assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    }
    let shared = tokio::sync::Mutex::new(client);
    eventually("old positions are gone", || async {
        let mut client = shared.lock().await;
        let (_, count) = read_keys(&mut client, "__consumer_offsets").await;
        (count < 11_000).then_some(())
    })
    .await;
    broker.stop().await;
    broker.resume().await;
    let own = strandline_client::Cluster::new(
        &broker.address(),
        strandline_client::ClientOptions::default(),
    );
    let all = strandline_client::committed(&own, "g", None).await.unwrap();
    let offsets: Vec<i64> = all.values().map(|found| found.offset).collect();
    assert_eq!(offsets, [11_999]);
    broker.stop().await;
}

/// The replica still has every value from before it was away, and its leader only the last ones of those that came then.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_away_shows_no_history_with_a_gap() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let leader = cluster.create_in_sync("t", &EAGER).await;
    let away = leader % 3 + 1;
    let mut client = cluster.client(leader).await;
    write(&mut client, "t", 20).await;
    cluster.wait_until_in_sync("t").await;
    cluster.stop(away).await;
    write(&mut client, "t", 300).await;
    let shared = tokio::sync::Mutex::new(client);
    eventually("the leader has cleaned its log", || async {
        let (_, count) = read_keys(&mut *shared.lock().await, "t").await;
        (count < 5000).then_some(())
    })
    .await;
    // From now on the replica cleans its log only to get in sync.
    cluster.set_properties(away, &[("log.cleaner.backoff.ms", "3600000")]);
    cluster.resume(away).await;
    cluster.wait_until_in_sync("t").await;
    let expected = write(&mut *shared.lock().await, "t", 5).await;
    cluster.stop_all_but(away, "t").await;
    let mut client = cluster.client(away).await;
    for (key, values) in read_histories(&mut client, "t").await {
        assert_eq!(values.last(), expected.get(&key), "{key:?}");
        let number = |value: &Option<Bytes>| {
            let digits = value.as_ref().and_then(|v| v.get(..8))?;
            str::from_utf8(digits).ok()?.parse::<usize>().ok()
        };
        // Three times in a row, from 0 to 19, to 299 and to 4; the last value of a tenth of the keys is null.
        let numbers: Vec<_> = values.iter().map(number).collect();
        let is_deleted = key.ends_with(b"0");
        let whole = [20, 300, 5].into_iter().flat_map(|rounds| {
            (0..rounds).map(move |round| (!is_deleted || round + 1 < rounds).then_some(round))
        });
        let whole: Vec<_> = whole.collect();
        assert!(whole.ends_with(&numbers), "{key:?}: {numbers:?}");
    }
}

/// Otherwise a power loss could take the newest value of a key after a round has removed the one before.
#[tokio::test(flavor = "multi_thread")]
async fn records_are_flushed_before_they_replace_others() {
    let mut broker = TestBroker::start(&[OFTEN]).await;
    let mut client = broker.client().await;
    let configs = [&EAGER[..], &[("flush.messages", "1000000000")]].concat();
    client.create_topic("t", 1, &configs).await.unwrap();
    write(&mut client, "t", 100).await;
    let checkpoint = |name: &str| {
        let text = std::fs::read_to_string(broker.path().join("log").join(name)).ok()?;
        let entry = text.lines().find_map(|line| line.strip_prefix("t 0 "))?;
        entry.parse::<i64>().ok()
    };
    let cleaned = eventually("a round is in the checkpoint", || async {
        checkpoint("cleaner-offset-checkpoint")
    });
    let cleaned = cleaned.await;
    assert!(checkpoint("recovery-point-offset-checkpoint") >= Some(cleaned));
    broker.stop().await;
}
