//! Three brokers: replication, failover, moves, both tiers.

use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use strandline_client::{ClientError, Connection};
pub(crate) use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{PartitionState, SharedTier, TestCluster, eventually};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::{EARLIEST_LOCAL, LATEST};
use strandline_wire::{ApiKey, ErrorCode, StrBytes};

#[tokio::test(flavor = "multi_thread")]
async fn acks_all_needs_min_insync_replicas_and_a_single_replica_acknowledges_nothing() {
    // The quorum is elsewhere: it goes on when two of three brokers are gone.
    let mut cluster = TestCluster::start_apart(3, &[("min.insync.replicas", "2")]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    send(&cluster, "t", 0..10).await;
    let leader = cluster
        .wait_for("t", "all are in sync", |p| p.isr.len() == 3)
        .await
        .leader;
    let others: Vec<i32> = cluster.ids().into_iter().filter(|i| *i != leader).collect();
    // One may go: two are still in sync.
    cluster.stop(others[0]).await;
    cluster
        .wait_for("t", "the ISR shrinks", |p| p.isr.len() == 2)
        .await;
    send(&cluster, "t", 10..20).await;
    cluster.resume(others[0]).await;
    cluster
        .wait_for("t", "the ISR grows", |p| p.isr.len() == 3)
        .await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    let leader = cluster
        .wait_for("t", "all are in sync", |p| p.isr.len() == 3)
        .await
        .leader;
    let others: Vec<i32> = cluster.ids().into_iter().filter(|i| *i != leader).collect();
    for id in &others {
        cluster.stop(*id).await;
    }
    cluster
        .wait_for("t", "a single replica is left", |p| p.isr == [leader])
        .await;
    let mut client = cluster.client(leader).await;
    let record = RecordToWrite {
        value: Some("alone".into()),
        ..RecordToWrite::default()
    };
    let alone = client.produce("t", 0, Compression::None, &[record]).await;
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
    assert_eq!(client.list_offset("t", 0, LATEST).await.unwrap(), 20);
    for id in &others {
        cluster.resume(*id).await;
    }
    send(&cluster, "t", 20..30).await;
    assert_eq!(read(&cluster, "t").await, expected(0..30));
    // More replicas than a topic can have in sync are never asked for: effective is the replication factor.
    client
        .create_topic("strict", 1, &[("min.insync.replicas", "9")])
        .await
        .unwrap();
    send(&cluster, "strict", 0..10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_moves_and_its_preferred_leader_is_elected() {
    let cluster = TestCluster::start(4, &[("default.replication.factor", "2")]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    send(&cluster, "t", 0..200).await;
    let before = cluster.partition("t", 0).await.unwrap();
    let target: Vec<i32> = cluster
        .ids()
        .into_iter()
        .filter(|id| !before.replicas.contains(id))
        .collect();
    let mut connection = cluster.connection(2).await;
    assert_eq!(reassign(&mut connection, Some(&target)).await, 0);
    let after = cluster
        .wait_for("t", "the move ends", |p| {
            p.replicas == target && p.isr.len() == 2 && target.contains(&p.leader)
        })
        .await;
    assert_eq!(read(&cluster, "t").await, expected(0..200));
    for old in before.replicas {
        let directory = cluster.path(old).join("log").join("t-0");
        eventually("the old replica's directory goes", || async {
            (!directory.exists()).then_some(())
        })
        .await;
    }
    let election = m::ElectLeadersRequest::default()
        .with_topic_partitions(Some(vec![
            TopicPartitions::default()
                .with_topic(m::TopicName(StrBytes::from_static_str("t")))
                .with_partitions(vec![0]),
        ]))
        .with_timeout_ms(10_000);
    let response: m::ElectLeadersResponse = connection
        .call(ApiKey::ElectLeaders, 2, &election)
        .await
        .unwrap();
    let code = response.replica_election_results[0].partition_result[0].error_code;
    let wanted = if after.leader == target[0] {
        ErrorCode::ElectionNotNeeded
    } else {
        ErrorCode::None
    };
    assert_eq!(code, wanted.code());
    let led = cluster
        .wait_for("t", "the preferred replica leads", |p| {
            p.leader == target[0]
        })
        .await;
    assert_eq!(led.replicas, target);
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_that_are_created_while_their_leaders_come_up_are_followed_by_everybody() {
    let cluster = TestCluster::start(3, &[]).await;
    let mut client = cluster.client(1).await;
    for number in 0..60 {
        let name = format!("t{number}");
        client.create_topic(&name, 2, &[]).await.unwrap();
    }
    for number in 0..60 {
        let name = format!("t{number}");
        cluster
            .wait_for(&name, "all replicas are in sync", |p| p.isr.len() == 3)
            .await;
    }
}

/// Asks for other replicas of partition 0 of `t`, or calls a move off.
pub async fn reassign(connection: &mut Connection, target: Option<&[i32]>) -> i16 {
    let replicas = target.map(|ids| ids.iter().map(|id| m::BrokerId(*id)).collect());
    let partition = ReassignablePartition::default()
        .with_partition_index(0)
        .with_replicas(replicas);
    let topic = ReassignableTopic::default()
        .with_name(m::TopicName(StrBytes::from_static_str("t")))
        .with_partitions(vec![partition]);
    let request = m::AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![topic]);
    let response: m::AlterPartitionReassignmentsResponse = connection
        .call(ApiKey::AlterPartitionReassignments, 0, &request)
        .await
        .unwrap();
    response.responses[0].partitions[0].error_code
}

/// Sets keys of a topic (2) or of brokers (4); an empty name is every broker.
pub(crate) async fn set_configs(
    connection: &mut Connection,
    kind: i8,
    name: &str,
    keys: &[(&str, &str)],
) {
    let text = |value: &str| StrBytes::from_string(value.to_owned());
    let configs = keys.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    // A controller that stops leaves the outcome unknown, and a client then sends the request again.
    let mut retries = 0..3;
    loop {
        let response: m::IncrementalAlterConfigsResponse = connection
            .call(ApiKey::IncrementalAlterConfigs, 1, &request)
            .await
            .unwrap();
        let code = response.responses[0].error_code;
        if code != strandline_wire::ErrorCode::RequestTimedOut.code() || retries.next().is_none() {
            return assert_eq!(code, 0, "{response:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_move_is_slow_can_be_called_off_and_does_not_slow_replicas_in_sync() {
    const RATE: usize = 400_000;
    let cluster = TestCluster::start(4, &[("default.replication.factor", "2")]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let leader = cluster.partition("t", 0).await.unwrap().leader;
    let values = crate::produce(&mut cluster.client(leader).await, "t", 600, 2000).await;
    let bytes: usize = values.iter().map(bytes::Bytes::len).sum();
    let before = cluster
        .wait_for("t", "both are in sync", |p| p.isr.len() == 2)
        .await;
    let others = cluster.ids().into_iter();
    let others: Vec<i32> = others.filter(|id| !before.replicas.contains(id)).collect();
    let mut connection = cluster.connection(2).await;
    let throttled = [
        ("leader.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    let rate = RATE.to_string();
    let rates = [
        ("leader.replication.throttled.rate", rate.as_str()),
        ("follower.replication.throttled.rate", rate.as_str()),
    ];
    set_configs(&mut connection, 2, "t", &throttled).await;
    set_configs(&mut connection, 4, "", &rates).await;
    let began = Instant::now();
    assert_eq!(reassign(&mut connection, Some(&others)).await, 0);
    let under_way = |p: &PartitionState| p.replicas.len() == 4;
    cluster.wait_for("t", "the move begins", under_way).await;
    // Replicas that are in sync are as fast as ever.
    crate::produce(&mut cluster.client(leader).await, "t", 100, 2000).await;
    assert_eq!(reassign(&mut connection, None).await, 0);
    assert!(
        began.elapsed() < Duration::from_secs(4),
        "nothing was held up"
    );
    let back = |p: &PartitionState| p.replicas == before.replicas;
    cluster.wait_for("t", "the move is called off", back).await;
    let nothing = ErrorCode::NoReassignmentInProgress.code();
    assert_eq!(reassign(&mut connection, None).await, nothing);
    for id in &others {
        let directory = cluster.path(*id).join("log").join("t-0");
        eventually("what had come goes", || async {
            (!directory.exists()).then_some(())
        })
        .await;
    }
    let began = Instant::now();
    assert_eq!(reassign(&mut connection, Some(&others)).await, 0);
    let done = |p: &PartitionState| p.replicas == others && p.isr.len() == 2;
    let moved = cluster.wait_for("t", "the move ends", done).await;
    // Two replicas came, each at no more than its own rate, the leader at no more than its: a burst of one second is free.
    let least = (2 * bytes) as f64 / RATE as f64 - 2.0;
    let took = began.elapsed().as_secs_f64();
    assert!(
        took > least,
        "{bytes} bytes twice within {took} s, at least {least}"
    );
    assert_eq!(
        crate::read_all(&mut cluster.client(moved.leader).await, "t", 0)
            .await
            .len(),
        700
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_replica_takes_the_past_from_the_cold_tier_and_only_the_tail_from_its_leader() {
    let remote = SharedTier::default();
    let tiered = remote.properties(&[]);
    let mut cluster = TestCluster::start(3, &tiered).await;
    let mut client = cluster.client(1).await;
    let configs = [
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", "1000"),
        ("local.retention.bytes", "1"),
    ];
    client.create_topic("t", 1, &configs).await.unwrap();
    for i in 0..20 {
        send(&cluster, "t", i * 20..(i + 1) * 20).await;
    }
    let leader = cluster.partition("t", 0).await.unwrap().leader;
    let mut at = cluster.client(leader).await;
    eventually("the past is only in the cold tier", || async {
        let mut client = cluster.client(leader).await;
        let local = client.list_offset("t", 0, EARLIEST_LOCAL).await.ok()?;
        (local > 200).then_some(())
    })
    .await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.stop(follower).await;
    cluster.replace_disk(follower);
    cluster.resume(follower).await;
    cluster
        .wait_for("t", "the new disk is in sync", |p| {
            p.isr.contains(&follower)
        })
        .await;
    let own_address = format!("{}:", cluster.controller_address(follower));
    let warnings = strandline_tests::logged(&[&own_address, "leads to this process"]);
    assert!(warnings.is_empty(), "{warnings:?}");
    let local = at.list_offset("t", 0, EARLIEST_LOCAL).await.unwrap();
    let directory = cluster.path(follower).join("log").join("t-0");
    let oldest = std::fs::read_dir(directory)
        .unwrap()
        .filter_map(|e| e.unwrap().path().file_stem()?.to_str()?.parse::<i64>().ok())
        .min()
        .unwrap();
    assert!(oldest > 200 && oldest <= local, "{oldest} of {local}");
    // The new replica can lead: a client can read the whole log from it, and it knows a producer's last batches.
    for other in cluster.ids() {
        if other != follower && cluster.partition("t", 0).await.unwrap().leader != follower {
            let now = cluster.partition("t", 0).await.unwrap().leader;
            cluster.stop(now).await;
            cluster
                .wait_for("t", "another leads", |p| p.leader >= 0 && p.leader != now)
                .await;
            cluster.resume(now).await;
            cluster
                .wait_for("t", "all are in sync", |p| p.isr.len() == 3)
                .await;
        }
    }
    assert_eq!(read(&cluster, "t").await, expected(0..400));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_answers_for_the_cluster_and_the_quorum_is_described_truly() {
    let mut cluster = TestCluster::start(3, &[]).await;
    for id in cluster.ids() {
        shows_brokers(&cluster, id, 3).await;
        let mut connection = cluster.connection(id).await;
        let partition = m::describe_quorum_request::PartitionData::default();
        let topic = m::describe_quorum_request::TopicData::default()
            .with_topic_name(m::TopicName(StrBytes::from_static_str(
                "__cluster_metadata",
            )))
            .with_partitions(vec![partition]);
        let request = m::DescribeQuorumRequest::default().with_topics(vec![topic]);
        let quorum: m::DescribeQuorumResponse = connection
            .call(ApiKey::DescribeQuorum, 1, &request)
            .await
            .unwrap();
        let described = &quorum.topics[0].partitions[0];
        assert_eq!(described.error_code, 0);
        assert_eq!(described.current_voters.len(), 3);
        assert!((1..=3).contains(&described.leader_id.0));
    }
    cluster.stop(3).await;
    shows_brokers(&cluster, 1, 2).await;
    cluster.resume(3).await;
    cluster.stop_all().await;
}

/// Waits until a broker's metadata have so many brokers.
async fn shows_brokers(cluster: &TestCluster, id: i32, count: usize) {
    eventually(&format!("broker {id} shows {count}"), || async {
        let mut connection = cluster.connection(id).await;
        let request = m::MetadataRequest::default().with_topics(None);
        let metadata: m::MetadataResponse =
            connection.call(ApiKey::Metadata, 12, &request).await.ok()?;
        (metadata.brokers.len() == count).then_some(())
    })
    .await;
}
