//! Groups of all four types.

use strandline_client::{ClientOptions, Cluster, commit_offsets};
use strandline_tests::{TestCluster, topic_name};
use strandline_wire::text;

use super::*;
use crate::coordinators::streams_groups::{changelog, join};

/// A member joins its group with epoch 0, and leaves it with epoch −1.
async fn heartbeat(cluster: &Cluster, kind: &str, epoch: i32) {
    let (id, topics) = (m::GroupId(text(kind)), Some(vec![topic_name("t")]));
    let code = match kind {
        "consumer" => {
            let request = m::ConsumerGroupHeartbeatRequest::default()
                .with_group_id(id)
                .with_member_id(text("a"))
                .with_member_epoch(epoch)
                .with_rebalance_timeout_ms(60_000)
                .with_topic_partitions(Some(Vec::new()))
                .with_subscribed_topic_names(topics);
            cluster
                .call_coordinator(kind, &request, |r| r.error_code)
                .await
                .unwrap()
                .error_code
        }
        "share" => {
            let request = m::ShareGroupHeartbeatRequest::default()
                .with_group_id(id)
                .with_member_id(text("a"))
                .with_member_epoch(epoch)
                .with_subscribed_topic_names(topics);
            cluster
                .call_coordinator(kind, &request, |r| r.error_code)
                .await
                .unwrap()
                .error_code
        }
        _ => {
            let mut request = join(changelog("streams-store-changelog", "compact"));
            (request.group_id, request.member_epoch) = (kind.into(), epoch);
            request.topology.take_if(|_| epoch != 0);
            cluster
                .call_coordinator(kind, &request, |r| r.error_code)
                .await
                .unwrap()
                .error_code
        }
    };
    assert_eq!(code, 0, "{kind}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_type_of_group_shows_members_and_lag_and_is_reset_only_when_empty() {
    let brokers = TestCluster::start(3, &[]).await;
    let leader = brokers.create_in_sync("t", &[]).await;
    produce(&mut brokers.client(leader).await, "t", 100, 20).await;
    let cluster = Cluster::new(&brokers.bootstrap(), ClientOptions::default());
    commit_offsets(
        &cluster,
        "classic",
        ("", -1),
        &[(("t".into(), 0), 7)].into(),
    )
    .await
    .unwrap();
    let (browser, kinds) = (
        Browser::at(brokers.http_address(leader % 3 + 1)),
        ["classic", "consumer", "share", "streams"],
    );
    browser
        .until(
            "describe_group",
            json!({"group": "classic"}),
            "/lag",
            json!(93),
        )
        .await;
    for kind in kinds {
        let reset = json!({"group": kind, "topic": "t", "offsets": {"0": 40}});
        if kind != "classic" {
            heartbeat(&cluster, kind, 0).await;
            browser
                .until(
                    "describe_group",
                    json!({"group": kind}),
                    "/members/0/id",
                    json!("a"),
                )
                .await;
            browser
                .fails("reset_offsets", reset.clone(), "stop its members")
                .await;
            browser
                .fails("delete_group", json!({"group": kind}), "stop its members")
                .await;
            heartbeat(&cluster, kind, -1).await;
        }
        let by_time = json!({"group": kind, "topic": "t", "to": {"time": timestamp(40)}});
        browser
            .until("preview_reset", by_time, "/changes/0/after", json!(40))
            .await;
        browser.until("reset_offsets", reset, "", json!({})).await;
        browser
            .until(
                "list_groups",
                json!({"filter": kind}),
                "/groups/0/group/kind",
                json!(kind),
            )
            .await;
        browser
            .until(
                "list_groups",
                json!({"filter": kind}),
                "/groups/0/lag",
                json!(60),
            )
            .await;
    }
    let marks = kinds.map(|group| json!({"group": group, "offset": 40}));
    browser
        .until(
            "describe_partitions",
            json!({"topic": "t"}),
            "/partitions/0/committed",
            json!(marks),
        )
        .await;
    let committed = strandline_client::committed(&cluster, "classic", None)
        .await
        .unwrap();
    assert_eq!(committed[&("t".into(), 0)].offset, 40);

    for (kind, left) in kinds.into_iter().zip([3, 2, 1, 0]) {
        browser.ok("delete_group", json!({"group": kind})).await;
        assert_eq!(
            browser.ok("list_groups", json!({})).await["paging"]["total"],
            left
        );
    }
    // Every type of record that these groups have written is decoded.
    for (topic, types) in [
        (
            "__consumer_offsets",
            &[
                "commitTimestamp",
                "ConsumerGroupCurrent",
                "ShareGroupMember",
                "StreamsGroupExtra",
            ][..],
        ),
        ("__share_group_state", &["ShareSnapshot"]),
    ] {
        for wanted in types.iter().chain(&[""]) {
            let query = json!({"topic": topic, "filter": {"pattern": wanted}, "limit": 500});
            let found = browser.ok("search", search(query)).await;
            assert!(!offsets(&found).is_empty(), "{wanted}");
            assert!(!found.to_string().contains("problem"), "{found}");
        }
    }
    let query = json!({"topic": "__consumer_offsets", "filter": {"path": "offset", "comparison": "equals", "pattern": "7"}});
    let found = browser.ok("search", search(query)).await;
    assert_eq!(
        found["records"][0]["key"]["decoded"]["text"],
        r#"{"group":"classic","topic":"t","partition":0}"#
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_committed_offset_counts_in_the_lag_and_in_its_metric() {
    let brokers = TestCluster::start(3, &[]).await;
    let leader = brokers.create_in_sync("t", &[]).await;
    produce(&mut brokers.client(leader).await, "t", 1030, 20).await;
    let browser = Browser::at(brokers.http_address(leader % 3 + 1));
    let topic_id = browser.ok("describe_topic", json!({"topic": "t"})).await["topic"]["id"].take();
    let deletion = json!({"topic": "t", "topic_id": topic_id, "offsets": {"0": 30}});
    browser.ok("delete_records", deletion).await;
    browser
        .ok(
            "add_partitions",
            json!({"topic": "t", "topic_id": topic_id, "partitions": 2}),
        )
        .await;
    let cluster = Cluster::new(&brokers.bootstrap(), ClientOptions::default());
    let second = [(("t".into(), 1), 0)].into();
    for group in ["consumer", "assigning"] {
        eventually("an offset is committed", || async {
            commit_offsets(&cluster, group, ("", -1), &second)
                .await
                .ok()
        })
        .await;
    }
    let metrics = async |group: &str, expected: &[&str]| {
        eventually(
            &format!("the metrics of {group} are {expected:?}"),
            || async {
                let mut lines = Vec::new();
                for id in brokers.ids() {
                    let page = brokers.http_get(id, "/metrics").await;
                    let label = format!("{{group=\"{group}\",topic=\"t\",partition=");
                    let own = page.lines().filter(|line| line.contains(&label));
                    lines.extend(own.map(|line| {
                        line.replace(&label, " ")
                            .replace(&format!(",consumergroup=\"{group}\""), "")
                            .replace("kafka_consumergroup_", "")
                    }));
                }
                (lines == expected).then_some(())
            },
        )
        .await;
    };
    let committed = [r#"current_offset "1"} 0"#, r#"lag "1"} 0"#];
    let whole = [committed[0], r#"lag "0"} 1000"#, committed[1]];

    // The lag stays when the last member has left.
    for epoch in [0, -1] {
        heartbeat(&cluster, "consumer", epoch).await;
        browser
            .until(
                "list_groups",
                json!({"filter": "consumer"}),
                "/groups/0/lag",
                json!(1000),
            )
            .await;
        let row =
            json!({"topic": "t", "partition": 0, "offset": null, "end_offset": 1030, "lag": 1000});
        browser
            .until(
                "describe_group",
                json!({"group": "consumer"}),
                "/offsets/0",
                row,
            )
            .await;
        metrics("consumer", &whole).await;
    }
    // A group may have no offset at all.
    heartbeat(&cluster, "streams", 0).await;
    browser
        .until(
            "describe_group",
            json!({"group": "streams"}),
            "/lag",
            json!(1000),
        )
        .await;
    metrics("streams", &[whole[1], whole[2]]).await;
    // Consumers that assign partitions themselves may have left the others out on purpose.
    browser
        .until(
            "describe_group",
            json!({"group": "assigning"}),
            "/lag",
            json!(0),
        )
        .await;
    metrics("assigning", &committed).await;
    let deletion = json!({"topic": "t", "before": "latest"});
    browser
        .until(
            "preview_record_deletion",
            deletion,
            "/groups_behind",
            json!(["consumer", "streams"]),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sort_by_lag_covers_the_groups_of_all_pages() {
    let broker = TestBroker::start(&[]).await;
    append(&broker, "t", &vec![record(None, None, &[]); 100]).await;
    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    for number in 0..60 {
        let offsets = [(("t".into(), 0), 100 - number)].into();
        commit_offsets(&cluster, &format!("g{number:02}"), ("", -1), &offsets)
            .await
            .unwrap();
    }
    let found = Browser::at(broker.http_address())
        .ok("list_groups", json!({"sort": "lag"}))
        .await;
    let lags = found["groups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|group| group["lag"].as_i64().unwrap());
    assert_eq!(lags.collect::<Vec<_>>(), (10..60).rev().collect::<Vec<_>>());
}
