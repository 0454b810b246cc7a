//! Nodes whose metadata log hangs for as long as the test likes.

use kafka_protocol::messages as m;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use strandline_client::{ClientOptions, Cluster};
use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{Bystander, PATIENCE, TestCluster, eventually, topic_name, with_flush_shim};
use strandline_wire::{ApiKey, ErrorCode};
use tokio::time::timeout;

/// Only the hang's deadline can remove a replica from an ISR.
const PROPERTIES: [(&str, &str); 4] = [
    ("strandline.log.dir.hang.timeout.ms", "4000"),
    ("replica.lag.time.max.ms", "3600000"),
    ("min.insync.replicas", "2"),
    ("transaction.state.log.num.partitions", "3"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_is_no_broker_reports_its_hung_disk() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_apart(3, &PROPERTIES).await;
        let mut bystander = Bystander::start(&cluster.bootstrap()).await;
        let (active, _) = cluster.quorum(1).leader();
        let id = if active == 101 { 102 } else { 101 };
        let dir = cluster.settings(id).metadata_dir;
        let problem = format!(
            "controller {id} has the hung log directory {}",
            dir.display()
        );
        let reports = async |is_hung: bool| {
            let value = u8::from(is_hung);
            let sample = format!(
                "strandline_log_dir_hung{{dir=\"{}\"}} {value}",
                dir.display()
            );
            let metrics = cluster.http_get(id, "/metrics").await;
            let status = cluster.http_get(1, "/cluster/status").await;
            (metrics.contains(&sample) && status.contains(&problem) == is_hung).then_some(())
        };
        assert!(reports(false).await.is_some());

        let hang = HungFlushes::in_this_process(std::slice::from_ref(&dir));
        // A hung metadata log shows only at its next write.
        cluster.create_on("t", &[1, 2, 3]).await;
        eventually("the metric and the status name the directory", || {
            reports(true)
        })
        .await;
        bystander.work().await;

        drop(hang);
        eventually("the report ends", || reports(false)).await;
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_knows_only_a_broker_with_a_hung_metadata_log_finds_the_leaders() {
    with_flush_shim(Box::pin(async {
        let mut cluster = TestCluster::start_with_disks(3, &PROPERTIES).await;
        let (controller, _) = cluster.quorum(1).leader();
        let id = controller % 3 + 1;
        let other = id % 3 + 1;
        cluster.create_on("t", &[id, other, controller]).await;
        send(&cluster, "t", 0..10).await;

        let hang = HungFlushes::in_this_process(&[cluster.path(id).join("metadata")]);
        cluster.create_on("new", &[other, controller]).await;
        eventually("the quorum continues without the broker", || async {
            cluster.quorum(id).is_left_behind().then_some(())
        })
        .await;
        let moved = cluster.wait_for("t", "the leader resigns", |p| p.leader != id);
        let leader = moved.await.leader;

        let names = ["t", "new"];
        let topics =
            names.map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
        let request = m::MetadataRequest::default().with_topics(Some(topics.into()));
        let mut connection = cluster.connection(id).await;
        let stale: m::MetadataResponse = connection
            .call(ApiKey::Metadata, 9, &request)
            .await
            .unwrap();
        let listed = stale.brokers.iter().map(|broker| broker.node_id.0);
        assert!(listed.eq((1..=3).filter(|listed| *listed != id)));
        assert_eq!(stale.controller_id.0, -1);
        assert_eq!(stale.topics[0].partitions[0].leader_id.0, -1);
        assert_eq!(
            stale.topics[1].error_code,
            ErrorCode::LeaderNotAvailable.code()
        );

        // Some clients keep asking a broker for as long as its connection is open.
        let asking = async {
            while connection
                .call::<m::MetadataResponse>(ApiKey::Metadata, 9, &request)
                .await
                .is_ok()
            {}
        };
        let closed = timeout(PATIENCE, asking).await;
        closed.expect("the broker closes the connection");

        let client = Cluster::new(&cluster.address(id), ClientOptions::default());
        let names = names.map(str::to_owned);
        let first = client.metadata(Some(&names)).await.unwrap();
        assert_eq!(first.brokers.len(), 3, "a tool must not miss the broker");
        eventually("the client finds the new leaders", || async {
            let topics = client.metadata(Some(&names)).await.unwrap().topics;
            let partitions = topics.iter().flat_map(|topic| &topic.partitions);
            partitions
                .map(|p| p.leader_id.0)
                .eq([leader, other])
                .then_some(())
        })
        .await;
        send(&cluster, "t", 10..20).await;

        drop(hang);
        cluster.wait_until_in_sync("t").await;
        assert_eq!(read(&cluster, "t").await, expected(0..20));
        cluster.stop_all().await;
    }))
    .await;
}
