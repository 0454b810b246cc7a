//! A transaction that is open while clients break the rules, records are deleted, or its log moves: it still ends.

use strandline_client::Producer;
use strandline_tests::{SharedTier, TestCluster, topic_name};
use strandline_wire::batch::{BatchBuilder, BatchHeader};
use strandline_wire::{ErrorCode, text};

use crate::coordinators::transactions::{committed_values, decided, ends, producer, record};
use crate::*;

/// The producer `x` with one record in partition 0 of `t`.
pub(crate) async fn open_transaction(bootstrap: &str) -> Producer {
    let own = producer(bootstrap, "x", None).await;
    own.begin_transaction().unwrap();
    own.send("t", Some(0), &record("open"), 0).await.unwrap();
    own.flush().await;
    own
}

pub(crate) fn batch(producer_id: i64, epoch: i16, sequence: i32) -> BatchBuilder {
    let mut batch = BatchBuilder::new(Compression::None);
    (batch.producer_id, batch.producer_epoch, batch.base_sequence) = (producer_id, epoch, sequence);
    batch.is_transactional = true;
    batch.push(&record("wrong"));
    batch
}

#[tokio::test(flavor = "multi_thread")]
async fn no_batch_can_make_a_transaction_hang() {
    let broker = TestBroker::start(&[]).await;
    let (address, mut client) = (broker.address(), broker.client().await);
    client.create_topic("t", 2, &[]).await.unwrap();
    let own = open_transaction(&address).await;
    let first = client
        .fetch_bytes("t", 0, 0, 1000, std::time::Duration::ZERO)
        .await
        .unwrap();
    let first = BatchHeader::decode(&first).unwrap();
    let (id, epoch) = (first.producer_id, first.producer_epoch);
    let plain = |mut batch: BatchBuilder| {
        batch.is_transactional = false;
        batch
    };
    let cases = [
        (
            "a gap",
            vec![batch(id, epoch, 5)],
            // A new leader expects the batch before it (ADR 13).
            ErrorCode::NotEnoughReplicas,
        ),
        (
            "no transaction",
            vec![plain(batch(id, epoch, 1))],
            ErrorCode::InvalidTxnState,
        ),
        (
            "no transaction, a higher epoch",
            vec![plain(batch(id, epoch + 5, 0))],
            ErrorCode::InvalidTxnState,
        ),
        (
            "two producers",
            vec![batch(id, epoch, 1), batch(id + 1, epoch, 0)],
            ErrorCode::InvalidProducerIdMapping,
        ),
        (
            "two epochs",
            vec![batch(id, epoch, 1), batch(id, epoch + 5, 0)],
            ErrorCode::InvalidProducerIdMapping,
        ),
        (
            "the highest epoch",
            vec![batch(id, i16::MAX, 0)],
            ErrorCode::InvalidProducerEpoch,
        ),
        (
            "a negative epoch",
            vec![batch(id, -2, 0)],
            ErrorCode::InvalidRecord,
        ),
    ];
    let mut connection = Connection::open(&address).await.unwrap();
    for (case, batches, expected) in cases {
        let partitions = batches.iter().zip(0..).map(|(batch, index)| {
            m::produce_request::PartitionProduceData::default()
                .with_index(index)
                .with_records(Some(batch.build()))
        });
        let mut request = strandline_tests::produce_of("t", 0)
            .with_transactional_id(Some(m::TransactionalId(text("x"))));
        request.topic_data[0].partition_data = partitions.collect();
        for version in [9, 12] {
            let answer: m::ProduceResponse = connection
                .call(ApiKey::Produce, version, &request)
                .await
                .unwrap();
            for partition in &answer.responses[0].partition_responses {
                assert_eq!(
                    partition.error_code,
                    expected.code(),
                    "{case}, version {version}"
                );
            }
        }
    }
    own.commit_transaction().await.unwrap();
    decided(&address, "t", 0).await;
    assert_eq!(committed_values(&address, "t", 0).await, ["open"]);
    assert_eq!(ends(&address, "t", 1).await, (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_stable_offset_is_never_below_the_start_of_the_log() {
    let broker = TestBroker::start(&[]).await;
    let (address, mut client) = (broker.address(), broker.client().await);
    client.create_topic("t", 1, &[]).await.unwrap();
    let own = open_transaction(&address).await;
    produce(&mut client, "t", 10, 10).await;
    let partition = m::delete_records_request::DeleteRecordsPartition::default().with_offset(5);
    let topic = m::delete_records_request::DeleteRecordsTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = m::DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    let mut connection = Connection::open(&address).await.unwrap();
    let _: m::DeleteRecordsResponse = connection
        .call(ApiKey::DeleteRecords, 2, &request)
        .await
        .unwrap();
    assert_eq!(ends(&address, "t", 0).await, (5, 11));
    own.abort_transaction().await.unwrap();
    decided(&address, "t", 0).await;
}

/// The replica never sees the record: the producer state in the cold tier tells it which records the marker aborts.
#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_record_in_the_cold_tier_with_a_hot_marker_stays_hidden_on_a_new_replica() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start_apart(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &TIERED).await;
    let (new, mut client) = (leader % 3 + 1, cluster.client(leader).await);
    let own = open_transaction(&cluster.bootstrap()).await;
    let expected = produce(&mut client, "t", 500, 200).await;
    assert_eq!(client.list_offset("t", 0, LATEST_TIERED).await.unwrap(), -1);
    own.abort_transaction().await.unwrap();
    eventually("all sealed segments are in the cold tier only", || async {
        let mut client = cluster.client(leader).await;
        let local = client.list_offset("t", 0, EARLIEST_LOCAL).await.unwrap();
        (local > 400).then_some(())
    })
    .await;
    cluster.stop(new).await;
    cluster.replace_disk(new);
    cluster.resume(new).await;
    cluster.wait_until_in_sync("t").await;
    cluster.stop_all_but(new, "t").await;
    let address = cluster.address(new);
    decided(&address, "t", 0).await;
    let found = eventually("all records are read", || async {
        Some(committed_values(&address, "t", 0).await).filter(|found| found.len() >= 500)
    })
    .await;
    assert!(expected == found);
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_transactions_that_nobody_ends_are_aborted() {
    let broker = TestBroker::start(&[
        ("transaction.state.log.num.partitions", "1"),
        ("log.flush.interval.messages", "1000000"),
    ])
    .await;
    let address = &broker.address();
    broker
        .client()
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    producer(address, "the coordinator is loaded", None).await;
    let clients = (0..50).map(async |client| {
        let mut connection = Connection::open(address).await.unwrap();
        for number in 0..200 {
            let id = Some(m::TransactionalId(text(format!("{client} {number}"))));
            let request = m::InitProducerIdRequest::default()
                .with_transactional_id(id.clone())
                .with_transaction_timeout_ms(10_000);
            let given: m::InitProducerIdResponse = connection
                .call(ApiKey::InitProducerId, 4, &request)
                .await
                .unwrap();
            assert_eq!(given.error_code, 0);
            let mut request = strandline_tests::produce_of("t", 0).with_transactional_id(id);
            request.topic_data[0].partition_data[0].records =
                Some(batch(given.producer_id.0, given.producer_epoch, 0).build());
            let answer: m::ProduceResponse = connection
                .call(ApiKey::Produce, 12, &request)
                .await
                .unwrap();
            assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        }
    });
    futures::future::join_all(clients).await;
    open_transaction(address)
        .await
        .commit_transaction()
        .await
        .unwrap();
    decided(address, "t", 0).await;
    assert_eq!(ends(address, "t", 0).await, (20_002, 20_002));
    let found = eventually("the reader gets to the end", || async {
        Some(committed_values(address, "t", 0).await).filter(|found| !found.is_empty())
    })
    .await;
    assert_eq!(found, ["open"]);
}
