//! The files of the nodes disagree about `min.insync.replicas`.

use strandline_client::ClientError;
use strandline_tests::TestCluster;
use strandline_tests::numbered::{expected, read, send};
use strandline_wire::ErrorCode;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;

use crate::cluster::three_brokers::set_configs;

const TOPIC_RESOURCE: i8 = 2;
const LOWER: [(&str, &str); 1] = [("min.insync.replicas", "1")];

/// Only the file of the leader has the lower minimum, and the other replica is down.
async fn with_rejected_writes() -> TestCluster {
    let mut cluster = TestCluster::start_apart(2, &[("min.insync.replicas", "2")]).await;
    cluster.stop(1).await;
    cluster.set_properties(1, &LOWER);
    cluster.resume(1).await;
    cluster.create_on("t", &[1, 2]).await;
    send(&cluster, "t", 0..10).await;
    cluster.stop(2).await;
    cluster
        .wait_for("t", "the leader is alone", |p| p.isr == [1])
        .await;

    let mut client = cluster.client(1).await;
    let records = [RecordToWrite::default()];
    let alone = client.produce("t", 0, Compression::None, &records).await;
    assert!(
        matches!(
            &alone,
            Err(ClientError::Broker {
                code: ErrorCode::NotEnoughReplicas,
                ..
            })
        ),
        "{alone:?}"
    );
    let status = cluster.http_get(1, "/cluster/status").await;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["under_min_isr_partitions"], 1, "{status}");
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_lower_minimum_commits_only_when_the_topic_has_it_too() {
    let mut cluster = with_rejected_writes().await;
    set_configs(
        &mut cluster.connection(1).await,
        TOPIC_RESOURCE,
        "t",
        &LOWER,
    )
    .await;
    send(&cluster, "t", 10..20).await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_lower_minimum_commits_only_when_the_controllers_have_it_too() {
    let mut cluster = with_rejected_writes().await;
    for id in cluster.controllers() {
        cluster.stop(id).await;
        cluster.set_properties(id, &LOWER);
        cluster.resume(id).await;
    }
    send(&cluster, "t", 10..20).await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    cluster.stop_all().await;
}
