//! A leader that was paused and replaced returns retriable errors instead of its old state, and a
//! leader that was not replaced keeps serving while the quorum has no leader.

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_tests::{
    TestCluster, commit_of, eventually, produce_of, topic_name, unlimited_fetch,
};
use strandline_types::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use strandline_wire::special_timestamp::LATEST;
use strandline_wire::{ApiKey, ErrorCode, text};

const TOPIC: &str = "t";
/// The group and the transactional id.
const NAME: &str = "g";
const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower as i16;
const NOT_COORDINATOR: i16 = ErrorCode::NotCoordinator as i16;
const OUT_OF_RANGE: i16 = ErrorCode::OffsetOutOfRange as i16;

/// One broker, and the requests whose responses depend on its being the leader.
#[derive(Clone, Copy)]
struct Broker<'a>(&'a TestCluster, i32);

impl Broker<'_> {
    async fn call<T: Decodable>(self, key: ApiKey, version: i16, request: &impl Encodable) -> T {
        let mut connection = self.0.connection(self.1).await;
        connection.call(key, version, request).await.unwrap()
    }

    async fn produce(self) -> Option<i64> {
        let response: m::ProduceResponse =
            self.call(ApiKey::Produce, 9, &produce_of(TOPIC, 1)).await;
        let partition = &response.responses[0].partition_responses[0];
        (partition.error_code == 0).then_some(partition.base_offset)
    }

    async fn fetch(self, offset: i64, last_epoch: i32) -> m::fetch_response::PartitionData {
        let mut request = unlimited_fetch(TOPIC, offset);
        request.topics[0].partitions[0].last_fetched_epoch = last_epoch;
        let mut response: m::FetchResponse = self.call(ApiKey::Fetch, 12, &request).await;
        response.responses[0].partitions.remove(0)
    }

    async fn latest(self) -> Result<i64, Option<ErrorCode>> {
        let mut client = self.0.client(self.1).await;
        client
            .list_offset(TOPIC, 0, LATEST)
            .await
            .map_err(|e| e.code())
    }

    async fn end_of_epoch(self, epoch: i32) -> (i16, i64) {
        let topic = OffsetForLeaderTopic::default()
            .with_topic(topic_name(TOPIC))
            .with_partitions(vec![
                OffsetForLeaderPartition::default().with_leader_epoch(epoch),
            ]);
        let request = m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let response: m::OffsetForLeaderEpochResponse =
            self.call(ApiKey::OffsetForLeaderEpoch, 4, &request).await;
        let partition = &response.topics[0].partitions[0];
        (partition.error_code, partition.end_offset)
    }

    async fn delete_records(self, offset: i64) -> i16 {
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(TOPIC))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(offset)]);
        let request = m::DeleteRecordsRequest::default().with_topics(vec![topic]);
        let response: m::DeleteRecordsResponse =
            self.call(ApiKey::DeleteRecords, 2, &request).await;
        response.topics[0].partitions[0].error_code
    }

    async fn commit(self, offset: i64) -> Option<()> {
        let response: m::OffsetCommitResponse = self
            .call(ApiKey::OffsetCommit, 8, &commit_of(NAME, TOPIC, offset))
            .await;
        (response.topics[0].partitions[0].error_code == 0).then_some(())
    }

    /// The committed offset by each form of `OffsetFetch`: versions 1, 7 and 8.
    async fn committed(self) -> [Result<i64, i16>; 3] {
        let result = |code, offset: Option<i64>| offset.filter(|_| code == 0).ok_or(code);
        let topic = OffsetFetchRequestTopic::default()
            .with_name(topic_name(TOPIC))
            .with_partition_indexes(vec![0]);
        let request = m::OffsetFetchRequest::default()
            .with_group_id(m::GroupId(text(NAME)))
            .with_topics(Some(vec![topic]));
        let v1: m::OffsetFetchResponse = self.call(ApiKey::OffsetFetch, 1, &request).await;
        let v7: m::OffsetFetchResponse = self.call(ApiKey::OffsetFetch, 7, &request).await;
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(m::GroupId(text(NAME)))
            .with_topics(None);
        let request = m::OffsetFetchRequest::default().with_groups(vec![group]);
        let v8: m::OffsetFetchResponse = self.call(ApiKey::OffsetFetch, 8, &request).await;
        let (v1, v8) = (&v1.topics[0].partitions[0], &v8.groups[0]);
        [
            result(v1.error_code, Some(v1.committed_offset)),
            result(
                v7.error_code,
                v7.topics.first().map(|t| t.partitions[0].committed_offset),
            ),
            result(
                v8.error_code,
                v8.topics.first().map(|t| t.partitions[0].committed_offset),
            ),
        ]
    }

    async fn heartbeat(self) -> i16 {
        let request = m::HeartbeatRequest::default()
            .with_group_id(m::GroupId(text(NAME)))
            .with_member_id(text("joined-at-the-next-coordinator"));
        let response: m::HeartbeatResponse = self.call(ApiKey::Heartbeat, 4, &request).await;
        response.error_code
    }

    async fn init_producer(self) -> Option<(m::ProducerId, i16)> {
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(Some(m::TransactionalId(text(NAME))))
            .with_transaction_timeout_ms(60_000);
        let response: m::InitProducerIdResponse =
            self.call(ApiKey::InitProducerId, 4, &request).await;
        (response.error_code == 0).then_some((response.producer_id, response.producer_epoch))
    }

    async fn end_transaction(self, (id, epoch): (m::ProducerId, i16)) -> i16 {
        let request = m::EndTxnRequest::default()
            .with_transactional_id(m::TransactionalId(text(NAME)))
            .with_producer_id(id)
            .with_producer_epoch(epoch);
        let response: m::EndTxnResponse = self.call(ApiKey::EndTxn, 3, &request).await;
        response.error_code
    }
}

/// Broker 1 leads the topic and coordinates the group and the transactional id. The topic has one
/// record, and offset 1 is committed. Broker 1's own time-outs are so long that it never resigns.
async fn cluster_led_by_broker_1() -> TestCluster {
    let properties = [
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let mut cluster = TestCluster::start_apart(3, &properties).await;
    let patient = [
        ("strandline.broker.silence.timeout.ms", "0"),
        ("broker.session.timeout.ms", "600000"),
    ];
    cluster.stop(1).await;
    cluster.set_properties(1, &patient);
    cluster.resume(1).await;
    cluster.create_in_sync(TOPIC, &[]).await;
    let first = Broker(&cluster, 1);
    for key_type in [0, 1] {
        let request = m::FindCoordinatorRequest::default()
            .with_key(text(NAME))
            .with_key_type(key_type);
        eventually("the internal topic exists", || async {
            let response: m::FindCoordinatorResponse =
                first.call(ApiKey::FindCoordinator, 3, &request).await;
            (response.error_code == 0).then_some(())
        })
        .await;
    }
    for topic in [TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC] {
        prefer_broker_1(&cluster, topic).await;
    }
    assert_eq!(eventually("a record", || first.produce()).await, 0);
    eventually("an offset commit", || first.commit(1)).await;
    eventually("a producer id", || first.init_producer()).await;
    cluster
}

/// Requests the reassignment of the topic's only partition, through the first of `replicas`.
pub(crate) async fn reassign(cluster: &TestCluster, topic: &str, replicas: &[i32]) {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let ids = replicas.iter().copied().map(m::BrokerId).collect();
    let moved = ReassignableTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![
            ReassignablePartition::default().with_replicas(Some(ids)),
        ]);
    let request = m::AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]);
    let _: m::AlterPartitionReassignmentsResponse = Broker(cluster, replicas[0])
        .call(ApiKey::AlterPartitionReassignments, 0, &request)
        .await;
}

pub(crate) async fn prefer_broker_1(cluster: &TestCluster, topic: &str) {
    let elect = m::ElectLeadersRequest::default().with_topic_partitions(None);
    let broker = Broker(cluster, 1);
    eventually("broker 1 leads", || async {
        reassign(cluster, topic, &[1, 2, 3]).await;
        let _: m::ElectLeadersResponse = broker.call(ApiKey::ElectLeaders, 2, &elect).await;
        let state = cluster.partition(topic, 0).await?;
        (state.leader == 1 && state.isr.len() == 3).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_leader_returns_retriable_errors_instead_of_its_old_state() {
    let cluster = cluster_led_by_broker_1().await;
    let (old, new) = (Broker(&cluster, 1), Broker(&cluster, 2));
    let epoch = cluster.partition(TOPIC, 0).await.unwrap().leader_epoch;
    let paused = cluster.pause_quorum_member(1).await;
    assert_eq!(eventually("broker 2 leads", || new.produce()).await, 1);
    eventually("broker 2 coordinates", || new.commit(2)).await;
    let producer = eventually("a new producer epoch", || new.init_producer()).await;
    assert_eq!(cluster.partition(TOPIC, 0).await.unwrap().leader, 1);

    let refuses = async |last_epochs: &[i32]| {
        let fetches = async {
            for last_epoch in last_epochs {
                let response = old.fetch(2, *last_epoch).await;
                assert_ne!(response.error_code, OUT_OF_RANGE, "{last_epoch}");
                assert_eq!(response.diverging_epoch.epoch, -1, "{last_epoch}");
            }
        };
        let responses = tokio::join!(
            old.latest(),
            old.end_of_epoch(epoch),
            old.delete_records(2),
            old.committed(),
            old.heartbeat(),
            old.end_transaction(producer),
            fetches,
        );
        let expected = (
            Err(Some(ErrorCode::NotLeaderOrFollower)),
            (NOT_LEADER, -1),
            NOT_LEADER,
            [Err(NOT_COORDINATOR); 3],
            NOT_COORDINATOR,
            NOT_COORDINATOR,
            (),
        );
        assert_eq!(responses, expected);
    };
    // Without a last epoch, with the old leader's, and with the new leader's.
    refuses(&[-1, epoch, epoch + 1]).await;
    assert_eq!(old.fetch(2, -1).await.error_code, NOT_LEADER);
    // The same while it learns of its successor. As a follower it soon knows, rightly, that the old epoch ended at 1.
    drop(paused);
    refuses(&[-1, epoch + 1]).await;
    assert_eq!(new.latest().await, Ok(2));
    assert_eq!(new.committed().await, [Ok(2); 3]);
}

/// An election by an operator, or for a hung disk, does not wait until the old leader's lease ends.
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_was_just_replaced_fences_no_client() {
    let cluster = cluster_led_by_broker_1().await;
    let (old, new) = (Broker(&cluster, 1), Broker(&cluster, 2));
    // This error needs a new confirmation, which begins a whole lease.
    assert_eq!(old.fetch(2, -1).await.error_code, OUT_OF_RANGE);
    let _paused = cluster.pause_quorum_member(1).await;
    for topic in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC] {
        reassign(&cluster, topic, &[2, 3]).await;
    }
    let producer = eventually("a new producer epoch", || new.init_producer()).await;
    eventually("broker 2 coordinates", || new.commit(2)).await;
    let codes = tokio::join!(old.end_transaction(producer), old.heartbeat());
    assert_eq!(codes, (NOT_COORDINATOR, NOT_COORDINATOR));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_keeps_serving_while_the_quorum_has_no_leader() {
    let mut cluster = cluster_led_by_broker_1().await;
    let epoch = cluster.partition(TOPIC, 0).await.unwrap().leader_epoch;
    for id in cluster.controllers() {
        cluster.stop(id).await;
    }
    let leader = Broker(&cluster, 1);
    assert_eq!(leader.produce().await, Some(1));
    assert_eq!(leader.commit(2).await, Some(()));
    assert_eq!(leader.committed().await, [Ok(2); 3]);
    assert_eq!(leader.latest().await, Ok(2));
    assert_eq!(leader.fetch(0, -1).await.high_watermark, 2);
    assert_eq!(leader.end_of_epoch(epoch).await, (0, 2));
    assert_eq!(leader.fetch(3, -1).await.error_code, OUT_OF_RANGE);
    assert_eq!(leader.delete_records(3).await, OUT_OF_RANGE);
}
