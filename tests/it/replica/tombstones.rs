//! A deleted value does not come back: its tombstone stays as long as any replica, or the cold tier, has the value (ADR 56).

use strandline_tests::TestCluster;

use crate::admin::monitoring::sample;
use crate::cluster::three_brokers::set_configs;
use crate::replica::compaction::{EAGER, OFTEN, read_keys, write};
use crate::replica::compaction_settings::{ROUNDS, put, set};
use crate::replica::replica_life_cycle::lead_with;
use crate::*;

pub(crate) const SHORT_LIVED: [(&str, &str); 4] =
    [EAGER[0], EAGER[1], EAGER[2], ("delete.retention.ms", "0")];
pub(crate) static KEY: Bytes = Bytes::from_static(b"deleted");

/// The first round stamps the tombstone, and the second one would remove it.
async fn expect_tombstone_to_stay(cluster: &TestCluster, leader: i32) {
    eventually("four rounds have passed", || async {
        write(&mut cluster.client(leader).await, "t", 50).await;
        (sample(&cluster.http_get(leader, "/metrics").await, ROUNDS) >= 4).then_some(())
    })
    .await;
    let (found, _) = read_keys(&mut cluster.client(leader).await, "t").await;
    assert_eq!(found.get(&KEY), Some(&None));
}

pub(crate) async fn expect_key_to_go(address: &str) {
    eventually("the tombstone is gone", || async {
        let mut client = Client::connect(address).await.unwrap();
        write(&mut client, "t", 50).await;
        let found = read_keys(&mut client, "t").await.0.remove(&KEY);
        assert_eq!(found.clone().flatten(), None, "the value is back");
        found.is_none().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_waits_for_a_replica_that_is_away_so_its_value_does_not_come_back() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let leader = cluster.create_in_sync("t", &SHORT_LIVED).await;
    let (away, mut client) = (leader % 3 + 1, cluster.client(leader).await);
    put(&mut client, "t", &KEY, Some("value".into())).await;
    cluster.stop(away).await;
    put(&mut client, "t", &KEY, None).await;
    expect_tombstone_to_stay(&cluster, leader).await;
    cluster.resume(away).await;
    expect_key_to_go(&cluster.address(leader)).await;
    cluster.wait_until_in_sync("t").await;
    cluster.stop_all_but(away, "t").await;
    let (mut found, _) = read_keys(&mut cluster.client(away).await, "t").await;
    assert_eq!(found.remove(&KEY).flatten(), None);
}

/// No round is due by the dirty ratio, on the leader or on the replica that returns.
#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_that_waited_for_a_replica_goes_without_new_records() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let leader = cluster.create_in_sync("t", &SHORT_LIVED).await;
    let (away, mut client) = (leader % 3 + 1, cluster.client(leader).await);
    put(&mut client, "t", &KEY, Some("value".into())).await;
    cluster.stop(away).await;
    put(&mut client, "t", &KEY, None).await;
    expect_tombstone_to_stay(&cluster, leader).await;
    let (mut expected, _) = read_keys(&mut client, "t").await;
    expected.remove(&KEY);
    // Without gaps in what it fetches, the replica that returns has no reason of its own to clean.
    let never_due = [
        ("min.cleanable.dirty.ratio", "1"),
        ("cleanup.policy", "delete"),
    ];
    set_configs(&mut cluster.connection(leader).await, 2, "t", &never_due).await;
    cluster.resume(away).await;
    cluster.wait_until_in_sync("t").await;
    // A restart forgets which tombstones have expired.
    cluster.stop(leader).await;
    cluster.resume(leader).await;
    cluster.wait_until_in_sync("t").await;
    set_configs(&mut cluster.connection(leader).await, 2, "t", &[EAGER[0]]).await;
    let third = away % 3 + 1;
    for replica in [leader, third, away] {
        lead_with(&cluster, replica).await;
        eventually("the tombstone is gone", || async {
            let (mut found, _) = read_keys(&mut cluster.client(replica).await, "t").await;
            let value = found.remove(&KEY);
            assert_eq!(value.clone().flatten(), None, "the value is back");
            found.retain(|_, value| value.is_some());
            assert!(
                found
                    .iter()
                    .eq(expected.iter().filter(|(_, v)| v.is_some()))
            );
            value.is_none().then_some(())
        })
        .await;
    }
}

/// A new replica, or the cold tier, could take the value from that replica, and the rest of the log from the next leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_waits_for_a_replica_in_sync_that_has_not_cleaned_its_log() {
    let mut cluster = TestCluster::start_apart(3, &[OFTEN]).await;
    let leader = cluster.create_in_sync("t", &SHORT_LIVED).await;
    let (idle, mut client) = (leader % 3 + 1, cluster.client(leader).await);
    let restart = async |cluster: &mut TestCluster, property| {
        cluster.stop(idle).await;
        cluster.set_properties(idle, &[property]);
        cluster.resume(idle).await;
        cluster.wait_until_in_sync("t").await;
    };
    restart(&mut cluster, ("log.cleaner.enable", "false")).await;
    put(&mut client, "t", &KEY, Some("value".into())).await;
    put(&mut client, "t", &KEY, None).await;
    expect_tombstone_to_stay(&cluster, leader).await;
    restart(&mut cluster, ("log.cleaner.enable", "true")).await;
    expect_key_to_go(&cluster.address(leader)).await;
}

/// The cleaner has passed the tombstone, but has left the copied segment with the value alone.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_value_does_not_come_back_when_its_topic_gives_up_the_cold_tier() {
    for is_restarted in [false, true] {
        let mut broker = TestBroker::start_tiered(&[OFTEN]).await;
        let mut client = broker.client().await;
        let configs = [&SHORT_LIVED[..], &[TIERED[0]]].concat();
        client.create_topic("t", 1, &configs).await.unwrap();
        for value in [Some("value".into()), None] {
            put(&mut client, "t", &KEY, value).await;
            let end = client.list_offset("t", 0, LATEST).await.unwrap();
            eventually("the record is copied", || async {
                let mut client = broker.client().await;
                write(&mut client, "t", 50).await;
                (client.list_offset("t", 0, LATEST_TIERED).await.unwrap() >= end).then_some(())
            })
            .await;
        }
        if is_restarted {
            broker.stop().await;
            broker.resume().await;
        }
        let off = [
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ];
        set(&broker, 2, "t", &off).await;
        expect_key_to_go(&broker.address()).await;
    }
}
