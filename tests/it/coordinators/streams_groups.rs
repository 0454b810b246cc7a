//! Streams groups on the wire. `src/coordinator` tests the state machine.

use strandline_client::{ClientOptions, Cluster};
use strandline_wire::ErrorCode;
use strandline_wire::streams::*;

use crate::*;

pub(crate) fn join(changelog: TopicInfo) -> StreamsGroupHeartbeatRequest {
    let subtopology = Subtopology {
        id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![changelog],
        ..Subtopology::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "a".into(),
        process_id: Some("p".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies: vec![subtopology],
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

pub(crate) fn changelog(name: &str, policy: &str) -> TopicInfo {
    let configs = vec![KeyValue {
        key: "cleanup.policy".into(),
        value: policy.into(),
    }];
    TopicInfo {
        name: name.into(),
        configs,
        ..TopicInfo::default()
    }
}

async fn heartbeat(
    broker: &TestBroker,
    request: &StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    cluster
        .call_coordinator("app", request, |response| response.error_code)
        .await
        .unwrap()
}

async fn start() -> TestBroker {
    let broker = TestBroker::start(&[("group.streams.initial.rebalance.delay.ms", "0")]).await;
    broker
        .client()
        .await
        .create_topic("t", 2, &[])
        .await
        .unwrap();
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_are_created_and_tasks_outlive_a_crash() {
    let mut broker = start().await;
    let request = join(changelog("app-store-changelog", "compact"));
    let tasks = eventually("an assignment", || async {
        heartbeat(&broker, &request)
            .await
            .active_tasks
            .filter(|tasks| !tasks.is_empty())
    })
    .await;
    assert_eq!(
        tasks,
        [TaskIds {
            subtopology_id: "0".into(),
            partitions: vec![0, 1]
        }]
    );
    broker.kill().await;
    broker.resume().await;

    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    let describe = StreamsGroupDescribeRequest {
        group_ids: vec!["app".into()],
        include_authorized_operations: false,
    };
    let response = cluster
        .call_coordinator("app", &describe, |response| response.groups[0].error_code)
        .await;
    let group = response.unwrap().groups.remove(0);
    assert_eq!(
        (
            &*group.group_state,
            &group.members[0].assignment.active_tasks
        ),
        ("Stable", &tasks)
    );
    let unkeyed = [super::transactions::record("v")];
    let produced = broker
        .client()
        .await
        .produce("app-store-changelog", 1, Compression::None, &unkeyed)
        .await;
    assert_eq!(
        produced.unwrap_err().code(),
        Some(ErrorCode::InvalidRecord),
        "the topic is compacted"
    );
    let changed = heartbeat(&broker, &join(changelog("app-other-changelog", "compact"))).await;
    assert_eq!(changed.error_code, ErrorCode::InvalidRequest.code());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_cannot_be_created_is_named_in_the_status() {
    let mut broker = start().await;
    for name in ["__consumer_offsets", "a b"] {
        let response = heartbeat(&broker, &join(changelog(name, "compact"))).await;
        assert_eq!(
            response.error_code,
            ErrorCode::StreamsInvalidTopology.code()
        );
    }
    let request = join(changelog("app-store-changelog", "neither"));
    let is_explained = |status: &Status| {
        status.detail.contains("app-store-changelog") && status.detail.contains("neither")
    };
    eventually("the reason", || async {
        heartbeat(&broker, &request)
            .await
            .status?
            .into_iter()
            .find(is_explained)
    })
    .await;
    broker.stop().await;
}
