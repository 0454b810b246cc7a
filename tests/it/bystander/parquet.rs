//! Offenders among the Parquet topics: their schema registry hangs, or their objects do.

use strandline_client::Connection;
use strandline_tests::{Bystander, Fault, S3Server, TestBroker, eventually};
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::LATEST_TIERED;
use tokio::net::TcpListener;

use super::expect_undisturbed;
use crate::parquet::{JSON, PARQUET, PROMPT, QUICK_TABLES, TABLE, complete_table, framed};
use crate::recovery::{BROKER_RESOURCE, TOPIC_RESOURCE, filled, offset_of};
use crate::replica::compaction_settings::set;
use crate::{TIERED, offloaded, read_all, topic_id};

/// The bystander's records have the timestamp 0.
const BYSTANDER: [(&str, &str); 2] = [
    ("transaction.state.log.num.partitions", "3"),
    ("log.retention.ms", "-1"),
];

/// Another topic is uploaded as Parquet files, and a third is converted. Both get complete tables.
async fn expect_other_tables(broker: &TestBroker) {
    let http = broker.http_address();
    for (topic, configs) in [("uploaded", &TABLE[..]), ("converted", &TIERED)] {
        let values = filled(broker, topic, configs, 1000).await;
        let mut client = broker.client().await;
        offloaded(&mut client, topic).await;
        set(broker, TOPIC_RESOURCE, topic, &[PARQUET]).await;
        eventually("the table is complete", || {
            complete_table(&http, topic, 990)
        })
        .await;
        assert!(read_all(&mut client, topic, 0).await == values);
    }
}

/// The offender has more partitions than the broker has upload slots.
#[tokio::test(flavor = "multi_thread")]
async fn uploads_that_wait_for_a_hung_registry_hold_up_no_other_table() {
    let registry = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", registry.local_addr().unwrap());
    let own = [
        ("strandline.console.schema.registry.url", url.as_str()),
        ("remote.log.manager.copier.thread.pool.size", "2"),
        // The defaults. With the harness's short pauses, the retries alone would fill the slots.
        ("remote.log.manager.task.retry.backoff.ms", "500"),
        ("remote.log.manager.task.retry.backoff.max.ms", "30000"),
    ];
    let mut broker =
        TestBroker::start_tiered(&[&QUICK_TABLES[..], &BYSTANDER, &own].concat()).await;
    let mut bystander = Bystander::start(&broker.address()).await;
    let mut client = broker.client().await;
    let configs = [&PROMPT[..], &[PARQUET, JSON]].concat();
    client.create_topic("t", 20, &configs).await.unwrap();
    for partition in 0..20 {
        let records = [framed(i64::from(partition) + 1, &[2])];
        let produced = client.produce("t", partition, Compression::None, &records);
        produced.await.unwrap();
    }
    let _unanswered = registry.accept().await.unwrap();
    expect_other_tables(&broker).await;
    expect_undisturbed(&broker, &mut bystander).await;
    assert_eq!(offset_of(&broker, "t", LATEST_TIERED).await, -1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_objects_hang_holds_up_no_other_table_or_conversion() {
    let s3 = S3Server::start().await;
    let properties = [&QUICK_TABLES[..], &BYSTANDER].concat();
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    let mut bystander = Bystander::start(&broker.address()).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let id = topic_id(&mut connection, "t").await.simple().to_string();
    let before = s3.count("GET", &format!("segments/{id}"));
    s3.inject("*", &id, u32::MAX, Fault::Hang);
    set(&broker, TOPIC_RESOURCE, "t", &[PARQUET]).await;
    eventually("the conversion reads a segment", || async {
        (s3.count("GET", &format!("segments/{id}")) > before).then_some(())
    })
    .await;
    expect_other_tables(&broker).await;
    expect_undisturbed(&broker, &mut bystander).await;
    s3.heal();
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_whose_side_objects_hang_holds_up_no_other_table() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &QUICK_TABLES).await;
    let mut client = broker.client().await;
    let never = [TIERED[0], PARQUET];
    client.create_topic("t", 12, &never).await.unwrap();
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let id = topic_id(&mut connection, "t").await.simple().to_string();
    let segments = format!("segments/{id}");
    s3.inject("GET", &segments, u32::MAX, Fault::Hang);
    for partition in 0..12 {
        let records = [framed(1, &[])];
        let produced = client.produce("t", partition, Compression::None, &records);
        produced.await.unwrap();
    }
    // The table sees the files of all partitions at once.
    let interval = |ms| [(QUICK_TABLES[0].0, ms)];
    set(&broker, BROKER_RESOURCE, "", &interval("3600000")).await;
    set(&broker, TOPIC_RESOURCE, "t", &PROMPT).await;
    eventually("all files are uploaded", || async {
        (s3.count("PUT", ".side") >= 12).then_some(())
    })
    .await;
    set(&broker, BROKER_RESOURCE, "", &interval("100")).await;
    eventually("the table reads side objects", || async {
        (s3.count("GET", &segments) > 0).then_some(())
    })
    .await;
    expect_other_tables(&broker).await;
    s3.heal();
    broker.stop().await;
}
