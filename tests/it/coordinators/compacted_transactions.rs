//! Transactions in compacted logs: the internal topics, and a topic with a cold tier whose leaders and disks change.

use std::collections::BTreeMap;

use strandline_tests::{SharedTier, TestCluster};
use strandline_wire::ErrorCode;

use crate::cluster::three_brokers::set_configs;
use crate::coordinators::open_transactions::open_transaction;
use crate::coordinators::transactions::{
    committed_values, decided, producer, record, send_position, settled_position, stable_position,
};
use crate::replica::compaction::{EAGER, OFTEN, read_keys};
use crate::*;

#[tokio::test(flavor = "multi_thread")]
async fn coordinators_find_open_and_ended_transactions_in_their_compacted_logs() {
    let properties = [
        OFTEN,
        ("default.replication.factor", "1"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let mut cluster = TestCluster::start(1, &properties).await;
    let address = &cluster.address(1);
    cluster
        .client(1)
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    let fenced = producer(address, "ended", None).await;
    let ended = producer(address, "ended", None).await;
    for offset in 0..50 {
        ended.begin_transaction().unwrap();
        send_position(&ended, "ended", offset).await;
        if offset % 2 == 0 {
            ended.commit_transaction().await.unwrap();
        } else {
            ended.abort_transaction().await.unwrap();
        }
    }
    let compact = async |topic: &str, most_records: usize| {
        let at_once = [("max.compaction.lag.ms", "1")];
        set_configs(&mut cluster.connection(1).await, 2, topic, &at_once).await;
        eventually("old records are gone", || async {
            (read_keys(&mut cluster.client(1).await, topic).await.1 <= most_records).then_some(())
        })
        .await;
    };
    // One position and the markers. An open transaction would hold this round up.
    compact("__consumer_offsets", 51).await;
    let open = open_transaction(address).await;
    send_position(&open, "open", 7).await;
    compact("__transaction_state", 2).await;
    cluster.stop(1).await;
    cluster.resume(1).await;
    assert_eq!(settled_position(address, "ended").await, 48);
    assert_eq!(
        stable_position(address, "open").await,
        Err(ErrorCode::UnstableOffsetCommit.code())
    );
    open.commit_transaction().await.unwrap();
    assert_eq!(settled_position(address, "open").await, 7);
    for (own, value) in [(&fenced, "fenced"), (&ended, "next")] {
        own.begin_transaction().unwrap();
        own.send("t", Some(0), &record(value), 0).await.unwrap();
        assert_eq!(own.commit_transaction().await.is_ok(), value == "next");
    }
    decided(address, "t", 0).await;
    assert_eq!(committed_values(address, "t", 0).await, ["open", "next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_with_a_cold_tier_shows_committed_values_only_under_every_leader() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start_apart(3, &tier.properties(&[OFTEN])).await;
    let configs = [EAGER[0], EAGER[1], EAGER[2], TIERED[0], TIERED[2]];
    let mut leader = cluster.create_in_sync("t", &configs).await;
    let own = producer(&cluster.bootstrap(), "x", None).await;
    let mut committed = BTreeMap::<String, Vec<String>>::new();
    for turn in 0..3 {
        for number in turn * 30..(turn + 1) * 30 {
            let commits = number % 3 != 2;
            own.begin_transaction().unwrap();
            // A key is written in some transactions in a row, and then never again.
            for key in (number / 4..number / 4 + 3).map(|key: usize| key.to_string()) {
                let value = format!("{key} {number:1000}");
                let record = RecordToWrite {
                    timestamp: timestamp(4000),
                    key: Some(key.clone().into()),
                    ..record(&value)
                };
                own.send("t", Some(0), &record, 0).await.unwrap();
                // Single batches, so that transactions reach over the borders of segments.
                own.flush().await;
                if commits {
                    committed.entry(key).or_default().push(value);
                }
            }
            if commits {
                own.commit_transaction().await.unwrap();
            } else {
                own.abort_transaction().await.unwrap();
            }
        }
        eventually("records of this turn are in the cold tier only", || async {
            let local = cluster
                .client(leader)
                .await
                .list_offset("t", 0, EARLIEST_LOCAL)
                .await;
            (local.unwrap() > turn as i64 * 120).then_some(())
        })
        .await;
        cluster.stop(leader).await;
        cluster.replace_disk(leader);
        cluster.resume(leader).await;
        leader = cluster.wait_until_in_sync("t").await;
        expect_ends_of(&cluster.address(leader), &committed).await;
    }
}

/// Each key has some of its committed values, in their order, and ends with the last one.
async fn expect_ends_of(address: &str, committed: &BTreeMap<String, Vec<String>>) {
    decided(address, "t", 0).await;
    eventually("every key ends with its last value", || async {
        let mut unread: BTreeMap<_, _> = committed
            .iter()
            .map(|(key, values)| (key.as_str(), values.iter()))
            .collect();
        for value in committed_values(address, "t", 0).await {
            let (key, number) = value.split_once(' ').unwrap();
            let is_next = unread
                .get_mut(key)
                .is_some_and(|values| values.any(|v| *v == value));
            assert!(is_next, "key {key}, transaction {}", number.trim());
        }
        unread
            .values()
            .all(|values| values.len() == 0)
            .then_some(())
    })
    .await;
}
