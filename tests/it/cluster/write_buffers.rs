//! Small appends wait in memory for their segments, on leaders and on followers.

use std::path::PathBuf;

use kafka_protocol::messages as m;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::segment_files::{end_offset, wait_until_written};
use strandline_tests::{TestCluster, produce_of};
use strandline_wire::ApiKey;

fn segment(cluster: &TestCluster, id: i32) -> PathBuf {
    cluster.path(id).join(format!("log/t-0/{:020}.log", 0))
}

async fn send_singly(cluster: &TestCluster, numbers: std::ops::Range<usize>) {
    for number in numbers {
        send(cluster, "t", number..number + 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn buffered_records_reach_the_files_of_idle_replicas_and_survive_a_kill_of_all() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster.create_in_sync("t", &[]).await;
    send_singly(&cluster, 0..20).await;
    for id in cluster.ids() {
        wait_until_written(&segment(&cluster, id), 20).await;
    }
    send_singly(&cluster, 20..40).await;
    cluster.kill_all().await;
    cluster.resume_together(&cluster.ids()).await;
    cluster.wait_until_in_sync("t").await;
    assert_eq!(read(&cluster, "t").await, expected(0..40));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_in_the_leaders_file_when_acks_1_is_acknowledged() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    let mut connection = cluster.connection(leader).await;
    for acks in [-1, -1, -1, 1].repeat(10) {
        let request = produce_of("t", 100).with_acks(acks);
        let response = connection.call(ApiKey::Produce, 9, &request).await;
        let response: m::ProduceResponse = response.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, 0);
        if acks == 1 {
            assert_eq!(
                end_offset(&segment(&cluster, leader)),
                partition.base_offset + 1
            );
        }
    }
    cluster.stop_all().await;
}
