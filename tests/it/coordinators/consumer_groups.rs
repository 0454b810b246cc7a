//! Consumer groups of KIP-848 on the wire. `src/coordinator` tests the state machine.

use kafka_protocol::messages as m;
use strandline_tests::{eventually, topic_name};
use strandline_wire::{ErrorCode, text};

use crate::*;

fn group() -> m::GroupId {
    m::GroupId(text("g"))
}

pub(crate) fn join() -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text("a"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]))
        .with_topic_partitions(Some(Vec::new()))
}

async fn call<R: kafka_protocol::protocol::Request>(
    broker: &TestBroker,
    version: i16,
    request: &R,
) -> R::Response {
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let key = ApiKey::try_from(R::KEY).unwrap();
    connection.call(key, version, request).await.unwrap()
}

/// Waits while the coordinator loads.
async fn heartbeat(
    broker: &TestBroker,
    version: i16,
    request: &m::ConsumerGroupHeartbeatRequest,
) -> m::ConsumerGroupHeartbeatResponse {
    eventually("a coordinator", || async {
        call(
            broker,
            3,
            &m::FindCoordinatorRequest::default().with_key(text("g")),
        )
        .await;
        let response = call(broker, version, request).await;
        let is_loading = (ErrorCode::CoordinatorLoadInProgress.code()
            ..=ErrorCode::NotCoordinator.code())
            .contains(&response.error_code);
        (!is_loading).then_some(response)
    })
    .await
}

async fn start(properties: &[(&str, &str)]) -> TestBroker {
    let broker = TestBroker::start(properties).await;
    let mut client = broker.client().await;
    for topic in ["t", "t2", "u"] {
        client.create_topic(topic, 2, &[]).await.unwrap();
    }
    broker
}

async fn describe(broker: &TestBroker) -> m::consumer_group_describe_response::DescribedGroup {
    let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
    call(broker, 1, &request).await.groups.remove(0)
}

#[tokio::test]
async fn a_member_keeps_its_epoch_and_partitions_over_a_crash() {
    let mut broker = start(&[]).await;
    // Version 0 gets its member id from the broker.
    let joined = heartbeat(&broker, 0, &join().with_member_id(text(""))).await;
    assert_eq!(
        (
            joined.error_code,
            joined.member_epoch,
            joined.heartbeat_interval_ms
        ),
        (0, 2, 5000)
    );
    assert_eq!(
        joined.assignment.unwrap().topic_partitions[0].partitions,
        [0, 1]
    );
    let id = joined.member_id.unwrap();
    broker.kill().await;
    broker.resume().await;

    let beat = m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(id.clone())
        .with_member_epoch(2);
    let again = heartbeat(&broker, 1, &beat).await;
    assert_eq!(
        (again.error_code, again.member_epoch, again.assignment),
        (0, 2, None)
    );
    let described = describe(&broker).await;
    assert_eq!(
        (&*described.group_state, &*described.assignor_name),
        ("Stable", "uniform")
    );
    let member = &described.members[0];
    assert_eq!((&member.member_id, member.member_type), (&id, 1));
    assert_eq!(
        member.assignment.topic_partitions[0].topic_name,
        topic_name("t")
    );
    for (kind, count) in [("Consumer", 1), ("classic", 0)] {
        let request = m::ListGroupsRequest::default().with_types_filter(vec![text(kind)]);
        assert_eq!(call(&broker, 5, &request).await.groups.len(), count);
    }

    let partition = m::offset_commit_request::OffsetCommitRequestPartition::default();
    let topic = m::offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let commit = m::OffsetCommitRequest::default()
        .with_group_id(group())
        .with_member_id(id)
        .with_topics(vec![topic]);
    for (version, epoch, expected) in [
        (8, 2, ErrorCode::UnsupportedVersion),
        (9, 3, ErrorCode::StaleMemberEpoch),
        (9, 2, ErrorCode::None),
    ] {
        let response = call(
            &broker,
            version,
            &commit.clone().with_generation_id_or_member_epoch(epoch),
        )
        .await;
        assert_eq!(response.topics[0].partitions[0].error_code, expected.code());
    }
    let metrics = broker.http_get("/metrics").await;
    assert!(
        metrics.contains("kafka_consumergroup_lag{group=\"g\""),
        "{metrics}"
    );
    broker.stop().await;
}

#[tokio::test]
async fn a_pattern_subscribes_to_whole_names_and_a_bad_one_is_rejected() {
    let mut broker = start(&[("group.consumer.assignment.interval.ms", "0")]).await;
    let with = |pattern| {
        join()
            .with_subscribed_topic_names(None)
            .with_subscribed_topic_regex(Some(text(pattern)))
    };
    for pattern in ["[", "((t{1000}){1000}){1000}"] {
        let response = heartbeat(&broker, 1, &with(pattern)).await;
        assert_eq!(
            response.error_code,
            ErrorCode::InvalidRegularExpression.code()
        );
    }
    heartbeat(&broker, 1, &with("t|u")).await;
    let resolved = heartbeat(&broker, 1, &with("t|u")).await;
    assert_eq!(
        (
            resolved.member_epoch,
            resolved.assignment.unwrap().topic_partitions.len()
        ),
        (2, 2)
    );
    broker.stop().await;
}

#[tokio::test]
async fn a_group_has_its_own_heartbeat_interval() {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let mut broker = start(&[]).await;
    heartbeat(&broker, 1, &join()).await;
    let config = AlterableConfig::default()
        .with_name(text("consumer.heartbeat.interval.ms"))
        .with_value(Some(text("7000")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text("g"))
        .with_configs(vec![config]);
    let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(call(&broker, 1, &request).await.responses[0].error_code, 0);
    assert_eq!(
        heartbeat(&broker, 1, &join()).await.heartbeat_interval_ms,
        7000
    );
    broker.stop().await;
}

#[tokio::test]
async fn the_protocol_needs_its_feature_level_and_its_setting() {
    let unsupported = ErrorCode::UnsupportedVersion.code();
    let mut broker = start(&[("group.coordinator.rebalance.protocols", "classic")]).await;
    assert_eq!(heartbeat(&broker, 1, &join()).await.error_code, unsupported);
    broker.stop().await;

    let mut broker = start(&[]).await;
    for (level, safe_downgrade_or_upgrade, expected) in [(0, 2, unsupported), (1, 1, 0)] {
        let update = m::update_features_request::FeatureUpdateKey::default()
            .with_feature(text("group.version"))
            .with_max_version_level(level)
            .with_upgrade_type(safe_downgrade_or_upgrade);
        let request = m::UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
        assert_eq!(call(&broker, 2, &request).await.error_code, 0);
        assert_eq!(heartbeat(&broker, 1, &join()).await.error_code, expected);
        assert_eq!(describe(&broker).await.error_code, expected);
    }
    broker.stop().await;
}
