//! Consumers that pause, read short ranges, or read slowly. The store's first byte takes 50 ms.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::records::RecordBatchDecoder;
use strandline_client::Connection;
use strandline_tests::{Fault, S3Server, TestBroker, eventually, topic_name};
use strandline_wire::ApiKey;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::EARLIEST_LOCAL;

use crate::bystander::metric;
use crate::cluster::three_brokers::set_configs;
use crate::{TIERED, timestamp, value_of};

const RECORD_BYTES: usize = 10_000;
const BATCH_RECORDS: usize = 5;
/// The resource type of a topic's configuration.
const TOPIC: i8 = 2;
const MEMORY: &str = "strandline.remote.cache.memory.bytes";
const DISK: &str = "strandline.remote.cache.bytes";

async fn start(s3: &S3Server, memory_bytes: u64, disk_bytes: u64) -> TestBroker {
    let memory_bytes = memory_bytes.to_string();
    let disk_bytes = disk_bytes.to_string();
    let properties = [
        (MEMORY, memory_bytes.as_str()),
        (DISK, disk_bytes.as_str()),
        ("strandline.remote.chunk.bytes", "262144"),
        ("strandline.remote.bundle.segment.bytes", "0"),
    ];
    let delay = Fault::SlowFirstByte(Duration::from_millis(50));
    s3.inject("GET", "segments", u32::MAX, delay);
    TestBroker::start_on_s3(&s3.endpoint(), &properties).await
}

fn value_at(partition: i32, offset: i64) -> Bytes {
    value_of(partition as usize * 100_000 + offset as usize, RECORD_BYTES)
}

/// Gives each partition one remote segment with so many records.
async fn fill(broker: &TestBroker, topic: &str, partitions: i32, records: i64) {
    let mut client = broker.client().await;
    let configs = [
        TIERED[0],
        ("local.retention.bytes", "0"),
        ("flush.messages", "1000000"),
    ];
    client
        .create_topic(topic, partitions, &configs)
        .await
        .unwrap();
    for partition in 0..partitions {
        for first in (0..records).step_by(BATCH_RECORDS) {
            let record = |offset| RecordToWrite {
                timestamp: timestamp(0),
                value: Some(value_at(partition, offset)),
                ..RecordToWrite::default()
            };
            let batch: Vec<_> = (first..records).take(BATCH_RECORDS).map(record).collect();
            let producing = client.produce(topic, partition, Compression::None, &batch);
            producing.await.unwrap();
        }
    }
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    set_configs(&mut connection, TOPIC, topic, &[("segment.ms", "100")]).await;
    for partition in 0..partitions {
        eventually("the records are only remote", || async {
            let mut client = broker.client().await;
            let local = client.list_offset(topic, partition, EARLIEST_LOCAL).await;
            (local.unwrap() == records).then_some(())
        })
        .await;
    }
}

/// Fetches as Java's consumer does: with its default sizes, in a session that a paused partition leaves.
struct Consumer {
    connection: Connection,
    topic: &'static str,
    positions: BTreeMap<i32, i64>,
    end_offset: i64,
    session: BTreeMap<i32, i64>,
    session_id: i32,
    session_epoch: i32,
    returned_bytes: usize,
}

impl Consumer {
    async fn open(
        broker: &TestBroker,
        topic: &'static str,
        partitions: Range<i32>,
        offsets: Range<i64>,
    ) -> Self {
        Self {
            connection: Connection::open(&broker.address()).await.unwrap(),
            topic,
            positions: partitions.map(|one| (one, offsets.start)).collect(),
            end_offset: offsets.end,
            session: BTreeMap::new(),
            session_id: 0,
            session_epoch: 0,
            returned_bytes: 0,
        }
    }

    /// The partitions that are at most `lead` records ahead of the last one.
    fn unpaused(&self, lead: i64) -> Vec<i32> {
        let last = self.positions.values().min().unwrap_or(&0);
        let near = self.positions.iter().filter(|(_, at)| **at - last <= lead);
        near.map(|(partition, _)| *partition).collect()
    }

    fn request(&mut self, partitions: &[i32]) -> FetchRequest {
        let mut wanted = self.positions.clone();
        wanted.retain(|partition, _| partitions.contains(partition));
        let changed = wanted
            .iter()
            .filter(|(partition, offset)| self.session.get(*partition) != Some(*offset))
            .map(|(partition, offset)| {
                FetchPartition::default()
                    .with_partition(*partition)
                    .with_fetch_offset(*offset)
                    .with_partition_max_bytes(1 << 20)
            });
        let topic = FetchTopic::default()
            .with_topic(topic_name(self.topic))
            .with_partitions(changed.collect());
        let left = self.session.keys().filter(|one| !wanted.contains_key(*one));
        let forgotten = ForgottenTopic::default()
            .with_topic(topic_name(self.topic))
            .with_partitions(left.copied().collect());
        self.session = wanted;
        FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_session_id(self.session_id)
            .with_session_epoch(self.session_epoch)
            .with_topics(vec![topic])
            .with_forgotten_topics_data(vec![forgotten])
    }

    /// Compares each record. Returns whether there were any.
    async fn fetch(&mut self, partitions: &[i32]) -> bool {
        let request = self.request(partitions);
        let calling = self.connection.call(ApiKey::Fetch, 12, &request);
        let response: FetchResponse = calling.await.unwrap();
        assert!(response.error_code == 0 && response.session_id != 0);
        self.session_id = response.session_id;
        self.session_epoch += 1;
        let before = self.returned_bytes;
        for data in response
            .responses
            .into_iter()
            .flat_map(|one| one.partitions)
        {
            assert_eq!(data.error_code, 0);
            let partition = data.partition_index;
            let mut bytes = data.records.unwrap_or_default();
            self.returned_bytes += bytes.len();
            let batches = RecordBatchDecoder::decode_all(&mut bytes).unwrap();
            for record in batches.into_iter().flat_map(|batch| batch.records) {
                let position = self.positions.get_mut(&partition).unwrap();
                assert_eq!(record.offset, *position);
                assert!(record.value == Some(value_at(partition, *position)));
                *position += 1;
            }
        }
        self.positions.retain(|_, at| *at < self.end_offset);
        self.returned_bytes > before
    }

    /// Reads to the end, and returns the bytes of the responses.
    async fn replay(mut self, lead: i64, pause: Duration) -> usize {
        while !self.positions.is_empty() {
            if self.fetch(&self.unpaused(lead)).await {
                // The time that the application needs for its records.
                tokio::time::sleep(pause).await;
            }
        }
        self.returned_bytes
    }

    /// As in Kafka Streams, each fetch is sent before the previous response has paused partitions.
    async fn replay_with_late_pauses(mut self, lead: i64) -> usize {
        let mut partitions = self.unpaused(lead);
        while !self.positions.is_empty() {
            let next = self.unpaused(lead);
            self.fetch(&std::mem::replace(&mut partitions, next)).await;
        }
        self.returned_bytes
    }
}

/// The bytes from the store for each byte that `reading` reports.
async fn download_ratio(broker: &TestBroker, reading: impl Future<Output = usize>) -> f64 {
    let downloaded = || metric(broker, "strandline_remote_bytes_total{op=\"get\"");
    let before = downloaded().await;
    let reading = tokio::time::timeout(Duration::from_secs(300), Box::pin(reading));
    let returned_bytes = reading.await.unwrap();
    let ratio = (downloaded().await - before) / returned_bytes as f64;
    let revocations = metric(broker, "strandline_remote_read_ahead_revocations_total").await;
    println!("{ratio:.2} downloaded for each of {returned_bytes} bytes; {revocations} revocations");
    ratio
}

async fn restart(broker: &mut TestBroker) {
    broker.stop().await;
    broker.resume().await;
}

/// Each partition has as much memory as one of 32 or 320 has by default.
#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_pauses_the_partitions_ahead_downloads_each_byte_about_once() {
    let s3 = S3Server::start().await;
    let mut broker = start(&s3, 32 << 20, 0).await;
    for (topic, partitions, records) in [("few", 4, 1200), ("many", 40, 200)] {
        fill(&broker, topic, partitions, records).await;
        let consumer = Consumer::open(&broker, topic, 0..partitions, 0..records).await;
        let ratio = download_ratio(&broker, consumer.replay(20, Duration::ZERO)).await;
        assert!((0.99..=1.3).contains(&ratio), "{topic}: {ratio}");
        restart(&mut broker).await;
        let consumer = Consumer::open(&broker, topic, 0..partitions, 0..records).await;
        let ratio = download_ratio(&broker, consumer.replay_with_late_pauses(20)).await;
        assert!((0.99..=1.3).contains(&ratio), "{topic}, late: {ratio}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn short_ranges_download_at_most_twice_what_their_fetches_return() {
    let s3 = S3Server::start().await;
    let mut broker = start(&s3, 0, 0).await;
    fill(&broker, "t", 1, 2400).await;
    for records in [300, 10] {
        let reading = async {
            let mut bytes = 0;
            for number in 0..30 {
                let first = number * 505 % 1200;
                let consumer = Consumer::open(&broker, "t", 0..1, first..first + records).await;
                bytes += consumer.replay(0, Duration::ZERO).await;
            }
            bytes
        };
        let ratio = download_ratio(&broker, reading).await;
        assert!((0.99..=2.0).contains(&ratio), "{records} records: {ratio}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sixteen_slow_readers_download_each_byte_about_once() {
    let s3 = S3Server::start().await;
    let mut broker = start(&s3, 64 << 20, 0).await;
    fill(&broker, "t", 16, 600).await;
    let read = async |partition: i32| {
        let consumer = Consumer::open(&broker, "t", partition..partition + 1, 0..600).await;
        consumer.replay(0, Duration::from_secs(3)).await
    };
    let reading = async {
        join_all((0..16).map(&read))
            .await
            .into_iter()
            .sum::<usize>()
    };
    let ratio = download_ratio(&broker, reading).await;
    assert!((0.99..=1.3).contains(&ratio), "{ratio}");
    broker.stop().await;
}

fn cached_bytes(broker: &TestBroker) -> u64 {
    let folders = std::fs::read_dir(broker.path().join("log-remote-cache")).unwrap();
    let files = folders.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap());
    let lengths = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    lengths.sum()
}

/// Replays partition 0 with empty memory caches.
async fn ratio_after_restart(broker: &mut TestBroker, topic: &'static str, records: i64) -> f64 {
    restart(broker).await;
    let consumer = Consumer::open(broker, topic, 0..1, 0..records).await;
    download_ratio(broker, consumer.replay(0, Duration::ZERO)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_replay_fills_the_free_disk_cache_and_a_long_scan_does_not_flush_it() {
    let s3 = S3Server::start().await;
    let mut broker = start(&s3, 64 << 20, 34_000_000).await;
    fill(&broker, "t", 1, 3000).await;
    fill(&broker, "long", 1, 6000).await;
    assert!(ratio_after_restart(&mut broker, "t", 3000).await >= 0.99);
    eventually("the disk has the replay", || async {
        (cached_bytes(&broker) >= 27_500_000).then_some(())
    })
    .await;
    assert!(ratio_after_restart(&mut broker, "t", 3000).await <= 0.1);
    assert!(ratio_after_restart(&mut broker, "long", 6000).await >= 0.99);
    assert!(cached_bytes(&broker) <= 34_000_000);
    assert!(ratio_after_restart(&mut broker, "t", 3000).await <= 0.1);
    broker.stop().await;
}
