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
    let until = async |operation, parameters: Value, pointer, expected: Value| {
        eventually(
            &format!("{operation} {parameters}: {pointer} is {expected}"),
            || async {
                (*browser
                    .call(operation, parameters.clone())
                    .await
                    .ok()?
                    .pointer(pointer)?
                    == expected)
                    .then_some(())
            },
        )
        .await;
    };
    until(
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
            until(
                "describe_group",
                json!({"group": kind}),
                "/members/0/id",
                json!("a"),
            )
            .await;
            browser
                .fails("reset_offsets", reset.clone(), "stop its members")
                .await;
            heartbeat(&cluster, kind, -1).await;
        }
        let by_time = json!({"group": kind, "topic": "t", "to": {"time": timestamp(40)}});
        until("preview_reset", by_time, "/changes/0/after", json!(40)).await;
        until("reset_offsets", reset, "", json!({})).await;
        until(
            "list_groups",
            json!({"filter": kind}),
            "/groups/0/group/kind",
            json!(kind),
        )
        .await;
        until(
            "list_groups",
            json!({"filter": kind}),
            "/groups/0/lag",
            json!(60),
        )
        .await;
    }
    let marks = kinds.map(|group| json!({"group": group, "offset": 40}));
    until(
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
}
