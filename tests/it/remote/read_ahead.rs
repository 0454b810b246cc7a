//! Remote reads hold up no local ones, and give their memory back.

use std::time::Duration;

use strandline_client::{ClientOptions, Cluster, ShareConsumer};
use strandline_tests::{Fault, S3Server, TestBroker, eventually};
use strandline_wire::special_timestamp::EARLIEST_LOCAL;

use crate::coordinators::share_groups::{EARLIEST_FIRST, configure, poll};
use crate::recovery::{filled, wait_for_offset};
use crate::{TIERED, offloaded, produce};

#[tokio::test(flavor = "multi_thread")]
async fn a_share_fetch_delivers_local_records_while_the_store_hangs() {
    let s3 = S3Server::start().await;
    let mut broker =
        TestBroker::start_on_s3(&s3.endpoint(), &[("remote.fetch.max.wait.ms", "3600000")]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let local = filled(&broker, "local", &[], 1000).await;
    s3.inject(
        "GET",
        "segments",
        u32::MAX,
        Fault::SlowFirstByte(Duration::from_secs(3600)),
    );
    configure(&broker.address(), &[EARLIEST_FIRST]).await;
    let mut member = ShareConsumer::new(
        Cluster::new(&broker.address(), ClientOptions::default()),
        "g",
        "member".to_owned(),
        &["t".into(), "local".into()],
    );
    let mut values = Vec::new();
    while values.len() < local.len() {
        values.extend(
            poll(&mut member, 10)
                .await
                .into_iter()
                .filter_map(|acquired| acquired.consumed.record.value),
        );
    }
    assert_eq!(values, local);
    // A fetch that waited would have ended with the failure of its read.
    assert!(
        broker
            .http_get("/metrics")
            .await
            .contains("strandline_remote_failed_reads_total 0")
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_share_group_of_many_partitions_loses_no_download() {
    let mut broker =
        TestBroker::start_tiered(&[("strandline.remote.cache.memory.bytes", "0")]).await;
    let topics: Vec<_> = (0..30).map(|number| format!("t{number}")).collect();
    let configs = [
        TIERED[0],
        ("segment.ms", "1000"),
        ("local.retention.bytes", "0"),
    ];
    for topic in &topics {
        filled(&broker, topic, &configs, 0).await;
        produce(&mut broker.client().await, topic, 60, 10_000).await;
    }
    for topic in &topics {
        wait_for_offset(&broker, topic, EARLIEST_LOCAL, 60).await;
    }
    configure(&broker.address(), &[EARLIEST_FIRST]).await;
    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    let mut member = ShareConsumer::new(cluster, "g", "member".to_owned(), &topics);
    for _ in 0..30 {
        assert!(!poll(&mut member, 10).await.is_empty());
        // The time that the member needs for its records.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let page = broker.http_get("/metrics").await;
    assert!(page.contains("strandline_remote_read_ahead_revocations_total 0"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_connection_frees_its_read_ahead() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    let mut client = broker.client().await;
    offloaded(&mut client, "t").await;
    assert!(
        !client
            .fetch("t", 0, 0, 1000, Duration::from_secs(20))
            .await
            .unwrap()
            .is_empty()
    );
    let is_free = || async {
        broker
            .http_get("/metrics")
            .await
            .contains("strandline_remote_read_ahead_bytes 0")
    };
    assert!(!is_free().await);
    drop(client);
    eventually("the memory is free", || async {
        is_free().await.then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_tier_fills_every_response() {
    use kafka_protocol::messages::FetchRequest;
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

    let mut broker = TestBroker::start_tiered(&[]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    filled(&broker, "local", &[], 1000).await;
    let topics = ["local", "t"].map(|name| {
        FetchTopic::default()
            .with_topic(strandline_tests::topic_name(name))
            .with_partitions(vec![
                FetchPartition::default().with_partition_max_bytes(1 << 20),
            ])
    });
    let request = FetchRequest::default()
        .with_max_bytes(1000)
        .with_topics(topics.into());
    let connection = tokio::sync::Mutex::new(
        strandline_client::Connection::open(&broker.address())
            .await
            .unwrap(),
    );
    for topic in [1, 0] {
        eventually("the topic has its turn", || async {
            let response: kafka_protocol::messages::FetchResponse = connection
                .lock()
                .await
                .call(strandline_wire::ApiKey::Fetch, 12, &request)
                .await
                .unwrap();
            response.responses[topic].partitions[0]
                .records
                .clone()
                .filter(|records| !records.is_empty())
        })
        .await;
    }
    broker.stop().await;
}
