//! The reports of a cluster whose active controller has outlived the other voters.

use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use strandline_tests::{TestCluster, eventually, topic_name, within};
use strandline_wire::{ApiKey, ErrorCode};

const ACTIVE: &str = "\nkafka_controller_kafkacontroller_activecontrollercount 1";

async fn describe_quorum_error(cluster: &TestCluster, id: i32) -> i16 {
    let topic = TopicData::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = m::DescribeQuorumRequest::default().with_topics(vec![topic]);
    let mut connection = cluster.connection(id).await;
    let response: m::DescribeQuorumResponse = connection
        .call(ApiKey::DescribeQuorum, 1, &request)
        .await
        .unwrap();
    response.topics[0].partitions[0].error_code
}

/// Asks `broker`, or else the leader itself.
async fn the_survivor_is_no_leader(mut cluster: TestCluster, broker: Option<i32>) {
    let described = eventually("a leader", || cluster.quorum(1).describe()).await;
    let leader = described.leader;
    let broker = broker.unwrap_or(leader);
    assert!(cluster.http_get(leader, "/metrics").await.contains(ACTIVE));
    let voters = described.voters.iter().map(|voter| voter.node_id);
    let others: Vec<_> = voters.filter(|id| *id != leader).collect();
    for id in &others {
        cluster.stop(*id).await;
    }

    eventually("no report names a leader", || async {
        let is_active = cluster.http_get(leader, "/metrics").await.contains(ACTIVE);
        let readiness = cluster.http_get(broker, "/readyz").await;
        (!is_active && readiness.contains("quorum has no leader")).then_some(())
    })
    .await;
    assert_eq!(
        describe_quorum_error(&cluster, broker).await,
        ErrorCode::LeaderNotAvailable.code()
    );
    let status = cluster.http_get(broker, "/cluster/status").await;
    assert!(status.contains(r#""quorum":null"#), "{status}");
    for id in &others {
        let problem = format!("voter {id} is unreachable");
        assert!(status.contains(&problem), "{status}");
    }

    cluster.resume_together(&others).await;
    eventually("the reports name a leader again", || async {
        let readiness = cluster.http_get(broker, "/readyz").await;
        let error = describe_quorum_error(&cluster, broker).await;
        (error == 0 && !readiness.contains("quorum has no leader")).then_some(())
    })
    .await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_majority_reports_no_leader() {
    the_survivor_is_no_leader(TestCluster::start(3, &[]).await, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_reports_no_leader_if_its_controller_has_no_majority() {
    the_survivor_is_no_leader(TestCluster::start_apart(3, &[]).await, Some(1)).await;
}

/// A controller closes a silent inbound connection after 15 s. The reports must not wait for that.
#[tokio::test(flavor = "multi_thread")]
async fn voters_that_fall_silent_count_as_lost_while_their_connections_are_open() {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    let described = eventually("a leader", || cluster.quorum(1).describe()).await;
    let (leader, broker) = (cluster.quorum(described.leader), cluster.quorum(1));
    let mut paused = Vec::new();
    for voter in &described.voters {
        if voter.node_id != described.leader {
            paused.push(cluster.pause_quorum_member(voter.node_id).await);
        }
    }
    let is_lost = async || (!leader.reports_leader() && !broker.reports_leader()).then_some(());
    within(Duration::from_secs(14), "no report names a leader", is_lost)
        .await
        .unwrap();
    assert!(!leader.is_active_controller());

    drop(paused);
    eventually("a leader again", || broker.describe()).await;
    cluster.stop_all().await;
}
