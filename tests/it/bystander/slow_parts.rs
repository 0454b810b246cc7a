//! Partitions whose rolls or remote reads hang, beside the partitions of a bystander.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use strandline_client::Client;
use strandline_tests::{
    Bystander, Fault, PATIENCE, S3Server, TestBroker, TestCluster, eventually, produce_of,
    topic_name,
};
use strandline_wire::ApiKey;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use tokio::time::timeout;

use super::{broker_with_bystander, expect_undisturbed};
use crate::cluster::three_brokers::set_configs;
use crate::{TIERED, offloaded, produce, read_all, timestamp};

/// A follower that stops holds up every write with `acks=all`, for as long as the test runs.
const REPLICATED: [(&str, &str); 2] = [
    ("transaction.state.log.num.partitions", "3"),
    ("replica.lag.time.max.ms", "3600000"),
];

/// A log's first roll creates a marker file. A named pipe in its place blocks the roll until the
/// pipe has a reader.
struct HungRolls(Vec<PathBuf>);

impl HungRolls {
    fn of(node: &Path, topic: &str, partitions: i32) -> Self {
        let marker = |partition| node.join(format!("log/{topic}-{partition}/first-segment-0.tmp"));
        let pipes: Vec<_> = (0..partitions).map(marker).collect();
        assert!(
            Command::new("mkfifo")
                .args(&pipes)
                .status()
                .unwrap()
                .success()
        );
        Self(pipes)
    }

    /// The logs that have written the producer snapshot of a roll, but have no new segment.
    fn hanging(&self) -> usize {
        let hangs = |pipe: &&PathBuf| {
            let has = |extension| {
                pipe.with_file_name(format!("{:020}.{extension}", 1))
                    .exists()
            };
            has("snapshot") && !has("log")
        };
        self.0.iter().filter(hangs).count()
    }
}

impl Drop for HungRolls {
    fn drop(&mut self) {
        for pipe in &self.0 {
            let _reader = File::options().read(true).write(true).open(pipe).unwrap();
            std::fs::remove_file(pipe).unwrap();
            File::create(pipe).unwrap();
        }
    }
}

async fn write(client: &mut Client, topic: &str, partition: i32, value: &'static str) {
    let record = RecordToWrite {
        timestamp: timestamp(0),
        value: Some(value.into()),
        ..RecordToWrite::default()
    };
    client
        .produce(topic, partition, Compression::None, &[record])
        .await
        .unwrap();
}

/// Writes with `acks=all` through the fetchers of broker 1.
async fn expect_replication(cluster: &TestCluster) {
    cluster.create_on("live", &[1, 2, 3]).await;
    assert_eq!(cluster.wait_until_in_sync("live").await, 1);
    let mut client = cluster.client(1).await;
    let values = timeout(PATIENCE, produce(&mut client, "live", 50, 100))
        .await
        .unwrap();
    assert_eq!(read_all(&mut client, "live", 0).await, values);
    assert_eq!(cluster.partition("live", 0).await.unwrap().isr.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolls_that_hang_stop_no_other_topic() {
    for partitions in [4, 40] {
        let (mut broker, mut bystander) = broker_with_bystander(&[]).await;
        let mut client = broker.client().await;
        client
            .create_topic("busy", partitions, &[TIERED[1]])
            .await
            .unwrap();
        for partition in 0..partitions {
            write(&mut client, "busy", partition, "before").await;
        }
        let rolls = HungRolls::of(broker.path(), "busy", partitions);
        let mut request = produce_of("busy", 19_900)
            .with_acks(-1)
            .with_timeout_ms(600_000);
        let batch = request.topic_data[0].partition_data[0].clone();
        request.topic_data[0].partition_data = (0..partitions)
            .map(|index| batch.clone().with_index(index))
            .collect();
        let mut connection = strandline_client::Connection::open(&broker.address())
            .await
            .unwrap();
        let rolling =
            tokio::spawn(async move { connection.call(ApiKey::Produce, 9, &request).await });
        let threads = partitions.min(12) as usize;
        eventually("the rolls hang", || async {
            (rolls.hanging() == threads).then_some(())
        })
        .await;

        expect_undisturbed(&broker, &mut bystander).await;
        client
            .create_topic("rolling", 1, &[TIERED[1]])
            .await
            .unwrap();
        let values = produce(&mut client, "rolling", 300, 200).await;
        assert_eq!(read_all(&mut client, "rolling", 0).await, values);
        assert_eq!(rolls.hanging(), threads);

        drop(rolls);
        let response: m::ProduceResponse = rolling.await.unwrap().unwrap();
        assert!(
            response.responses[0]
                .partition_responses
                .iter()
                .all(|result| result.base_offset == 1)
        );
        for partition in 0..partitions {
            write(&mut client, "busy", partition, "after").await;
            for (offset, value) in [(0, "before"), (2, "after")] {
                let records = client.fetch("busy", partition, offset, 1000, Duration::from_secs(5));
                assert_eq!(records.await.unwrap()[0].value, Some(Bytes::from(value)));
            }
        }
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_that_hangs_on_a_follower_stops_no_other_replication() {
    let mut cluster = TestCluster::start(3, &REPLICATED).await;
    let mut bystander = Bystander::start(&cluster.bootstrap()).await;
    cluster.create_on("t", &[1, 2]).await;
    let mut connection = cluster.connection(2).await;
    set_configs(&mut connection, 2, "t", &[TIERED[1]]).await;
    let mut connection = cluster.connection(1).await;
    let mut send = async |acks| {
        let request = produce_of("t", 15_000).with_acks(acks);
        let response: m::ProduceResponse =
            connection.call(ApiKey::Produce, 9, &request).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    };
    send(-1).await;
    let rolls = HungRolls::of(cluster.path(2), "t", 1);
    send(1).await;
    eventually("the roll hangs", || async {
        (rolls.hanging() == 1).then_some(())
    })
    .await;

    expect_replication(&cluster).await;
    bystander.work().await;
    assert_eq!(rolls.hanging(), 1);

    drop(rolls);
    send(-1).await;
    let values = read_all(&mut cluster.client(1).await, "t", 0).await;
    assert_eq!(values.len(), 3);
    cluster.stop(1).await;
    cluster
        .wait_for("t", "the follower leads", |p| p.leader == 2)
        .await;
    assert_eq!(read_all(&mut cluster.client(2).await, "t", 0).await, values);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_replicas_wait_for_the_store_side_by_side_and_stop_no_other_replication() {
    const TOPICS: [&str; 3] = ["a", "b", "c"];
    let s3 = S3Server::start().await;
    let endpoint = s3.endpoint();
    let mut cluster =
        TestCluster::start(3, &TestBroker::s3_properties(&endpoint, &REPLICATED)).await;
    let mut bystander = Bystander::start(&cluster.bootstrap()).await;
    let mut connection = cluster.connection(1).await;
    let mut client = cluster.client(1).await;
    let mut values = Vec::new();
    for topic in TOPICS {
        cluster.create_on(topic, &[1]).await;
        set_configs(&mut connection, 2, topic, &TIERED).await;
        values.push(produce(&mut client, topic, 1000, 200).await);
        offloaded(&mut client, topic).await;
    }

    let (hang, end) = tokio::sync::watch::channel(());
    s3.inject("GET", "segments", u32::MAX, Fault::HangUntilClosed(end));
    let earlier = s3.requests().len();
    let partition = ReassignablePartition::default().with_replicas(Some(vec![m::BrokerId(2)]));
    let topics = TOPICS.map(|topic| {
        ReassignableTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition.clone()])
    });
    let request = m::AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(topics.to_vec());
    let _: m::AlterPartitionReassignmentsResponse = connection
        .call(ApiKey::AlterPartitionReassignments, 0, &request)
        .await
        .unwrap();
    eventually("each replica waits for its object", || async {
        let requests = s3.requests().into_iter().skip(earlier);
        let reads =
            requests.filter(|(method, path)| method == "GET" && path.contains("/segments/"));
        let objects: std::collections::HashSet<_> = reads.collect();
        (objects.len() == TOPICS.len()).then_some(())
    })
    .await;
    expect_replication(&cluster).await;
    bystander.work().await;

    drop(hang);
    for (topic, values) in TOPICS.into_iter().zip(values) {
        cluster
            .wait_for(topic, "the new replica leads", |p| p.leader == 2)
            .await;
        assert_eq!(
            read_all(&mut cluster.client(2).await, topic, 0).await,
            values
        );
    }
    cluster.stop_all().await;
}
