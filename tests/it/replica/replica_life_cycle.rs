//! Replicas of a compacted topic that are removed, added, copied from two leaders or truncated hold what the others hold.

use std::time::Duration;

use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_tests::{TestCluster, topic_name};
use strandline_wire::batch::split_batches;

use crate::cluster::three_brokers::{reassign, set_configs};
use crate::coordinators::transactions::{decided, producer, record};
use crate::replica::compaction::{EAGER, OFTEN, read_histories, read_keys, write};
use crate::replica::compaction_settings::put;
use crate::replica::tombstones::{KEY, SHORT_LIVED, expect_key_to_go};
use crate::*;

static OTHER_KEY: Bytes = Bytes::from_static(b"other");

async fn assign(cluster: &TestCluster, replicas: &[i32]) {
    let mut connection = cluster.connection(cluster.any()).await;
    assert_eq!(reassign(&mut connection, Some(replicas)).await, 0);
}

/// Makes an in-sync replica of `t` its leader.
pub(crate) async fn lead_with(cluster: &TestCluster, id: i32) {
    let joined = cluster.wait_for("t", "the replica is in sync", |p| p.isr.contains(&id));
    let mut replicas = joined.await.replicas;
    replicas.sort_by_key(|replica| *replica != id);
    assign(cluster, &replicas).await;
    let partition = TopicPartitions::default()
        .with_topic(topic_name("t"))
        .with_partitions(vec![0]);
    let request = m::ElectLeadersRequest::default()
        .with_topic_partitions(Some(vec![partition]))
        .with_timeout_ms(10_000);
    let mut connection = cluster.connection(id).await;
    let electing = connection.call(ApiKey::ElectLeaders, 2, &request);
    let _: m::ElectLeadersResponse = electing.await.unwrap();
    let leads = cluster.wait_for("t", "the replica leads", |p| p.leader == id);
    leads.await;
}

/// Writes other keys until each of the `replicas` has cleaned everything that the log has now.
pub(crate) async fn compact(cluster: &TestCluster, leader: i32, replicas: &[i32]) {
    let end = cluster
        .client(leader)
        .await
        .list_offset("t", 0, LATEST)
        .await;
    let end = end.unwrap();
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![
            ListOffsetsPartition::default().with_timestamp(FIRST_DIRTY),
        ]);
    let request = m::ListOffsetsRequest::default()
        .with_replica_id(m::BrokerId(leader))
        .with_topics(vec![topic]);
    for replica in replicas {
        eventually("the replica has cleaned its log", || async {
            write(&mut cluster.client(leader).await, "t", 10).await;
            let mut connection = cluster.connection(*replica).await;
            let asking = connection.call(ApiKey::ListOffsets, 8, &request);
            let response: m::ListOffsetsResponse = asking.await.unwrap();
            (response.topics[0].partitions[0].offset >= end).then_some(())
        })
        .await;
    }
}

async fn values_of_key(cluster: &TestCluster, leader: i32) -> Vec<Option<Bytes>> {
    let mut histories = read_histories(&mut cluster.client(leader).await, "t").await;
    histories.remove(&KEY).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_reassigned_away_and_back_while_it_is_down_has_no_deleted_key() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let leader = cluster.create_in_sync("t", &SHORT_LIVED).await;
    let (away, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let mut client = cluster.client(leader).await;
    put(&mut client, "t", &KEY, Some("value".into())).await;
    cluster.stop(away).await;
    put(&mut client, "t", &KEY, None).await;
    assign(&cluster, &[leader, third]).await;
    let moved = cluster.wait_for("t", "the replica is removed", |p| p.replicas.len() == 2);
    moved.await;
    expect_key_to_go(&cluster.address(leader)).await;
    let (mut expected, _) = read_keys(&mut client, "t").await;
    assign(&cluster, &[leader, third, away]).await;
    cluster.resume(away).await;
    lead_with(&cluster, away).await;
    let (mut found, _) = read_keys(&mut cluster.client(away).await, "t").await;
    for keys in [&mut expected, &mut found] {
        keys.retain(|_, value| value.is_some());
    }
    assert_eq!(found, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_whose_leader_changes_inside_a_compacted_transaction_keeps_none_open() {
    let properties = [
        OFTEN,
        ("transaction.state.log.num.partitions", "1"),
        ("log.retention.check.interval.ms", "50"),
        // One batch at a time.
        ("replica.fetch.max.bytes", "1"),
    ];
    let mut cluster = TestCluster::start_apart(3, &properties).await;
    let eager = cluster.create_in_sync("t", &SHORT_LIVED).await;
    let (idle, new) = (eager % 3 + 1, (eager + 1) % 3 + 1);
    let own = producer(&cluster.bootstrap(), "x", None).await;
    let old = RecordToWrite {
        key: Some(KEY.clone()),
        ..record(&"old".repeat(3000))
    };
    own.begin_transaction().unwrap();
    own.send("t", Some(0), &old, 0).await.unwrap();
    own.commit_transaction().await.unwrap();
    decided(&cluster.address(eager), "t", 0).await;
    // The last marker of a producer stays until the producer expires. Set earlier, this could expire the transaction's verification.
    let expiration = [("producer.id.expiration.ms", "100")];
    set_configs(&mut cluster.connection(eager).await, 4, "", &expiration).await;
    compact(&cluster, eager, &[idle]).await;

    // One replica keeps the transaction; the other one removes its record and its marker.
    assign(&cluster, &[eager, idle]).await;
    cluster.stop(idle).await;
    cluster.set_properties(idle, &[("log.cleaner.enable", "false")]);
    cluster.resume(idle).await;
    lead_with(&cluster, eager).await;
    put(
        &mut cluster.client(eager).await,
        "t",
        &KEY,
        Some("new".into()),
    )
    .await;
    eventually("the marker is gone", || async {
        compact(&cluster, eager, &[eager]).await;
        let mut client = cluster.client(eager).await;
        let first = client.fetch_bytes("t", 0, 0, 100_000, Duration::ZERO).await;
        let first = first.unwrap();
        let has_marker = split_batches(&first).any(|batch| batch.unwrap().1.is_control());
        (!has_marker).then_some(())
    })
    .await;

    // The new replica gets the first batch from one leader, and the rest from the other.
    lead_with(&cluster, idle).await;
    let mut connection = cluster.connection(new).await;
    let throttled = [("follower.replication.throttled.replicas", "*")];
    set_configs(&mut connection, 2, "t", &throttled).await;
    let rate = "follower.replication.throttled.rate";
    set_configs(&mut connection, 4, "", &[(rate, "1")]).await;
    assign(&cluster, &[idle, eager, new]).await;
    let segment = cluster.path(new).join(format!("log/t-0/{:020}.log", 0));
    eventually(
        "the new replica has the record of the transaction",
        || async { (segment.metadata().ok()?.len() > 9000).then_some(()) },
    )
    .await;
    cluster.stop(idle).await;
    let elected = cluster.wait_for("t", "the other replica leads", |p| p.leader == eager);
    elected.await;
    set_configs(&mut connection, 4, "", &[(rate, "1000000000")]).await;
    lead_with(&cluster, new).await;
    decided(&cluster.address(new), "t", 0).await;
    assert_eq!(values_of_key(&cluster, new).await, [Some("new".into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_gets_a_compacted_value_back_when_an_unclean_election_drops_its_successor() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let configs = [&EAGER[..], &[("unclean.leader.election.enable", "true")]].concat();
    let first = cluster.create_in_sync("t", &configs).await;
    let (behind, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    let mut client = cluster.client(first).await;
    put(&mut client, "t", &KEY, Some("old".into())).await;
    put(&mut client, "t", &OTHER_KEY, Some("stays".into())).await;
    cluster.stop(behind).await;
    put(&mut client, "t", &KEY, Some("lost".into())).await;
    compact(&cluster, first, &[first]).await;
    cluster.stop(third).await;
    cluster.stop(first).await;
    cluster.resume(behind).await;
    let elected = cluster.wait_for("t", "an unclean election", |p| p.leader == behind);
    elected.await;
    assert_eq!(values_of_key(&cluster, behind).await, [Some("old".into())]);
    cluster.resume(first).await;
    lead_with(&cluster, first).await;
    assert_eq!(values_of_key(&cluster, first).await, [Some("old".into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_gaps_is_not_compacted_once_the_policy_is_delete() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let configs = [&EAGER[..], &[("retention.ms", "-1")]].concat();
    let leader = cluster.create_in_sync("t", &configs).await;
    let (follower, mut client) = (leader % 3 + 1, cluster.client(leader).await);
    put(&mut client, "t", &KEY, Some("first".into())).await;
    write(&mut client, "t", 2).await;
    compact(&cluster, leader, &[follower]).await;
    let delete = [("cleanup.policy", "delete")];
    for id in cluster.ids() {
        set_configs(&mut cluster.connection(id).await, 2, "t", &delete).await;
    }
    put(&mut client, "t", &KEY, Some("second".into())).await;
    // A fetch that has this record also has a high watermark behind the one before.
    put(&mut client, "t", &OTHER_KEY, Some("last".into())).await;
    cluster.stop(follower).await;
    // The checkpoint of a replica that was stopped while it had gaps to close.
    let checkpoint = cluster.path(follower).join("log/cleaner-offset-checkpoint");
    std::fs::write(checkpoint, "0\n1\nt 0 -1\n").unwrap();
    cluster.resume(follower).await;
    lead_with(&cluster, follower).await;
    let both = [Some("first".into()), Some("second".into())];
    assert_eq!(values_of_key(&cluster, follower).await, both);
}
