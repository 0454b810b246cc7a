//! Error codes of the transactional APIs on the wire, for requests that no well-behaved client sends.

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use strandline_tests::{produce_of, topic_name};
use strandline_wire::txn_markers::with_transaction_version;
use strandline_wire::{ErrorCode, text};

use crate::coordinators::open_transactions::batch;
use crate::coordinators::transactions::{ends, producer};
use crate::*;

/// The producer `x` of a broker with the topic `t`, request by request.
struct Raw {
    broker: TestBroker,
    connection: Connection,
    id: i64,
    epoch: i16,
}

fn transactional_id() -> m::TransactionalId {
    m::TransactionalId(text("x"))
}

fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number).unwrap()
}

impl Raw {
    async fn start() -> Self {
        let broker = TestBroker::start(&[("transaction.state.log.num.partitions", "1")]).await;
        broker
            .client()
            .await
            .create_topic("t", 1, &[])
            .await
            .unwrap();
        // Waits for the coordinator, and uses up epoch 0.
        producer(&broker.address(), "x", None).await;
        let mut connection = Connection::open(&broker.address()).await.unwrap();
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id()))
            .with_transaction_timeout_ms(600_000);
        let given: m::InitProducerIdResponse = connection
            .call(ApiKey::InitProducerId, 4, &request)
            .await
            .unwrap();
        assert_eq!((given.error_code, given.producer_epoch), (0, 1));
        Self {
            broker,
            connection,
            id: given.producer_id.0,
            epoch: given.producer_epoch,
        }
    }

    async fn produce(&mut self, version: i16, sequence: i32) -> ErrorCode {
        let mut request = produce_of("t", 0).with_transactional_id(Some(transactional_id()));
        request.topic_data[0].partition_data[0].records =
            Some(batch(self.id, self.epoch, sequence).build());
        let answer: m::ProduceResponse = self
            .connection
            .call(ApiKey::Produce, version, &request)
            .await
            .unwrap();
        code(answer.responses[0].partition_responses[0].error_code)
    }

    /// Commits a position of the group `g`, as soon as that has a coordinator.
    async fn commit_position(&self, version: i16, epoch: i16) -> ErrorCode {
        let find = m::FindCoordinatorRequest::default().with_key(text("g"));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
        let request = m::TxnOffsetCommitRequest::default()
            .with_transactional_id(transactional_id())
            .with_group_id(m::GroupId(text("g")))
            .with_producer_id(m::ProducerId(self.id))
            .with_producer_epoch(epoch)
            .with_topics(vec![topic]);
        let not_yet = [
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::NotCoordinator,
        ];
        eventually("the group has a coordinator", || async {
            let mut connection = Connection::open(&self.broker.address()).await.unwrap();
            let _: m::FindCoordinatorResponse = connection
                .call(ApiKey::FindCoordinator, 3, &find)
                .await
                .unwrap();
            let answer: m::TxnOffsetCommitResponse = connection
                .call(ApiKey::TxnOffsetCommit, version, &request)
                .await
                .unwrap();
            Some(code(answer.topics[0].partitions[0].error_code))
                .filter(|code| !not_yet.contains(code))
        })
        .await
    }

    async fn abort(
        &mut self,
        topic: &str,
        (id, epoch): (i64, i16),
        coordinator_epoch: i32,
    ) -> ErrorCode {
        let topic = WritableTxnMarkerTopic::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(m::ProducerId(id))
            .with_producer_epoch(epoch)
            .with_coordinator_epoch(coordinator_epoch)
            .with_topics(vec![topic]);
        let request = m::WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let answer: m::WriteTxnMarkersResponse = self
            .connection
            .call(ApiKey::WriteTxnMarkers, 1, &request)
            .await
            .unwrap();
        code(answer.markers[0].topics[0].partitions[0].error_code)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_partition_joins_beside_an_unknown_one_and_each_version_of_produce_says_so_in_its_way() {
    let mut raw = Raw::start().await;
    let topics = [("t", vec![0, 1]), ("unknown", vec![0])].map(|(name, partitions)| {
        AddPartitionsToTxnTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions)
    });
    let of_client = m::AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id())
        .with_v3_and_below_producer_id(m::ProducerId(raw.id))
        .with_v3_and_below_producer_epoch(raw.epoch)
        .with_v3_and_below_topics(topics.to_vec());
    // A leader may know a partition before the coordinator does, which would send no marker there.
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(transactional_id())
        .with_producer_id(m::ProducerId(raw.id))
        .with_producer_epoch(raw.epoch)
        .with_topics(topics.into());
    let of_leader = m::AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
    for (version, request) in [(3, of_client), (5, of_leader)] {
        let answer: m::AddPartitionsToTxnResponse = raw
            .connection
            .call(ApiKey::AddPartitionsToTxn, version, &request)
            .await
            .unwrap();
        let topics = answer
            .results_by_transaction
            .into_iter()
            .flat_map(|one| one.topic_results);
        let partitions = topics
            .chain(answer.results_by_topic_v3_and_below)
            .flat_map(|topic| topic.results_by_partition);
        let codes: Vec<_> = partitions.map(|p| code(p.partition_error_code)).collect();
        let unknown = ErrorCode::UnknownTopicOrPartition;
        assert_eq!(
            codes,
            [ErrorCode::OperationNotAttempted, unknown, unknown],
            "version {version}"
        );
    }
    assert_eq!(raw.produce(10, 0).await, ErrorCode::InvalidTxnState);
    assert_eq!(raw.produce(11, 0).await, ErrorCode::TransactionAbortable);
    assert_eq!(raw.produce(12, 0).await, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_is_refused_from_an_old_epoch_and_outside_a_transaction() {
    let raw = Raw::start().await;
    for (version, outside) in [
        (0, ErrorCode::InvalidTxnState),
        (3, ErrorCode::InvalidTxnState),
        (4, ErrorCode::TransactionAbortable),
        // This version begins the transaction itself.
        (5, ErrorCode::None),
    ] {
        let old = raw.commit_position(version, raw.epoch - 1).await;
        let current = raw.commit_position(version, raw.epoch).await;
        assert_eq!(
            (old, current),
            (ErrorCode::InvalidProducerEpoch, outside),
            "version {version}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_in_the_sequence_is_out_of_order_at_the_beginning_of_a_transaction_and_inside() {
    let raw = tokio::sync::Mutex::new(Raw::start().await);
    for next in 0..2 {
        let refused = eventually(
            "the leader expects no earlier batch any more (ADR 13)",
            || async {
                Some(raw.lock().await.produce(12, next + 5).await)
                    .filter(|code| *code != ErrorCode::NotEnoughReplicas)
            },
        );
        assert_eq!(refused.await, ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(raw.lock().await.produce(12, next).await, ErrorCode::None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_of_another_producer_or_an_old_epoch_ends_no_transaction() {
    let mut raw = Raw::start().await;
    let (id, epoch, address) = (raw.id, raw.epoch, raw.broker.address());
    assert_eq!(raw.abort("t", (id, epoch), 5).await, ErrorCode::None);
    assert_eq!(raw.produce(12, 0).await, ErrorCode::None);
    for (topic, producer, coordinator_epoch, expected) in [
        (
            "unknown",
            (id, epoch),
            5,
            ErrorCode::UnknownTopicOrPartition,
        ),
        ("t", (id, epoch - 1), 5, ErrorCode::InvalidProducerEpoch),
        ("t", (id, i16::MIN), 5, ErrorCode::InvalidProducerEpoch),
        ("t", (id + 1, -1), 5, ErrorCode::InvalidProducerEpoch),
        ("t", (-1, epoch), 5, ErrorCode::UnknownServerError),
        ("t", (id, epoch), 4, ErrorCode::TransactionCoordinatorFenced),
        // A partition may be in a transaction without a record.
        ("t", (id + 1, epoch), 5, ErrorCode::None),
    ] {
        assert_eq!(
            raw.abort(topic, producer, coordinator_epoch).await,
            expected,
            "{producer:?}"
        );
        assert_eq!(ends(&address, "t", 0).await.0, 1, "{producer:?}");
    }
    assert_eq!(raw.abort("t", (id, epoch), 5).await, ErrorCode::None);
    assert_eq!(ends(&address, "t", 0).await, (4, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_with_a_negative_transaction_version_is_not_appended() {
    let mut raw = Raw::start().await;
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name("t"))
        .with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default().with_topics(vec![topic]);
    let request = m::WriteTxnMarkersRequest::default()
        .with_markers(vec![with_transaction_version(marker, -1)]);
    let response = raw.connection.call(ApiKey::WriteTxnMarkers, 1, &request);
    let response: m::WriteTxnMarkersResponse = response.await.unwrap();
    let result = &response.markers[0].topics[0].partitions[0];
    assert_eq!(code(result.error_code), ErrorCode::UnknownServerError);
    assert_eq!(ends(&raw.broker.address(), "t", 0).await, (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_of_offsets_needs_a_group_id_and_a_transactional_id() {
    let mut raw = Raw::start().await;
    for (group, id, expected) in [
        ("", "x", ErrorCode::InvalidGroupId),
        ("g", "", ErrorCode::InvalidRequest),
    ] {
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
        let request = m::TxnOffsetCommitRequest::default()
            .with_transactional_id(m::TransactionalId(text(id)))
            .with_group_id(m::GroupId(text(group)))
            .with_topics(vec![topic]);
        let response = raw.connection.call(ApiKey::TxnOffsetCommit, 5, &request);
        let response: m::TxnOffsetCommitResponse = response.await.unwrap();
        assert_eq!(code(response.topics[0].partitions[0].error_code), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_listed_by_a_pattern_and_an_invalid_pattern_is_refused() {
    let mut raw = Raw::start().await;
    for (pattern, expected, listed) in [
        ("[x-z]", ErrorCode::None, 1),
        ("y.*", ErrorCode::None, 0),
        ("(x", ErrorCode::InvalidRegularExpression, 0),
    ] {
        let request = m::ListTransactionsRequest::default()
            .with_transactional_id_pattern(Some(text(pattern)));
        let answer: m::ListTransactionsResponse = raw
            .connection
            .call(ApiKey::ListTransactions, 2, &request)
            .await
            .unwrap();
        assert_eq!(
            (code(answer.error_code), answer.transaction_states.len()),
            (expected, listed)
        );
    }
}
