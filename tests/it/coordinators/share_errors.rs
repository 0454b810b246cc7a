//! Kafka's error codes for requests about share groups that name the wrong group or partition.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use strandline_tests::topic_name;
use strandline_wire::share::TopicData;
use strandline_wire::share_state::{DeleteState, InitializeState, ReadSummary, StateRequest};
use strandline_wire::{ErrorCode, text};

use super::share_groups::{call, member, poll, start_with_records};
use crate::*;

/// A broker with the topic `t` and the share group `g`.
async fn start_with_group() -> TestBroker {
    let (broker, _) = start_with_records(1).await;
    let mut member = member(&broker.address());
    poll(&mut member, 1).await;
    member.close().await.unwrap();
    broker
}

fn of_unknown_topic<P: Default>() -> StateRequest<P> {
    let topics = vec![TopicData {
        topic_id: uuid::Uuid::from_u128(7),
        partitions: vec![P::default()],
    }];
    StateRequest {
        group_id: "g".into(),
        topics,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_topic_gets_no_share_state() {
    let mut broker = start_with_group().await;
    let address = broker.address();
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let response = call(&address, &of_unknown_topic::<InitializeState>()).await;
    assert_eq!(response.results[0].partitions[0].error_code, unknown);
    let response = call(&address, &of_unknown_topic::<ReadSummary>()).await;
    assert_eq!(response.results[0].partitions[0].error_code, unknown);
    let response = call(&address, &of_unknown_topic::<DeleteState>()).await;
    assert_eq!(response.results[0].partitions[0].error_code, unknown);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_reset_creates_no_group() {
    let mut broker = start_with_group().await;
    let address = broker.address();
    let group = m::GroupId(text("g"));
    let delete = m::DeleteGroupsRequest::default().with_groups_names(vec![group.clone()]);
    assert_eq!(call(&address, &delete).await.results[0].error_code, 0);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("unknown"))
        .with_partitions(vec![AlterShareGroupOffsetsRequestPartition::default()]);
    let reset = m::AlterShareGroupOffsetsRequest::default()
        .with_group_id(group.clone())
        .with_topics(vec![topic]);
    let code = call(&address, &reset).await.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition.code());
    let describe =
        m::ShareGroupDescribeRequest::default().with_group_ids(vec![group, m::GroupId::default()]);
    let groups = call(&address, &describe).await.groups;
    assert_eq!(groups[0].error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(groups[1].error_code, ErrorCode::InvalidGroupId.code());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_rejects_commits_and_has_no_committed_offsets() {
    let mut broker = start_with_group().await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let group = m::GroupId(text("g"));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = m::OffsetCommitRequest::default()
        .with_group_id(group.clone())
        .with_topics(vec![topic]);
    for version in [8, 9] {
        let response = connection.call(ApiKey::OffsetCommit, version, &commit);
        let response: m::OffsetCommitResponse = response.await.unwrap();
        let code = response.topics[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::GroupIdNotFound.code(), "{version}");
    }
    let fetch = m::OffsetFetchRequest::default()
        .with_group_id(group)
        .with_topics(None);
    let response = connection.call(ApiKey::OffsetFetch, 7, &fetch);
    let response: m::OffsetFetchResponse = response.await.unwrap();
    assert_eq!((response.error_code, response.topics.len()), (0, 0));
    broker.stop().await;
}
