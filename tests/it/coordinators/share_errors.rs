//! Kafka's error codes for requests about share groups that name the wrong group or partition.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use strandline_tests::{TestCluster, topic_name};
use strandline_types::SHARE_GROUPS_TOPIC;
use strandline_wire::share::TopicData;
use strandline_wire::share_state::{DeleteState, InitializeState, ReadSummary, StateRequest};
use strandline_wire::{ErrorCode, text};

use super::share_groups::{call, member, poll, start_with_records};
use crate::admin::monitoring::sample;
use crate::replica::stale_leaders::reassign;
use crate::*;

const SUMMARIES: &str =
    r#"kafka_network_requestmetrics_totaltimems_count{request="ReadShareGroupStateSummary""#;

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

/// Resets partition 0 for the group `g`. Returns the partition's error code, if there is one.
async fn reset(address: &str, topic: &str) -> Option<i16> {
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name(topic))
        .with_partitions(vec![AlterShareGroupOffsetsRequestPartition::default()]);
    let request = m::AlterShareGroupOffsetsRequest::default()
        .with_group_id(m::GroupId(text("g")))
        .with_topics(vec![topic]);
    let response = call(address, &request).await;
    Some(response.responses.first()?.partitions[0].error_code)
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
async fn a_reset_is_retried_while_the_share_coordinator_does_not_know_the_topic_yet() {
    let properties = [
        ("strandline.broker.silence.timeout.ms", "0"),
        ("broker.session.timeout.ms", "600000"),
        ("share.coordinator.write.timeout.ms", "60000"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("offsets.topic.replication.factor", "1"),
    ];
    let mut cluster = TestCluster::start(1, &properties).await;
    let address = cluster.address(1);
    cluster.create_on("old", &[1]).await;
    eventually("the coordinators have their topics", || async {
        let find = m::FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]);
        call(&address, &find).await;
        reset(&address, "old").await.filter(|code| *code == 0)
    })
    .await;
    cluster.add_broker(2).await;
    reassign(&cluster, SHARE_GROUPS_TOPIC, &[2]).await;
    cluster
        .wait_for(SHARE_GROUPS_TOPIC, "broker 2 leads", |p| p.leader == 2)
        .await;
    assert_eq!(reset(&address, "old").await, Some(0));

    let paused = cluster.pause_quorum_member(2).await;
    cluster.create_on("new", &[1]).await;
    let summaries = async || {
        let page = cluster.http_get(2, "/metrics").await;
        sample(&page, SUMMARIES)
    };
    let before = summaries().await;
    let retried = eventually("broker 1 repeats its request", || async {
        (summaries().await >= before + 2).then_some(())
    });
    let mut resetting = std::pin::pin!(reset(&address, "new"));
    tokio::select! {
        code = &mut resetting => panic!("the reset has ended with {code:?}"),
        () = retried => drop(paused),
    }
    assert_eq!(resetting.await, Some(0));
    cluster.stop(2).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_reset_creates_no_group() {
    let mut broker = start_with_group().await;
    let address = broker.address();
    let group = m::GroupId(text("g"));
    let delete = m::DeleteGroupsRequest::default().with_groups_names(vec![group.clone()]);
    assert_eq!(call(&address, &delete).await.results[0].error_code, 0);
    let code = reset(&address, "unknown").await.unwrap();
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
