//! Transactions from a client's view: all or nothing in every partition, across coordinators, protocols and tiers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use strandline_client::{
    ClientOptions, Cluster, CommittedOffset, Consumer, ConsumerOptions, GroupMetadata, Producer,
    ProducerOptions,
};
use strandline_tests::{S3Server, TestBroker, TestCluster, eventually};
use strandline_wire::ErrorCode;

use crate::bystander::metric;
use crate::*;

const PARTITIONS: i32 = 3;

pub(crate) fn record(text: &str) -> RecordToWrite {
    RecordToWrite {
        timestamp: timestamp(0),
        value: Some(text.to_owned().into()),
        ..RecordToWrite::default()
    }
}

/// A producer that speaks the newest protocol, or an older one.
pub(crate) async fn producer(bootstrap: &str, id: &str, version: Option<i16>) -> Producer {
    let own = Cluster::new(bootstrap, ClientOptions::default());
    let options = ProducerOptions {
        transactional_id: Some(id.to_owned()),
        transaction_version: version,
        linger: Duration::ZERO,
        retry_backoff: Duration::from_millis(20),
        ..ProducerOptions::default()
    };
    let producer = Producer::new(own, options, |_| {});
    producer.init_transactions().await.unwrap();
    producer
}

/// Adds a group's position in partition 0 of `t` to the open transaction.
pub(crate) async fn send_position(producer: &Producer, group: &str, offset: i64) {
    let group = GroupMetadata {
        group_id: group.to_owned(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
    };
    let committed = CommittedOffset {
        offset,
        leader_epoch: -1,
        metadata: String::new(),
    };
    let positions = vec![(("t".into(), 0), committed)];
    producer
        .send_offsets_to_transaction(positions, group)
        .await
        .unwrap();
}

/// A group's position in partition 0 of `t` for a consumer with `require_stable`, or the error code.
pub(crate) async fn stable_position(address: &str, group: &str) -> Result<i64, i16> {
    let topic = m::offset_fetch_request::OffsetFetchRequestTopic::default()
        .with_name(strandline_tests::topic_name("t"))
        .with_partition_indexes(vec![0]);
    let request = m::OffsetFetchRequest::default()
        .with_group_id(m::GroupId(strandline_wire::text(group)))
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    let mut connection = Connection::open(address).await.unwrap();
    let answer: m::OffsetFetchResponse = connection
        .call(ApiKey::OffsetFetch, 7, &request)
        .await
        .unwrap();
    if answer.error_code != 0 {
        return Err(answer.error_code);
    }
    let found = &answer.topics[0].partitions[0];
    (found.error_code == 0)
        .then_some(found.committed_offset)
        .ok_or(found.error_code)
}

/// Waits until no transaction holds a position of the group; returns the position.
pub(crate) async fn settled_position(address: &str, group: &str) -> i64 {
    eventually("the position is stable", || async {
        stable_position(address, group).await.ok()
    })
    .await
}

/// The values of a partition that a `read_committed` consumer sees, up to the last stable offset.
pub(crate) async fn committed_values(bootstrap: &str, topic: &str, partition: i32) -> Vec<String> {
    values(bootstrap, topic, partition, true).await
}

async fn values(bootstrap: &str, topic: &str, partition: i32, read_committed: bool) -> Vec<String> {
    let own = Cluster::new(bootstrap, ClientOptions::default());
    let options = ConsumerOptions {
        read_committed,
        ..ConsumerOptions::default()
    };
    let offset_at = async |timestamp| {
        let key = (Arc::from(topic), partition);
        let keys = [key.clone()].into();
        strandline_client::list_offsets(&own, &keys, timestamp)
            .await
            .unwrap()[&key]
            .0
    };
    let mut consumer = Consumer::assign(own.clone(), topic, partition, Some(0), EARLIEST, options);
    let mut values = Vec::new();
    let began = std::time::Instant::now();
    loop {
        let read = consumer.poll(Duration::from_millis(700)).await.unwrap();
        if read.is_empty() {
            // A remote read may take longer than a poll.
            let local_start = offset_at(EARLIEST_LOCAL).await;
            let position = consumer.position(topic, partition).unwrap_or(0);
            if position.max(offset_at(EARLIEST).await) >= local_start {
                return values;
            }
            assert!(
                began.elapsed().as_secs() < 120,
                "at {position} of {local_start}"
            );
        }
        let text = |value: Bytes| String::from_utf8(value.to_vec()).unwrap();
        values.extend(
            read.into_iter()
                .filter_map(|one| one.record.value.map(text)),
        );
    }
}

/// The ends of a partition for `read_committed` consumers and for others.
pub(crate) async fn ends(address: &str, topic: &str, partition: i32) -> (i64, i64) {
    let mut connection = Connection::open(address).await.unwrap();
    let mut found = Vec::new();
    for isolation in [1, 0] {
        let asked = m::list_offsets_request::ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(LATEST);
        let asked = m::list_offsets_request::ListOffsetsTopic::default()
            .with_name(m::TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partitions(vec![asked]);
        let request = m::ListOffsetsRequest::default()
            .with_replica_id(m::BrokerId(-1))
            .with_isolation_level(isolation)
            .with_topics(vec![asked]);
        let answer: m::ListOffsetsResponse = connection
            .call(ApiKey::ListOffsets, 5, &request)
            .await
            .unwrap();
        found.push(answer.topics[0].partitions[0].offset);
    }
    (found[0], found[1])
}

/// Waits until no transaction is open in a partition, which the broker at `address` leads.
pub(crate) async fn decided(address: &str, topic: &str, partition: i32) {
    eventually("every transaction is decided", || async {
        let (stable, end) = ends(address, topic, partition).await;
        (stable == end && end >= 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_in_all_its_partitions_or_in_none_whatever_becomes_of_its_coordinator() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", PARTITIONS, &[]).await.unwrap();
    let bootstrap = cluster.bootstrap();
    let mut expected = BTreeSet::new();
    for (id, version) in [("old", Some(0)), ("new", None)] {
        let own = producer(&bootstrap, id, version).await;
        for number in 0..40 {
            if number == 20 {
                // The first partition of the topic has one of the two ids, or a neighbour of it.
                let state = cluster.partition("__transaction_state", 0).await.unwrap();
                cluster.stop(state.leader).await;
                cluster.resume(state.leader).await;
            }
            own.begin_transaction().unwrap();
            let text = format!("{id} {number}");
            for partition in 0..PARTITIONS {
                let record = record(&text);
                own.send("t", Some(partition), &record, 0).await.unwrap();
            }
            if number % 4 == 3 {
                own.abort_transaction().await.unwrap();
            } else {
                own.commit_transaction().await.unwrap();
                expected.insert(text);
            }
        }
    }
    for partition in 0..PARTITIONS {
        let leader = cluster.partition("t", partition).await.unwrap().leader;
        decided(&cluster.address(leader), "t", partition).await;
        let values = committed_values(&cluster.bootstrap(), "t", partition).await;
        assert_eq!(values.len(), expected.len(), "nothing is there twice");
        assert_eq!(values.into_iter().collect::<BTreeSet<_>>(), expected);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_stay_hidden_in_the_cold_tier() {
    let s3 = S3Server::start().await;
    // Nothing that was read outlives a restart.
    let no_cache = [("strandline.remote.cache.bytes", "0")];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &no_cache).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let own = producer(&broker.address(), "x", None).await;
    let long = "x".repeat(400);
    let mut expected = Vec::new();
    for number in 0..200 {
        own.begin_transaction().unwrap();
        // Some transactions reach over the border of two segments, and their markers lie in the next one.
        for part in 0..5 {
            let text = format!("{number} {part} {long}");
            own.send("t", Some(0), &record(&text), 0).await.unwrap();
            if number % 3 != 0 {
                expected.push(text);
            }
        }
        if number % 3 == 0 {
            // An abort drops what was not sent yet.
            own.flush().await;
            own.abort_transaction().await.unwrap();
        } else {
            own.commit_transaction().await.unwrap();
        }
    }
    decided(&broker.address(), "t", 0).await;
    let client = tokio::sync::Mutex::new(client);
    eventually("most of the log is in the cold tier only", || async {
        let mut client = client.lock().await;
        let local = client.list_offset("t", 0, EARLIEST_LOCAL).await.unwrap();
        (local > 1000).then_some(())
    })
    .await;
    let cold = committed_values(&broker.address(), "t", 0).await;
    assert!(cold == expected, "{} of {}", cold.len(), expected.len());
    eventually("only the active segment is local", || async {
        let files = std::fs::read_dir(broker.path().join("log/t-0")).unwrap();
        let is_segment = |file: &std::fs::DirEntry| file.path().extension() == Some("log".as_ref());
        (files.flatten().filter(is_segment).count() == 1).then_some(())
    })
    .await;
    let mut asked = Vec::new();
    for read_committed in [false, true] {
        broker.stop().await;
        broker.resume().await;
        let before = s3.count("GET", "segments");
        let cold = values(&broker.address(), "t", 0, read_committed).await;
        asked.push(s3.count("GET", "segments") - before);
        assert_eq!(cold == expected, read_committed, "after a restart");
    }
    // The list of aborted transactions comes with the indexes.
    let hedged = metric(&broker, "strandline_remote_hedged_requests_total").await as usize;
    assert!(
        asked[1] <= asked[0] + hedged && asked[0] > 0,
        "{asked:?}, of which {hedged} repeated a slow GET"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_take_effect_with_their_transaction() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let bootstrap = broker.address();
    let own = Cluster::new(&bootstrap, ClientOptions::default());
    let found = async || {
        let all = strandline_client::committed(&own, "g", None).await.unwrap();
        let all: BTreeMap<_, _> = all.into_iter().collect();
        all.get(&(Arc::<str>::from("t"), 0))
            .map(|found| found.offset)
    };
    for version in [Some(0), None] {
        let producer = producer(&bootstrap, "x", version).await;
        for (offset, commits) in [(5, true), (7, false), (9, true)] {
            let before = found().await;
            producer.begin_transaction().unwrap();
            producer.send("t", Some(0), &record("v"), 0).await.unwrap();
            send_position(&producer, "g", offset).await;
            assert_eq!(found().await, before, "the transaction is open");
            if commits {
                producer.commit_transaction().await.unwrap();
                eventually("the position is there", || async {
                    (found().await == Some(offset)).then_some(())
                })
                .await;
            } else {
                producer.abort_transaction().await.unwrap();
                assert_eq!(found().await, before);
            }
        }
    }
    broker.stop().await;
    broker.resume().await;
    let own = Cluster::new(&broker.address(), ClientOptions::default());
    let all = strandline_client::committed(&own, "g", None).await.unwrap();
    let offsets: Vec<i64> = all.values().map(|found| found.offset).collect();
    assert_eq!(offsets, [9], "from the log");
    broker.stop().await;
}

/// KAFKA-14505: the order of the records counts, not the order in which they take effect.
#[tokio::test(flavor = "multi_thread")]
async fn the_position_of_a_transaction_does_not_replace_one_that_was_written_later() {
    let mut broker = TestBroker::start(&[]).await;
    let address = broker.address();
    broker
        .client()
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    let producer = producer(&address, "x", None).await;
    producer.begin_transaction().unwrap();
    send_position(&producer, "g", 7).await;
    let own = Cluster::new(&address, ClientOptions::default());
    let later = [(("t".into(), 0), 3)].into();
    strandline_client::commit_offsets(&own, "g", ("", -1), &later)
        .await
        .unwrap();
    assert_eq!(
        stable_position(&address, "g").await,
        Err(ErrorCode::UnstableOffsetCommit.code())
    );
    producer.commit_transaction().await.unwrap();
    assert_eq!(settled_position(&address, "g").await, 3);
    broker.stop().await;
    broker.resume().await;
    assert_eq!(settled_position(&broker.address(), "g").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_its_producer_leaves_is_aborted_when_its_time_is_up() {
    let mut broker = TestBroker::start(&[("offsets.topic.num.partitions", "1")]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    for version in [Some(0), None] {
        let own = Cluster::new(&broker.address(), ClientOptions::default());
        let options = ProducerOptions {
            transactional_id: Some("x".to_owned()),
            transaction_version: version,
            transaction_timeout_ms: 3000,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(own, options, |_| {});
        producer.init_transactions().await.unwrap();
        producer.begin_transaction().unwrap();
        producer.send("t", Some(0), &record("v"), 0).await.unwrap();
        send_position(&producer, "g", 5).await;
        producer.flush().await;
        let (stable, end) = ends(&broker.address(), "t", 0).await;
        assert!(stable < end, "the transaction is open");
        decided(&broker.address(), "t", 0).await;
        assert_eq!(settled_position(&broker.address(), "g").await, -1);
        let late = producer.commit_transaction().await;
        assert!(late.is_err(), "the producer is fenced");
    }
    assert_eq!(committed_values(&broker.address(), "t", 0).await.len(), 0);
    broker.stop().await;
}

/// A batch of a transaction that nobody began would hide all records behind it from `read_committed` consumers.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_no_transaction_is_refused() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    producer(&broker.address(), "x", None).await;
    let mut batch = strandline_wire::batch::BatchBuilder::new(Compression::None);
    (batch.producer_id, batch.producer_epoch, batch.base_sequence) = (4711, 0, 0);
    batch.is_transactional = true;
    batch.push(&record("v"));
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let records = batch.build();
    for (id, expected) in [
        (None, ErrorCode::TransactionalIdAuthorizationFailed),
        (Some("x"), ErrorCode::InvalidProducerIdMapping),
        (Some("nobody"), ErrorCode::InvalidProducerIdMapping),
    ] {
        for version in [9, 12] {
            let partition = m::produce_request::PartitionProduceData::default()
                .with_records(Some(records.clone()));
            let topic = m::produce_request::TopicProduceData::default()
                .with_name(m::TopicName(StrBytes::from_static_str("t")))
                .with_partition_data(vec![partition]);
            let id = id.map(|id| m::TransactionalId(StrBytes::from_static_str(id)));
            let request = m::ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(5000)
                .with_transactional_id(id)
                .with_topic_data(vec![topic]);
            let answer: m::ProduceResponse = connection
                .call(ApiKey::Produce, version, &request)
                .await
                .unwrap();
            let code = answer.responses[0].partition_responses[0].error_code;
            assert_eq!(
                code,
                expected.code(),
                "{:?}, version {version}",
                request.transactional_id
            );
        }
    }
    assert_eq!(client.list_offset("t", 0, LATEST).await.unwrap(), 0);
    broker.stop().await;
}
