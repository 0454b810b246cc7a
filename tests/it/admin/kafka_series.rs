//! The series that dashboards for Kafka query have Kafka's values, and their number has a limit.

use std::time::Duration;

use strandline_tests::numbered::send;
use strandline_tests::{TestBroker, TestCluster, eventually};

use crate::coordinators::transactions::record;
use crate::*;

/// The values of the series that begin with `selector`.
fn values(page: &str, selector: &str) -> Vec<f64> {
    let series = page.lines().filter_map(|line| line.strip_prefix(selector));
    let series = series.filter(|rest| selector.contains('{') || rest.starts_with(['{', ' ']));
    series
        .map(|rest| rest.rsplit(' ').next().unwrap().parse().unwrap())
        .collect()
}

/// Waits for a sum over the pages of these nodes.
async fn sums_to(cluster: &TestCluster, nodes: &[i32], selector: &str, expected: i32) {
    eventually(&format!("{selector} sums to {expected}"), || async {
        let mut found = Vec::new();
        for id in nodes {
            found.extend(values(&cluster.http_get(*id, "/metrics").await, selector));
        }
        let sum = found.iter().sum::<f64>() as i32;
        (!found.is_empty() && sum == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_series_of_a_partition_follow_its_isr_and_an_unclean_election() {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    let settings = [
        ("min.insync.replicas", "2"),
        ("unclean.leader.election.enable", "true"),
    ];
    cluster.create_in_sync("t", &settings).await;
    send(&cluster, "t", 0..100).await;
    let controllers = cluster.controllers();
    let unclean = "kafka_controller_controllerstats_uncleanleaderelections_total";
    sums_to(
        &cluster,
        &[1, 2, 3],
        "kafka_server_replicamanager_partitioncount",
        3,
    )
    .await;
    for (brokers, at_minimum, below) in [(&[1, 2, 3][..], 0, 0), (&[1, 2], 1, 0), (&[1], 0, 1)] {
        for (name, expected) in [
            ("cluster_partition_replicascount", 3),
            ("cluster_partition_atminisr", at_minimum),
            ("cluster_partition_underminisr", below),
            ("topic_partition_in_sync_replica", brokers.len() as i32),
            (
                "topic_partition_under_replicated_partition",
                at_minimum + below,
            ),
            ("topic_partition_current_offset", 100),
            ("topic_partitions", 1),
        ] {
            sums_to(
                &cluster,
                brokers,
                &format!("kafka_{name}{{topic=\"t\""),
                expected,
            )
            .await;
        }
        cluster.stop(*brokers.last().unwrap()).await;
    }
    sums_to(&cluster, &controllers, unclean, 0).await;
    cluster.resume(3).await;
    sums_to(&cluster, &controllers, unclean, 1).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_of_the_quorum_report_their_roles_and_one_log() {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    cluster.create_in_sync("t", &[]).await;
    let all = [cluster.ids(), cluster.controllers()].concat();
    for (role, count) in [("leader", 1), ("follower", 2), ("observer", 3)] {
        let selector = format!("kafka_server_raftmetrics_current_state{{current_state=\"{role}\"");
        sums_to(&cluster, &all, &selector, count).await;
    }
    for id in all {
        eventually("a member agrees with its quorum", || async {
            let page = cluster.http_get(id, "/metrics").await;
            let of = |name: &str| values(&page, &format!("kafka_server_raft{name}"))[0];
            let (leader, epoch) = cluster.quorum(id).leader();
            let end = cluster.quorum(leader).image().applied_index as i32 + 1;
            let state = [
                "current_leader",
                "current_vote",
                "current_epoch",
                "high_watermark",
                "log_end_offset",
            ];
            let state = state.map(|name| of(&format!("metrics_{name}")) as i32);
            let rates = if id == leader {
                &["metrics_append_records_rate", "metrics_commit_latency_avg"][..]
            } else {
                &["metrics_fetch_records_rate"]
            };
            let traffic = ["incoming_byte", "outgoing_byte", "request", "response"];
            (state == [leader, leader, epoch, end, end]
                && rates.iter().all(|name| of(name) > 0.0)
                && traffic
                    .iter()
                    .all(|name| of(&format!("channelmetrics_{name}_total")) > 0.0))
            .then_some(())
        })
        .await;
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_their_failures_are_counted_by_topic() {
    let broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client
        .create_topic("t", 1, &[("max.message.bytes", "1000")])
        .await
        .unwrap();
    for size in [10, 10, 2000] {
        let records = [record(&"x".repeat(size))];
        let produced = client.produce("t", 0, Compression::None, &records).await;
        assert_eq!(produced.is_ok(), size == 10);
    }
    client
        .fetch("t", 0, 0, 1 << 20, Duration::ZERO)
        .await
        .unwrap();
    let page = broker.http_get("/metrics").await;
    let count = |name| {
        let selector = format!("kafka_server_brokertopicmetrics_{name}requests_total{{topic=\"t\"");
        values(&page, &selector)[0] as i32
    };
    assert_eq!(
        ["failedproduce", "totalfetch", "failedfetch"].map(count),
        [1, 1, 0]
    );
    assert!(count("totalproduce") >= 3);
    let idle = values(
        &page,
        "kafka_network_socketserver_networkprocessoravgidle_percent",
    );
    assert!((0.0..1.0).contains(&idle[0]), "{idle:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_series_of_partitions_have_a_limit_and_keep_their_sums() {
    let mut counts = Vec::new();
    for topics in [6, 60] {
        let broker = TestBroker::start(&[("strandline.metrics.max.partitions", "5")]).await;
        let mut client = broker.client().await;
        for topic in (0..topics).map(|number| format!("t{number}")) {
            client.create_topic(&topic, 2, &[]).await.unwrap();
            produce(&mut client, &topic, 1, 100).await;
        }
        let page = eventually("the sums count every partition", || async {
            let page = broker.http_get("/metrics").await;
            let sum = |name| values(&page, name).iter().sum::<f64>() as usize;
            let sums = [
                "kafka_cluster_partition_replicascount",
                "kafka_topic_partitions",
                "kafka_log_log_size",
            ];
            let expected = [
                2 * topics,
                2 * topics,
                sum("strandline_local_log_size_bytes"),
            ];
            (sums.map(sum) == expected).then_some(page)
        })
        .await;
        assert_eq!(values(&page, "kafka_topic_partitions").len(), topics);
        let is_limited =
            |line: &&str| line.contains("partition=") || line.contains("requests_total{topic");
        counts.push(page.lines().filter(is_limited).count());
    }
    assert_eq!(counts, [82, 82]);
}
