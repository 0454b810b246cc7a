//! The files of the nodes disagree about `min.insync.replicas`.

use strandline_client::ClientError;
use strandline_tests::TestCluster;
use strandline_tests::numbered::{expected, read, send};
use strandline_wire::ErrorCode;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;

use crate::cluster::three_brokers::set_configs;

const TOPIC_RESOURCE: i8 = 2;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_lower_minimum_commits_nothing_that_an_eligible_replica_lacks() {
    let mut cluster = TestCluster::start_apart(2, &[("min.insync.replicas", "2")]).await;
    cluster.stop(1).await;
    cluster.set_properties(1, &[("min.insync.replicas", "1")]);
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

    let lower = [("min.insync.replicas", "1")];
    set_configs(
        &mut cluster.connection(1).await,
        TOPIC_RESOURCE,
        "t",
        &lower,
    )
    .await;
    send(&cluster, "t", 10..20).await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    cluster.stop_all().await;
}
