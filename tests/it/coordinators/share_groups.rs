//! Share groups on tiered, compacted and transactional topics, over crashes and leader changes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use strandline_client::{Acquired, ClientOptions, Cluster, ShareConsumer};
use strandline_tests::{SharedTier, TestCluster, topic_name};
use strandline_wire::share::{self, AcknowledgeType};
use strandline_wire::{ErrorCode, text};

use super::transactions::{producer, record};
use crate::cluster::three_brokers::set_configs;
use crate::recovery::{ON_REQUEST, finish, lose, take_point};
use crate::remote::cold_lineage::elect_uncleanly;
use crate::replica::compaction::{EAGER, OFTEN, read_keys};
use crate::server::restore::{run, serve};
use crate::*;

pub(crate) const GROUP_RESOURCE: i8 = 32;
pub(crate) const EARLIEST_FIRST: (&str, &str) = ("share.auto.offset.reset", "earliest");

pub(crate) async fn configure(address: &str, configs: &[(&str, &str)]) {
    let mut connection = Connection::open(address).await.unwrap();
    set_configs(&mut connection, GROUP_RESOURCE, "g", configs).await;
}

pub(crate) fn member(bootstrap: &str) -> ShareConsumer {
    let cluster = Cluster::new(bootstrap, ClientOptions::default());
    ShareConsumer::new(
        cluster,
        "g",
        uuid::Uuid::new_v4().to_string(),
        &["t".into()],
    )
}

pub(crate) async fn poll(member: &mut ShareConsumer, max_records: i32) -> Vec<Acquired> {
    let began = Instant::now();
    loop {
        let records = member
            .poll(max_records, Duration::from_millis(200))
            .await
            .unwrap();
        if !records.is_empty() {
            return records;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "no records");
    }
}

fn offset(acquired: &Acquired) -> i64 {
    acquired.consumed.record.offset
}

/// Accepts records until it has the one at `last`, and returns all of them.
async fn accept_until(member: &mut ShareConsumer, last: i64) -> Vec<Acquired> {
    let mut all = Vec::new();
    while all.last().map(offset) < Some(last) {
        for each in poll(member, 70).await {
            member.acknowledge(&each, AcknowledgeType::Accept);
            all.push(each);
        }
        member.commit().await.unwrap();
    }
    all
}

fn values(records: Vec<Acquired>) -> Vec<Bytes> {
    records
        .into_iter()
        .map(|each| each.consumed.record.value.unwrap())
        .collect()
}

pub(super) async fn call<R: kafka_protocol::protocol::Request>(
    address: &str,
    request: &R,
) -> R::Response {
    Cluster::new(address, ClientOptions::default())
        .call_any("a test", request)
        .await
        .unwrap()
}

/// The start offset and the lag of each partition that has state.
async fn progress(address: &str) -> Vec<(i64, i64)> {
    let groups = vec![share::RequestedOffsets {
        group_id: "g".into(),
        topics: None,
    }];
    let mut response = call(address, &share::DescribeShareGroupOffsetsRequest { groups }).await;
    let partitions = response
        .groups
        .remove(0)
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    partitions
        .map(|each| (each.start_offset, each.lag))
        .collect()
}

pub(super) async fn start_with_records(count: usize) -> (TestBroker, Client) {
    let broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    produce(&mut client, "t", count, 20).await;
    configure(&broker.address(), &[EARLIEST_FIRST]).await;
    (broker, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_confirmed_acknowledgements_outlive_a_crash() {
    use AcknowledgeType::{Accept, Reject, Release};
    let (mut broker, _) = start_with_records(10).await;
    let mut first = member(&broker.address());
    let records = poll(&mut first, 10).await;
    for (each, kind) in records.iter().zip([Accept, Release, Reject, Accept]) {
        first.acknowledge(each, kind);
    }
    first.commit().await.unwrap();
    assert_eq!(progress(&broker.address()).await, [(1, 7)]);
    let lag = r#"kafka_sharegroup_lag{group="g",topic="t",partition="0"} 7"#;
    eventually("the lag in the metrics", || async {
        broker
            .http_get("/metrics")
            .await
            .contains(lag)
            .then_some(())
    })
    .await;
    broker.kill().await;
    broker.resume().await;

    let again = accept_until(&mut member(&broker.address()), 9).await;
    let again: Vec<_> = again
        .iter()
        .map(|each| (offset(each), each.delivery_count))
        .collect();
    assert_eq!(
        again,
        [(1, 2), (4, 1), (5, 1), (6, 1), (7, 1), (8, 1), (9, 1)]
    );
    assert_eq!(progress(&broker.address()).await, [(10, 0)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_batches_are_delivered_whole_when_fetches_begin_and_end_inside_them() {
    let (mut broker, mut client) = start_with_records(0).await;
    let produced = produce(&mut client, "t", 200, 2000).await;
    let mut member = member(&broker.address());
    let first = poll(&mut member, 25).await;
    assert_eq!(values(accept_until(&mut member, 199).await), produced[25..]);
    first.iter().for_each(|each| {
        member.acknowledge(
            each,
            if offset(each) < 12 {
                AcknowledgeType::Accept
            } else {
                AcknowledgeType::Release
            },
        );
    });
    member.commit().await.unwrap();
    assert_eq!(
        values(accept_until(&mut member, 24).await),
        produced[12..25]
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_connection_releases_the_records_of_its_member() {
    let (mut broker, _) = start_with_records(10).await;
    let (mut first, mut second) = (member(&broker.address()), member(&broker.address()));
    assert!(poll(&mut first, 4).await.iter().map(offset).eq(0..4));
    assert!(
        accept_until(&mut second, 9)
            .await
            .iter()
            .map(offset)
            .eq(4..10)
    );
    let began = Instant::now();
    drop(first);
    assert!(
        accept_until(&mut second, 3)
            .await
            .iter()
            .map(offset)
            .eq(0..4)
    );
    assert!(
        began.elapsed() < Duration::from_secs(29),
        "the locks have expired"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_records_are_delivered_while_the_log_start_moves() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let produced = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    configure(&broker.address(), &[EARLIEST_FIRST]).await;
    let mut member = member(&broker.address());
    let held = poll(&mut member, 5).await;
    let partition = m::delete_records_request::DeleteRecordsPartition::default().with_offset(305);
    let topic = m::delete_records_request::DeleteRecordsTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    call(
        &broker.address(),
        &m::DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000),
    )
    .await;
    assert_eq!(
        values(accept_until(&mut member, 999).await),
        produced[305..]
    );
    member.acknowledge(&held[0], AcknowledgeType::Release);
    member.commit().await.unwrap();
    assert_eq!(progress(&broker.address()).await, [(1000, 0)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_is_delivered_over_gaps_wider_than_the_window() {
    let mut broker = TestBroker::start(&[OFTEN]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &EAGER).await.unwrap();
    for batch in 0..100 {
        let keyed = |number| RecordToWrite {
            key: Some(if number % 1000 == 3 {
                value_of(number, 9)
            } else {
                "k".into()
            }),
            ..record("v")
        };
        let records: Vec<_> = (50 * batch..50 * batch + 50).map(keyed).collect();
        client
            .produce("t", 0, Compression::None, &records)
            .await
            .unwrap();
    }
    eventually("compaction", || async {
        (read_keys(&mut broker.client().await, "t").await.1 < 2000).then_some(())
    })
    .await;
    configure(
        &broker.address(),
        &[EARLIEST_FIRST, ("share.partition.max.record.locks", "100")],
    )
    .await;
    let delivered = accept_until(&mut member(&broker.address()), 4999).await;
    let keys: BTreeSet<_> = delivered
        .into_iter()
        .map(|each| each.consumed.record.key.unwrap())
        .collect();
    assert_eq!(
        keys,
        read_keys(&mut client, "t").await.0.into_keys().collect()
    );
    assert_eq!(progress(&broker.address()).await, [(5000, 0)]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_committed_skips_aborted_records_in_both_tiers_and_waits_for_open_ones() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let (producer, mut committed) = (producer(&broker.address(), "p", None).await, Vec::new());
    for number in 0..=20 {
        let value = format!("{number:03000}");
        producer.begin_transaction().unwrap();
        producer
            .send("t", Some(0), &record(&value), 0)
            .await
            .unwrap();
        producer.flush().await;
        match number {
            20 => {}
            _ if number % 2 == 0 => producer.abort_transaction().await.unwrap(),
            _ => {
                producer.commit_transaction().await.unwrap();
                committed.push(Bytes::from(value));
            }
        }
    }
    eventually("remote segments", || async {
        (broker
            .client()
            .await
            .list_offset("t", 0, EARLIEST_LOCAL)
            .await
            .unwrap()
            > 10)
            .then_some(())
    })
    .await;
    configure(
        &broker.address(),
        &[EARLIEST_FIRST, ("share.isolation.level", "read_committed")],
    )
    .await;
    let mut member = member(&broker.address());
    assert_eq!(values(accept_until(&mut member, 38).await), committed);
    assert!(
        member
            .poll(10, Duration::from_millis(200))
            .await
            .unwrap()
            .is_empty()
    );
    producer.commit_transaction().await.unwrap();
    assert!(
        accept_until(&mut member, 40)
            .await
            .iter()
            .map(offset)
            .eq([40])
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_resets_and_deletes_the_offsets_of_an_empty_group() {
    use m::alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    };
    let (mut broker, _) = start_with_records(20).await;
    let (address, group) = (broker.address(), m::GroupId(text("g")));
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(15);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let reset = m::AlterShareGroupOffsetsRequest::default()
        .with_group_id(group.clone())
        .with_topics(vec![topic]);
    let delete = m::DeleteGroupsRequest::default().with_groups_names(vec![group]);
    let mut first = member(&address);
    accept_until(&mut first, 19).await;
    assert_eq!(
        call(&address, &reset).await.error_code,
        ErrorCode::NonEmptyGroup.code()
    );
    assert_eq!(
        call(&address, &delete).await.results[0].error_code,
        ErrorCode::NonEmptyGroup.code()
    );
    first.close().await.unwrap();

    assert_eq!(call(&address, &reset).await.error_code, 0);
    let mut second = member(&address);
    assert!(
        accept_until(&mut second, 19)
            .await
            .iter()
            .map(offset)
            .eq(15..20)
    );
    second.close().await.unwrap();

    assert_eq!(call(&address, &delete).await.results[0].error_code, 0);
    assert!(
        accept_until(&mut member(&address), 19)
            .await
            .iter()
            .map(offset)
            .eq(0..20)
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_records_stay_accepted_while_each_broker_stops_in_turn() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    let produced = produce(&mut cluster.client(leader).await, "t", 280, 20).await;
    configure(&cluster.address(leader), &[EARLIEST_FIRST]).await;
    let mut delivered = Vec::new();
    for (round, id) in (1..).zip([None, Some(1), Some(2), Some(3)]) {
        if let Some(id) = id {
            cluster.stop(id).await;
        }
        let mut member = member(&cluster.bootstrap());
        delivered.extend(values(accept_until(&mut member, 70 * round - 1).await));
        member.close().await.unwrap();
        if let Some(id) = id {
            cluster.resume(id).await;
            cluster.wait_until_in_sync("t").await;
        }
    }
    assert_eq!(delivered, produced);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_last_attempt_follows_when_the_member_has_ended_its_other_one() {
    let broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 2, &[]).await.unwrap();
    for (partition, value) in [(0, "a"), (1, "b")] {
        let records = [record(value)];
        client
            .produce("t", partition, Compression::None, &records)
            .await
            .unwrap();
    }
    let limit = ("share.delivery.count.limit", "2");
    configure(&broker.address(), &[EARLIEST_FIRST, limit]).await;
    let mut member = member(&broker.address());
    let mut first_attempts = Vec::new();
    while first_attempts.len() < 2 {
        first_attempts.extend(poll(&mut member, 10).await);
    }
    for each in &first_attempts {
        member.acknowledge(each, AcknowledgeType::Release);
    }
    member.commit().await.unwrap();
    let mut last_attempts = Vec::new();
    for _ in 0..2 {
        let alone = poll(&mut member, 10).await;
        assert_eq!((alone.len(), alone[0].delivery_count), (1, 2));
        for _ in 0..2 {
            let more = member.poll(10, Duration::from_millis(200)).await;
            assert!(more.unwrap().is_empty());
        }
        member.acknowledge(&alone[0], AcknowledgeType::Accept);
        member.commit().await.unwrap();
        last_attempts.extend(values(alone));
    }
    last_attempts.sort();
    assert_eq!(last_attempts, ["a", "b"]);
}

/// Accepts the records up to `last` with a new member.
async fn consumed(bootstrap: &str, last: i64) -> Vec<Bytes> {
    let mut member = member(bootstrap);
    let accepted = values(accept_until(&mut member, last).await);
    member.close().await.unwrap();
    accepted
}

/// The third broker keeps the state of the group.
const ALONE: [(&str, &str); 2] = [
    ("min.insync.replicas", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];

/// The group reads up to offset 29 from a leader whose log a second unclean election then replaces.
/// Returns the 40 records of the new log.
async fn elect_uncleanly_twice(properties: &[(&str, &str)]) -> (TestCluster, Vec<Bytes>) {
    let mut cluster = TestCluster::start_apart(3, properties).await;
    let assignment = "--create --topic t --replica-assignment 1:2";
    assert!(run_tool(&cluster.address(3), "kafka-topics", assignment).await);
    configure(&cluster.address(3), &[EARLIEST_FIRST]).await;
    cluster
        .wait_for("t", "two in sync", |p| p.isr.len() == 2)
        .await;
    let mut client = cluster.client(1).await;
    let kept = produce(&mut client, "t", 10, 20).await;
    assert_eq!(consumed(&cluster.bootstrap(), 9).await, kept);
    cluster.stop(2).await;
    let returning = produce(&mut client, "t", 30, 21).await;

    let replace_leader = async |cluster: &mut TestCluster, old, new| {
        cluster.stop(old).await;
        cluster.resume(new).await;
        assert_eq!(elect_uncleanly(cluster).await, new);
    };
    replace_leader(&mut cluster, 1, 2).await;
    let other = produce(&mut cluster.client(2).await, "t", 20, 22).await;
    assert_eq!(consumed(&cluster.bootstrap(), 29).await, other);
    replace_leader(&mut cluster, 2, 1).await;
    (cluster, [kept, returning].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_second_unclean_election_brings_back_are_delivered() {
    let (mut cluster, records) = elect_uncleanly_twice(&ALONE).await;
    let image = cluster.quorum(3).image();
    let snapshot = strandline_metadata::encode_image(&image);
    assert!(strandline_metadata::decode_image(&snapshot).unwrap() == *image);
    eventually("the lag counts the records that are back", || async {
        (progress(&cluster.address(3)).await.first()?.1 == 40).then_some(())
    })
    .await;
    assert_eq!(consumed(&cluster.bootstrap(), 39).await, records);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_an_unclean_election_brings_back_are_delivered_after_restores() {
    let tier = SharedTier::default();
    let properties = tier.properties(&[ALONE[0], ALONE[1], ON_REQUEST]);
    let (mut cluster, records) = elect_uncleanly_twice(&properties).await;
    take_point(&cluster.http_address(3)).await;
    cluster.stop_all().await;

    let mut broker = TestBroker::prepare(&properties);
    run(&broker.settings(), |_| {}).await.unwrap();
    serve(&mut broker, "t").await;
    finish(&broker).await;
    // In this restore point the partition has a remote log, unlike in the first.
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    serve(&mut broker, "t").await;
    assert_eq!(consumed(&broker.address(), 39).await, records);
    broker.stop().await;
}
