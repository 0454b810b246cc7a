//! An offender that takes a new producer id for each record.

use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::PartitionProduceData;
use strandline_broker::operations::ClusterReport;
use strandline_client::Connection;
use strandline_tests::{TestCluster, eventually, produce_of, topic_name};
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::{ApiKey, ErrorCode};

use super::{broker_with_bystander, expect_undisturbed, metric};
use crate::replica::replica_life_cycle::lead_with;
use crate::{delete_topic, read_all, timestamp};

const SMALL_POOL: (&str, &str) = ("strandline.producer.memory.bytes", "1048576");
const POOL_PRODUCERS: usize = 2048;

/// A batch of one record.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Batch {
    producer_id: i64,
    sequence: i32,
    partition: i32,
    timestamp: i64,
}

impl Batch {
    /// The record is a day old, as when a live producer copies history.
    fn of(producer_id: i64, sequence: i32) -> Self {
        Self {
            producer_id,
            sequence,
            partition: 0,
            timestamp: timestamp(0) - 86_400_000 + i64::from(sequence),
        }
    }

    fn value(&self) -> Bytes {
        format!("{}-{}", self.producer_id, self.sequence).into()
    }

    fn data(&self) -> PartitionProduceData {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer_id = self.producer_id;
        builder.producer_epoch = 0;
        builder.base_sequence = self.sequence;
        builder.push(&RecordToWrite {
            timestamp: self.timestamp,
            value: Some(self.value()),
            ..RecordToWrite::default()
        });
        PartitionProduceData::default()
            .with_index(self.partition)
            .with_records(Some(builder.build()))
    }
}

fn flood(ids: Range<i64>, partition: i32) -> Vec<Batch> {
    let first = ids.map(|id| Batch::of(id, 0));
    first.map(|batch| Batch { partition, ..batch }).collect()
}

/// Returns the acknowledged batches. All others must have the retriable error.
async fn send(address: &str, topic: &str, batches: &[Batch]) -> Vec<Batch> {
    let mut connection = Connection::open(address).await.unwrap();
    let mut request = produce_of(topic, 0).with_acks(-1);
    request.topic_data[0].partition_data = batches.iter().map(Batch::data).collect();
    let response: m::ProduceResponse = connection.call(ApiKey::Produce, 9, &request).await.unwrap();
    let results = &response.responses[0].partition_responses;
    assert_eq!(results.len(), batches.len());
    let mut acknowledged = Vec::new();
    for (batch, result) in batches.iter().zip(results) {
        match ErrorCode::from_code(result.error_code).unwrap() {
            ErrorCode::None => acknowledged.push(*batch),
            code => assert_eq!(code, ErrorCode::NotEnoughReplicas, "{batch:?}"),
        }
    }
    acknowledged
}

/// The records of partition 0.
fn values(batches: &[Batch]) -> Vec<Bytes> {
    let first = batches.iter().filter(|batch| batch.partition == 0);
    first.map(Batch::value).collect()
}

/// The producers that one broker has in the first `partitions` of a topic.
async fn producers(address: &str, topic: &str, partitions: i32) -> usize {
    let topic = m::describe_producers_request::TopicRequest::default()
        .with_name(topic_name(topic))
        .with_partition_indexes((0..partitions).collect());
    let request = m::DescribeProducersRequest::default().with_topics(vec![topic]);
    let mut connection = Connection::open(address).await.unwrap();
    let response = connection.call(ApiKey::DescribeProducers, 0, &request);
    let response: m::DescribeProducersResponse = response.await.unwrap();
    let partitions = response.topics[0].partitions.iter();
    partitions.map(|p| p.active_producers.len()).sum()
}

/// Waits until a broker serves the partition as its leader.
async fn wait_for_leader(address: &str, topic: &str, partition: i32) {
    eventually("the broker leads", || async {
        let latest = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(-1);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![latest]);
        let request = m::ListOffsetsRequest::default()
            .with_replica_id(m::BrokerId(-1))
            .with_topics(vec![topic]);
        let mut connection = Connection::open(address).await.ok()?;
        let response = connection.call(ApiKey::ListOffsets, 6, &request).await;
        let response: m::ListOffsetsResponse = response.ok()?;
        (response.topics[0].partitions[0].error_code == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_for_each_record_stops_only_the_new_producers_of_its_topic() {
    let (mut broker, mut bystander) = broker_with_bystander(&[SMALL_POOL]).await;
    let address = broker.address();
    let mut client = broker.client().await;
    client.create_topic("wide", 8, &[]).await.unwrap();
    let mut written = Vec::new();
    for partition in 0..8 {
        wait_for_leader(&address, "wide", partition).await;
        written.extend(send(&address, "wide", &flood(10_000..10_400, partition)).await);
    }
    assert!((1200..1400).contains(&written.len()), "{}", written.len());
    assert_eq!(producers(&address, "wide", 8).await, written.len());
    expect_undisturbed(&broker, &mut bystander).await;

    let established = [Batch::of(10_000, 1), Batch::of(10_000, 2)];
    let mixed = [
        Batch::of(7, 0),
        established[0],
        Batch::of(7, 1),
        established[1],
    ];
    assert_eq!(send(&address, "wide", &mixed).await, established);
    written.extend(established);

    broker.stop().await;
    broker.resume().await;
    let address = broker.address();
    for partition in 0..8 {
        wait_for_leader(&address, "wide", partition).await;
    }
    assert_eq!(send(&address, "wide", &written).await, written, "retries");
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "wide", 0).await, values(&written));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_the_topic_with_the_most_producer_ids() {
    let (mut broker, _) = broker_with_bystander(&[SMALL_POOL]).await;
    let written = send(&broker.address(), "t", &flood(10_000..11_500, 0)).await;
    let used = "strandline_pool_used{pool=\"producer-ids\"";
    let counted = metric(&broker, used).await as usize / 512;
    assert!((written.len()..POOL_PRODUCERS).contains(&counted));
    assert!(metric(&broker, "strandline_pool_full{pool=\"producer-ids\"").await > 0.0);
    let line = eventually("the status names the pool", || async {
        let body = broker.http_get("/cluster/status").await;
        let report: ClusterReport = serde_json::from_str(&body).ok()?;
        Some(report.pools?.full.first()?.to_string())
    })
    .await;
    assert!(
        line.contains(SMALL_POOL.0) && line.ends_with("topic t"),
        "{line}"
    );

    delete_topic(&broker.address(), "t").await;
    eventually("the pool is free", || async {
        (metric(&broker, used).await < 50_000.0).then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_producers_of_old_records_keep_no_new_producer_out() {
    let (mut broker, _) = broker_with_bystander(&[]).await;
    let mut written = flood(10_000..13_000, 0);
    assert_eq!(send(&broker.address(), "t", &written).await, written);
    broker.stop().await;
    broker.set_property(SMALL_POOL.0, SMALL_POOL.1);
    broker.resume().await;
    let address = broker.address();
    wait_for_leader(&address, "t", 0).await;
    assert_eq!(send(&address, "t", &written).await, written, "retries");

    // The partition rejects more producers than it can remember. The second batch of none of them
    // may pass for that of a forgotten producer.
    let mut batches = flood(20_000..23_000, 0);
    let returning = Batch::of(10_001, 1);
    batches.extend([Batch::of(21_500, 1), Batch::of(22_999, 1)]);
    batches.insert(1400, returning);
    let admitted = send(&address, "t", &batches).await;
    assert!((1200..1400).contains(&admitted.len()), "{}", admitted.len());
    assert_eq!(admitted.last(), Some(&returning));
    written.extend(admitted);
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "t", 0).await, values(&written));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_of_two_full_leaders_admits_bystanders_and_writes_no_retry_twice() {
    let mut cluster = TestCluster::start(3, &[SMALL_POOL, ("min.insync.replicas", "1")]).await;
    let topic = |name, partitions: &[[i32; 2]]| {
        let assignments = (0..).zip(partitions).map(|(index, brokers)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(brokers.map(m::BrokerId).to_vec())
        });
        CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect())
    };
    let topics = vec![topic("t", &[[1, 3], [2, 3]]), topic("other", &[[3, 2]])];
    let request = m::CreateTopicsRequest::default().with_topics(topics);
    let mut connection = cluster.connection(1).await;
    let created = connection.call(ApiKey::CreateTopics, 7, &request).await;
    let created: m::CreateTopicsResponse = created.unwrap();
    assert!(created.topics.iter().all(|topic| topic.error_code == 0));
    for (id, topic, partition) in [(1, "t", 0), (2, "t", 1), (3, "other", 0)] {
        wait_for_leader(&cluster.address(id), topic, partition).await;
    }

    let established = [Batch::of(7, 0), Batch::of(7, 1), Batch::of(7, 2)];
    let mut written = send(&cluster.address(1), "t", &established[..2]).await;
    written.extend(send(&cluster.address(2), "t", &flood(10_000..11_500, 1)).await);
    let first = send(&cluster.address(1), "t", &flood(20_000..21_500, 0)).await;
    written.extend(&first);
    assert!(written.len() > POOL_PRODUCERS);
    let follower = cluster.address(3);
    let bystanders = flood(100..200, 0);
    assert_eq!(send(&follower, "other", &bystanders).await, bystanders);

    cluster.stop(1).await;
    wait_for_leader(&follower, "t", 0).await;
    assert_eq!(send(&follower, "t", &first).await, first, "retries");
    assert_eq!(send(&follower, "t", &established).await, established);
    written.push(established[2]);
    let mut client = cluster.client(3).await;
    assert_eq!(read_all(&mut client, "t", 0).await, values(&written));
    assert_eq!(read_all(&mut client, "other", 0).await, values(&bystanders));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_ends_when_another_leader_has_written_the_batch() {
    let properties = [
        SMALL_POOL,
        ("producer.id.expiration.ms", "1000"),
        ("log.retention.check.interval.ms", "50"),
    ];
    let mut cluster = TestCluster::start(3, &properties).await;
    cluster.create_on("t", &[1, 2, 3]).await;
    let first_leader = cluster.address(1);
    wait_for_leader(&first_leader, "t", 0).await;
    let mut written = Vec::new();
    let mut rejected = None;
    for round in 1..20 {
        let batches = flood(round * 10_000..round * 10_000 + 2000, 0);
        written.extend(send(&first_leader, "t", &batches).await);
        rejected = batches.into_iter().find(|batch| !written.contains(batch));
        if rejected.is_some() {
            break;
        }
    }
    let rejected = rejected.expect("the pool is full");
    for (leader, batch) in [(2, rejected), (1, Batch::of(rejected.producer_id, 1))] {
        let address = cluster.address(leader);
        lead_with(&cluster, leader).await;
        wait_for_leader(&address, "t", 0).await;
        eventually("the producers expire", || async {
            (producers(&address, "t", 1).await == 0).then_some(())
        })
        .await;
        eventually("the batch is accepted", || async {
            send(&address, "t", &[batch]).await.pop()
        })
        .await;
        written.push(batch);
    }
    let mut client = cluster.client(1).await;
    assert_eq!(read_all(&mut client, "t", 0).await, values(&written));
    cluster.stop_all().await;
}

/// Broker 1 admits and forgets `rounds` floods, and broker 2 copies them later. Returns the producers
/// that the leader has after a start, and those that the follower has after it has caught up.
async fn producers_after_floods(rounds: i64) -> [usize; 2] {
    let lasting = [
        SMALL_POOL,
        ("min.insync.replicas", "1"),
        ("replica.fetch.max.bytes", "16384"),
    ];
    let mut cluster = TestCluster::start(3, &lasting).await;
    cluster.create_on("t", &[1, 2]).await;
    let expiring = [
        ("producer.id.expiration.ms", "1"),
        ("log.retention.check.interval.ms", "50"),
    ];
    cluster.stop(1).await;
    cluster.set_properties(1, &expiring);
    cluster.resume(1).await;
    cluster
        .wait_for("t", "both are in sync", |p| p.isr.len() == 2)
        .await;
    cluster.stop(2).await;
    let leader = cluster.address(1);
    wait_for_leader(&leader, "t", 0).await;
    let mut written = Vec::new();
    for round in 1..=rounds {
        let batches = flood(round * 10_000..round * 10_000 + 1000, 0);
        assert_eq!(send(&leader, "t", &batches).await, batches);
        written.extend(batches);
        eventually("the producers expire", || async {
            (producers(&leader, "t", 1).await == 0).then_some(())
        })
        .await;
    }

    cluster.stop_all().await;
    cluster.set_properties(1, &[("producer.id.expiration.ms", "86400000")]);
    cluster.resume_together(&[1, 3]).await;
    wait_for_leader(&leader, "t", 0).await;
    let replayed = producers(&leader, "t", 1).await;
    let live = flood(1..1001, 0);
    assert_eq!(send(&leader, "t", &live).await, live);
    written.extend(&live);
    cluster.resume(2).await;
    cluster
        .wait_for("t", "both are in sync", |p| p.isr.len() == 2)
        .await;
    let follower = cluster.address(2);
    let copied = producers(&follower, "t", 1).await;

    cluster.stop(1).await;
    wait_for_leader(&follower, "t", 0).await;
    assert_eq!(send(&follower, "t", &live).await, live, "retries");
    let returning = [Batch::of(10_000, 1)];
    assert_eq!(send(&follower, "t", &returning).await, returning);
    written.extend(returning);
    let mut client = cluster.client(2).await;
    assert_eq!(read_all(&mut client, "t", 0).await, values(&written));
    cluster.stop_all().await;
    [replayed, copied]
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_times_the_expired_producers_cost_a_start_and_a_catch_up_no_more_memory() {
    for rounds in [2, 20] {
        let [replayed, copied] = producers_after_floods(rounds).await;
        assert!(replayed <= POOL_PRODUCERS, "{rounds}: {replayed}");
        assert!(copied <= 3 * POOL_PRODUCERS, "{rounds}: {copied}");
    }
}
