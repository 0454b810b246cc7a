//! The offsets of groups, and the command's verdict on a promotion.

use strandline_client::{CommittedOffset, GroupMetadata};
use strandline_wire::share::{DescribeShareGroupOffsetsRequest, RequestedOffsets};

use super::*;

fn client_of(broker: &TestBroker) -> std::sync::Arc<Cluster> {
    Cluster::new(&broker.address(), ClientOptions::default())
}

pub(super) async fn commit(broker: &TestBroker, topic: &str, offset: i64) {
    let offsets = [((topic.into(), 0), offset)].into();
    commit_offsets(&client_of(broker), "g", ("", -1), &offsets)
        .await
        .unwrap();
}

pub(super) async fn is_at(broker: &TestBroker, topic: &str, expected: i64) {
    eventually(
        &format!("the group is at {expected} in {topic}"),
        || async {
            let offsets = committed(&client_of(broker), "g", None).await.ok()?;
            let at = offsets.get(&(topic.into(), 0))?;
            assert_eq!(at.leader_epoch, -1);
            (at.offset == expected).then_some(())
        },
    )
    .await;
}

/// A member of the group that consumes nothing.
pub(super) async fn join(broker: &TestBroker) {
    let request = m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(m::GroupId("g".into()))
        .with_member_id("member".into())
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![m::TopicName("a".into())]))
        .with_topic_partitions(Some(Vec::new()));
    let cluster = client_of(broker);
    let joined = cluster
        .call_coordinator("g", &request, |response| response.error_code)
        .await;
    assert_eq!(joined.unwrap().error_code, 0);
}

pub(super) async fn linked() -> (TestBroker, TestBroker) {
    let source = start_source(&[]).await;
    for topic in ["a", "b"] {
        filled(&source, topic, &[], 100).await;
        commit(&source, topic, 80).await;
    }
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    is_at(&target, "a", 80).await;
    is_at(&target, "b", 80).await;
    (source, target)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_offset_follows_a_rewind_and_a_reset_outlasts_a_restart() {
    let (source, mut target) = linked().await;
    commit(&target, "a", 5).await;
    target.kill().await;
    commit(&source, "b", 2).await;
    target.resume().await;
    is_at(&target, "b", 2).await;
    shows(
        &target.http_address(),
        "/groups/0/state",
        "reset in this cluster",
    )
    .await;
    is_at(&target, "a", 5).await;
    act(&target, "pause&topic=a").await;
    shows(&target.http_address(), "/groups/0/state", "reset").await;
    // The new offset replaces the reset one when the mirror continues.
    commit(&source, "a", 90).await;
    shows(&target.http_address(), "/groups/0/state", "behind").await;
    act(&target, "resume").await;
    is_at(&target, "a", 90).await;
    assert!(
        run_tool(
            &source.address(),
            "kafka-consumer-groups",
            "--delete-offsets --group g --topic b"
        )
        .await
    );
    shows(
        &target.http_address(),
        "/groups/0/state",
        "that the source has deleted",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_exact_only_if_nothing_can_differ_and_otherwise_holds_a_promotion_back() {
    let (source, target) = linked().await;
    let http = target.http_address();
    shows(&http, "/groups/0/state", "exact").await;
    act(&target, "pause&topic=b").await;
    shows(&http, "/groups/0/state", "behind the source").await;
    act(&target, "resume").await;
    join(&target).await;
    commit(&source, "b", 100).await;
    act(&target, "promote&topic=b&accept=[%22active%22]").await;
    shows(
        &http,
        "/promotion_obstacle",
        "stop its members in this cluster",
    )
    .await;
    act(&target, "resume").await;
    commit(&source, "b", 80).await;
    join(&source).await;
    shows(&http, "/groups/0/state", "it has members at the source").await;
    act(&target, "promote").await;
    shows(&http, "/promotion_obstacle", "still consumes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_gets_its_start_offsets() {
    let (source, target) = linked().await;
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![RequestedOffsets {
            group_id: "queue".into(),
            topics: None,
        }],
    };
    let isolate = "--alter --group queue --add-config share.isolation.level=read_committed";
    assert!(run_tool(&source.address(), "kafka-configs", isolate).await);
    for (reset, expected) in [("--to-earliest", 0), ("--to-latest", 100)] {
        let arguments = format!("--reset-offsets --group queue --topic a {reset} --execute");
        assert!(run_tool(&source.address(), "kafka-share-groups", &arguments).await);
        eventually("the start offset follows", || async {
            let response = client_of(&target)
                .call_coordinator("queue", &request, |_| 0)
                .await
                .ok()?;
            let start = response
                .groups
                .first()?
                .topics
                .first()?
                .partitions
                .first()?
                .start_offset;
            (start == expected).then_some(())
        })
        .await;
    }
    shows(&target.http_address(), "/groups/1", r#""exact""#).await;
    let resource = m::describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name("queue".into());
    let request = m::DescribeConfigsRequest::default().with_resources(vec![
        resource.with_configuration_keys(Some(vec!["share.isolation.level".into()])),
    ]);
    let described = client_of(&target).call_any("test", &request).await.unwrap();
    assert_eq!(
        described.results[0].configs[0].value.as_deref(),
        Some("read_committed")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_without_members_hold_a_promotion_back_and_a_promoted_name_stays_free() {
    let (source, target) = linked().await;
    let http = target.http_address();
    act(&target, "promote&topic=a").await;
    commit(&source, "a", 81).await;
    shows(&http, "/promotion_obstacle", "still consumes a-0").await;
    shows(&http, "/mirrors/0/state", "promoted").await;
    is_at(&target, "a", 81).await;
    delete_topic(&source.address(), "a").await;
    filled(&source, "a", &[], 10).await;
    shows(&http, "/problems", "created again since the promotion").await;
    delete_topic(&target.address(), "a").await;
    filled(&source, "c", &[], 10).await;
    shows(&http, "/mirrors/1/topic", "c").await;
    shows(&http, "/mirrors/0/topic", "b").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_in_an_open_transaction_holds_a_promotion_back() {
    let (source, target) = linked().await;
    let open = producer(&source.address(), "p", None).await;
    open.begin_transaction().unwrap();
    let offset = CommittedOffset {
        offset: 95,
        leader_epoch: -1,
        metadata: String::new(),
    };
    let group = GroupMetadata {
        group_id: "g".into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
    };
    open.send_offsets_to_transaction(vec![(("a".into(), 0), offset)], group)
        .await
        .unwrap();
    act(&target, "promote").await;
    shows(
        &target.http_address(),
        "/promotion_obstacle",
        "an open transaction",
    )
    .await;
    open.commit_transaction().await.unwrap();
    shows(&target.http_address(), "/mirrors/0/state", "promoted").await;
    is_at(&target, "a", 95).await;
}

async fn reset_share_group(broker: &TestBroker, topic: &'static str, start_offset: i64) {
    use m::alter_share_group_offsets_request as alter;
    let partition =
        alter::AlterShareGroupOffsetsRequestPartition::default().with_start_offset(start_offset);
    let topic = alter::AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(m::TopicName(topic.into()))
        .with_partitions(vec![partition]);
    let request = m::AlterShareGroupOffsetsRequest::default()
        .with_group_id(m::GroupId("queue".into()))
        .with_topics(vec![topic]);
    eventually("the share group is reset", || async {
        let client = client_of(broker);
        let altered = client.call_coordinator("queue", &request, |r| r.error_code);
        let code = altered.await.ok()?.responses.first()?.partitions[0].error_code;
        (code == 0).then_some(())
    })
    .await;
}

async fn share_group_is_at(broker: &TestBroker, expected: [i64; 2]) {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![RequestedOffsets {
            group_id: "queue".into(),
            topics: None,
        }],
    };
    eventually(&format!("the share group is at {expected:?}"), || async {
        let client = client_of(broker);
        let response = client.call_coordinator("queue", &request, |_| 0).await;
        let mut topics = response.ok()?.groups.pop()?.topics;
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let starts = topics.iter().map(|topic| topic.partitions[0].start_offset);
        starts.eq(expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reset_of_a_share_group_outlasts_a_restart() {
    let (source, mut target) = linked().await;
    for topic in ["a", "b"] {
        reset_share_group(&source, topic, 80).await;
    }
    share_group_is_at(&target, [80, 80]).await;
    reset_share_group(&target, "a", 5).await;
    target.kill().await;
    reset_share_group(&source, "b", 90).await;
    target.resume().await;
    share_group_is_at(&target, [5, 90]).await;
    let http = target.http_address();
    shows(&http, "/groups/1/state", "reset in this cluster").await;
    reset_share_group(&source, "a", 95).await;
    share_group_is_at(&target, [95, 90]).await;
}
