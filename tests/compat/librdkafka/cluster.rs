//! librdkafka on a cluster whose leaders, coordinators and controllers stop.

use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use rdkafka::ClientConfig;
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::message::Message;
use rdkafka::producer::{FutureProducer, FutureRecord};
use strandline_tests::numbered::{expected, read};
use strandline_tests::{TestCluster, eventually};
use strandline_wire::{ApiKey, StrBytes};

fn config(cluster: &TestCluster) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", cluster.bootstrap())
        .set("message.timeout.ms", "30000")
        .set("reconnect.backoff.ms", "20")
        .set("retry.backoff.ms", "20");
    config
}

/// Sends records `from..to` to partition 0 and waits for their acknowledgement by every in-sync replica.
async fn send(cluster: &TestCluster, topic: &str, range: std::ops::Range<usize>) {
    let mut config = config(cluster);
    config.set("enable.idempotence", "true");
    let producer: FutureProducer = config.create().unwrap();
    let sends = range.map(|i| {
        let producer = producer.clone();
        async move {
            let value = format!("value-{i}");
            let record = FutureRecord::<(), _>::to(topic)
                .partition(0)
                .payload(&value);
            let sent = producer.send(record, Duration::from_secs(30)).await;
            sent.map_err(|(e, _)| e).unwrap();
        }
    });
    futures::future::join_all(sends).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_survive_the_loss_of_each_leader_in_turn_and_come_once() {
    let mut cluster = TestCluster::start(3, &[("min.insync.replicas", "2")]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    send(&cluster, "t", 0..100).await;
    for round in 1..=3 {
        let before = cluster
            .wait_for("t", "all replicas are in sync", |p| p.isr.len() == 3)
            .await;
        cluster.stop(before.leader).await;
        let after = cluster
            .wait_for("t", "another leads", |p| {
                p.leader >= 0 && p.leader != before.leader
            })
            .await;
        assert!(after.leader_epoch > before.leader_epoch);
        send(&cluster, "t", round * 100..(round + 1) * 100).await;
        cluster.resume(before.leader).await;
    }
    cluster
        .wait_for("t", "all replicas are in sync again", |p| p.isr.len() == 3)
        .await;
    assert_eq!(read(&cluster, "t").await, expected(0..400));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_of_the_quorum_does_not_disturb_producers_and_consumers() {
    // Longer than two broker sessions. `.ci/full chaos` asks for a minute.
    let seconds = std::env::var("STRANDLINE_FAULT_SECONDS").map_or(Ok(20), |text| text.parse());
    let outage = Duration::from_secs(seconds.expect("a number of seconds"));
    let mut cluster = TestCluster::start_apart(3, &[("min.insync.replicas", "2")]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let mut config = config(&cluster);
    config.set("enable.idempotence", "true");
    let producer: FutureProducer = config.create().unwrap();
    config.set("group.id", "g");
    config.set("auto.offset.reset", "earliest");
    let consumer: StreamConsumer = config.create().unwrap();
    consumer.subscribe(&["t"]).unwrap();
    let (mut sent, mut round_trips) = (0, Vec::new());
    // The first record finds the group, the second shows that the group continues.
    let mut down_since = None;
    while down_since.is_none_or(|since: Instant| since.elapsed() < outage) {
        let began = Instant::now();
        let value = sent.to_string();
        let record = FutureRecord::<(), _>::to("t").partition(0).payload(&value);
        let written = producer.send(record, Duration::from_secs(30)).await;
        written.map_err(|(e, _)| e).unwrap();
        let read = tokio::time::timeout(Duration::from_secs(30), consumer.recv());
        let read = read.await.expect("a record comes").unwrap();
        assert_eq!(read.payload(), Some(value.as_bytes()));
        consumer.commit_message(&read, CommitMode::Sync).unwrap();
        sent += 1;
        if down_since.is_some() {
            round_trips.push(began.elapsed());
        } else if sent == 2 {
            for id in cluster.controllers() {
                cluster.stop(id).await;
            }
            down_since = Some(Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    round_trips.sort();
    let p99 = round_trips[round_trips.len() * 99 / 100];
    assert!(p99 < Duration::from_secs(3), "p99 {p99:?}");
    let longest = round_trips[round_trips.len() - 1];
    // Shorter than a session: no broker was fenced and no member expired.
    assert!(longest < Duration::from_secs(9), "waited for {longest:?}");
    // When the controllers are back, they decide again.
    let coming_back = cluster.controllers();
    cluster.resume_together(&coming_back).await;
    eventually("a topic is created", || async {
        let mut client = cluster.client(1).await;
        client.create_topic("later", 1, &[]).await.ok()
    })
    .await;
    assert_eq!(read(&cluster, "t").await.len(), sent);
}

/// The node that coordinates a group, as soon as there is one.
async fn coordinator(cluster: &TestCluster, group: &str) -> i32 {
    eventually("the group has a coordinator", || async {
        let mut connection = cluster.connection(cluster.any()).await;
        let key = StrBytes::from_string(group.to_owned());
        let request = m::FindCoordinatorRequest::default().with_key(key);
        let found: m::FindCoordinatorResponse = connection
            .call(ApiKey::FindCoordinator, 2, &request)
            .await
            .ok()?;
        (found.error_code == 0).then_some(found.node_id.0)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_go_on_under_another_coordinator() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    send(&cluster, "t", 0..50).await;
    let consume = |cluster: &TestCluster| -> StreamConsumer {
        let mut config = config(cluster);
        config
            .set("group.id", "g")
            .set("auto.offset.reset", "earliest")
            .set("enable.auto.commit", "false")
            .set("session.timeout.ms", "6000");
        let consumer: StreamConsumer = config.create().unwrap();
        consumer.subscribe(&["t"]).unwrap();
        consumer
    };
    let mut values = Vec::new();
    let mut before = coordinator(&cluster, "g").await;
    for round in 0..3 {
        {
            let consumer = consume(&cluster);
            while values.len() < (round + 1) * 50 {
                let message = tokio::time::timeout(Duration::from_secs(40), consumer.recv()).await;
                let message = message.expect("a message comes").unwrap();
                values.push(String::from_utf8(message.payload().unwrap().to_vec()).unwrap());
            }
            eventually("the positions are committed", || async {
                consumer.commit_consumer_state(CommitMode::Sync).ok()
            })
            .await;
        }
        cluster.stop(before).await;
        let after = eventually("the group has another coordinator", || async {
            let after = coordinator(&cluster, "g").await;
            (after != before).then_some(after)
        })
        .await;
        send(&cluster, "t", (round + 1) * 50..(round + 2) * 50).await;
        cluster.resume(before).await;
        before = after;
    }
    assert_eq!(values, expected(0..150));
}
