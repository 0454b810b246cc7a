use strandline_client::{ClientError, Producer, ProducerOptions};
use strandline_tests::TestBroker;
use strandline_wire::ErrorCode;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::special_timestamp::LATEST;

use super::*;
use crate::{produce, read_all};

async fn kafka_acls(broker: &TestBroker, arguments: &str) {
    assert!(
        administer(broker, "kafka-acls", arguments).await,
        "{arguments}"
    );
}

fn code<T: std::fmt::Debug>(result: Result<T, ClientError>) -> Option<ErrorCode> {
    result.err().and_then(|error| error.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2024_27309_entries_count_at_once_and_the_last_one_that_stays_decides() {
    let broker = start_with_users(&[]).await;
    let mut admin = client_of(&broker, "admin").await;
    admin.create_topic("t", 1, &[]).await.unwrap();
    let values = produce(&mut admin, "t", 10, 100).await;
    let mut alice = client_of(&broker, "alice").await;
    let fetch = async |client: &mut Client| {
        let answer = client.fetch("t", 0, 0, 1 << 20, std::time::Duration::ZERO);
        code(answer.await)
    };
    let denied = Some(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(fetch(&mut alice).await, denied);
    // CVE-2024-27309: of two entries for a topic one is removed; the other still decides.
    kafka_acls(
        &broker,
        "--add --allow-principal User:alice --consumer --topic t --group g",
    )
    .await;
    kafka_acls(
        &broker,
        "--add --deny-principal User:bob --operation Read --topic t",
    )
    .await;
    assert_eq!(read_all(&mut alice, "t", 0).await, values);
    assert_eq!(fetch(&mut client_of(&broker, "bob").await).await, denied);
    kafka_acls(
        &broker,
        "--remove --force --allow-principal User:alice --operation Read --topic t",
    )
    .await;
    assert_eq!(fetch(&mut alice).await, denied);
    assert_eq!(fetch(&mut client_of(&broker, "bob").await).await, denied);
    kafka_acls(&broker, "--remove --force --topic t").await;
    assert_eq!(fetch(&mut client_of(&broker, "bob").await).await, denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_leaves_no_marker_where_its_producer_may_not_write() {
    let broker = start_with_users(&[]).await;
    let mut admin = client_of(&broker, "admin").await;
    for topic in ["own", "foreign"] {
        admin.create_topic(topic, 1, &[]).await.unwrap();
    }
    let add = "--add --allow-principal User:alice";
    kafka_acls(
        &broker,
        &format!("{add} --producer --topic own --transactional-id x"),
    )
    .await;
    // The client finds the topic, and sends its records.
    kafka_acls(
        &broker,
        &format!("{add} --operation Describe --topic foreign"),
    )
    .await;
    let cluster = cluster_with(&broker.address(), user("alice"));
    let options = ProducerOptions {
        transactional_id: Some("x".into()),
        ..ProducerOptions::default()
    };
    let producer = Producer::new(cluster, options, |_| {});
    producer.init_transactions().await.unwrap();
    let record = RecordToWrite {
        value: Some("v".into()),
        ..RecordToWrite::default()
    };
    producer.begin_transaction().unwrap();
    producer.send("foreign", Some(0), &record, 0).await.unwrap();
    producer.flush().await;
    let denied = Some(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(code(producer.commit_transaction().await), denied);
    producer.abort_transaction().await.unwrap();
    // The next transaction begins when all markers of the last one are written.
    producer.begin_transaction().unwrap();
    producer.send("own", Some(0), &record, 0).await.unwrap();
    producer.commit_transaction().await.unwrap();
    assert_eq!(admin.list_offset("foreign", 0, LATEST).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn authorized_operations_are_those_of_the_entries() {
    use kafka_protocol::messages as m;
    use strandline_wire::{ApiKey, text};
    let broker = start_with_users(&[]).await;
    let cluster = cluster_with(&broker.address(), user("admin"));
    cluster.create_topic("t", 1, &[]).await.unwrap();
    let position = [(("t".into(), 0), 0)].into();
    strandline_client::commit_offsets(&cluster, "g", ("", -1), &position)
        .await
        .unwrap();
    for right in ["Write --topic t", "Read --group g", "Alter --cluster"] {
        kafka_acls(
            &broker,
            &format!("--add --allow-principal User:alice --operation {right}"),
        )
        .await;
    }
    let (read, write, alter, describe) = (1 << 3, 1 << 4, 1 << 7, 1 << 8);
    let mut alice = connection_of(&broker, "alice").await;
    let request = m::MetadataRequest::default()
        .with_topics(None)
        .with_include_topic_authorized_operations(true);
    let answer: m::MetadataResponse = alice.call(ApiKey::Metadata, 9, &request).await.unwrap();
    assert_eq!(
        answer.topics[0].topic_authorized_operations,
        write | describe
    );
    let request = m::DescribeGroupsRequest::default()
        .with_groups(vec![m::GroupId(text("g"))])
        .with_include_authorized_operations(true);
    let answer: m::DescribeGroupsResponse = alice
        .call(ApiKey::DescribeGroups, 5, &request)
        .await
        .unwrap();
    assert_eq!(answer.groups[0].authorized_operations, read | describe);
    let request =
        m::DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let answer: m::DescribeClusterResponse = alice
        .call(ApiKey::DescribeCluster, 0, &request)
        .await
        .unwrap();
    assert_eq!(answer.cluster_authorized_operations, alter | describe);
}
