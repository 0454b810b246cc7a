//! Topics and groups that move together, while the link goes on for the rest.

use super::groups::{commit, is_at, join, linked};
use super::*;

const WAVE: &str = "/links/promotion?name=old&topics=[%22b%22]&groups=[%22g%22]";

#[tokio::test(flavor = "multi_thread")]
async fn a_service_moves_with_its_output_reads_on_in_a_mirror_and_moves_again_after_a_return() {
    let (source, target) = linked().await;
    let http = target.http_address();
    rejects(
        &target,
        &format!("POST {}", WAVE.replace("%22g", "%22typo")),
        "no offset of group typo",
    )
    .await;
    commit(&source, "a", 90).await;
    post(&target, WAVE).await;
    // The service's input is still written at the source, which must not cancel the promotion.
    produce(&mut source.client().await, "a", 10, 20).await;
    shows(&http, "/groups/0/state", "moved").await;
    is_at(&target, "a", 90).await;
    let (_, links) = request(&http, "GET /links", "").await;
    let states = [0, 1].map(|index| links[0]["mirrors"][index]["state"].clone());
    assert_eq!(states, ["active", "promoted"]);
    produce(&mut target.client().await, "b", 10, 20).await;
    becomes_equal(&source.address(), &target.address(), "a").await;

    commit(&target, "a", 95).await;
    commit(&target, "b", 85).await;
    commit(&source, "a", 105).await;
    commit(&source, "b", 100).await;
    shows(
        &http,
        "/groups/0/state",
        "with lower offsets than at the source",
    )
    .await;
    is_at(&target, "a", 95).await;
    is_at(&target, "b", 85).await;
    rejects(
        &target,
        "POST /links/state?name=old&action=promote",
        "stale:g",
    )
    .await;
    let again = "POST /links/promotion?name=old&group_pattern=g.*";
    rejects(&target, again, "has moved already").await;
    post(&target, "/links/promotion?name=old&groups=[%22g%22]").await;
    shows(&http, "/promoted_groups", "g").await;
    is_at(&target, "a", 105).await;
    is_at(&target, "b", 100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_group_is_neither_left_behind_nor_moved_and_a_write_cancels_all() {
    let (source, target) = linked().await;
    let http = target.http_address();
    join(&source).await;
    rejects(
        &target,
        "POST /links/state?name=old&action=promote&topic=b",
        "active:g",
    )
    .await;
    post(&target, WAVE).await;
    shows(
        &http,
        "/promotion_obstacle",
        "still has members at the source",
    )
    .await;
    produce(&mut source.client().await, "b", 10, 20).await;
    shows(
        &http,
        "/mirrors/1/cancellation",
        "producers still write to b-0",
    )
    .await;
    let (_, links) = request(&http, "GET /links", "").await;
    let groups = json!([links[0]["promoting_groups"], links[0]["promoted_groups"]]);
    assert_eq!(groups, json!([[], []]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_reads_a_promoted_topic_at_the_source_is_late_until_it_is_promoted() {
    let (source, target) = linked().await;
    let http = target.http_address();
    post(&target, "/links/promotion?name=old&topic_pattern=a%7Cb").await;
    act(&target, "pause&topic=b").await;
    shows(&http, "/mirrors/0/cancellation", "an operator").await;
    act(&target, "promote").await;
    shows(&http, "/mirrors/1/state", "promoted").await;
    commit(&source, "b", 100).await;
    shows(&http, "/groups/0/state", "late").await;
    is_at(&target, "b", 80).await;
    post(&target, "/links/promotion?name=old&group_pattern=.*").await;
    shows(&http, "/groups/0/state", "moved").await;
    is_at(&target, "b", 100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_still_checked_when_every_topic_is_promoted() {
    let (_source, target) = linked().await;
    act(&target, "promote").await;
    shows(&target.http_address(), "/mirrors/1/state", "promoted").await;
    commit(&target, "a", 95).await;
    let plan = post(&target, "/links/promotion?name=old&groups=[%22g%22]").await;
    assert_eq!(plan["objections"][0]["name"], "ahead:g", "{plan}");
    is_at(&target, "a", 95).await;
}

async fn objections(target: &TestBroker, scope: &str) -> Vec<String> {
    let path = format!("/links/promotion?name=old&dry_run=true{scope}");
    let plan = post(target, &path).await;
    let all = plan["objections"].as_array().unwrap().iter();
    all.map(|one| one["name"].as_str().unwrap().into())
        .collect()
}

const GROUP: &str = "&groups=[%22g%22]";

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_in_a_paused_mirror_are_compared() {
    let (source, target) = linked().await;
    act(&target, "pause").await;
    let all = format!("&topic_pattern=.*{GROUP}");
    commit(&source, "a", 90).await;
    assert_eq!(objections(&target, &all).await, [""; 0]);
    commit(&target, "a", 95).await;
    assert_eq!(objections(&target, &all).await, ["ahead:g"]);
    commit(&target, "b", 5).await;
    assert_eq!(objections(&target, "").await[0], "stale:g");
    is_at(&target, "a", 95).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_group_that_has_returned_to_the_source_of_a_paused_mirror_is_stale() {
    let (source, target) = linked().await;
    post(&target, &format!("/links/promotion?name=old{GROUP}")).await;
    shows(&target.http_address(), "/groups/0/state", "moved").await;
    act(&target, "pause").await;
    commit(&source, "a", 100).await;
    assert_eq!(objections(&target, "").await[0], "stale:g");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_that_only_this_cluster_has_is_ahead() {
    let (source, target) = linked().await;
    filled(&source, "c", &[], 10).await;
    wait_for_offset(&target, "c", LATEST, 10).await;
    commit(&target, "c", 5).await;
    assert_eq!(objections(&target, GROUP).await, ["ahead:g"]);
    let whole = post(&target, "/links/promotion?name=old&dry_run=true").await;
    let warning = whole["warnings"][0].as_str().unwrap();
    assert!(warning.ends_with("will skip records: g"), "{whole}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_state_of_a_group_hides_no_other() {
    let (source, target) = linked().await;
    act(&target, "promote&topic=b").await;
    shows(&target.http_address(), "/mirrors/1/state", "promoted").await;
    commit(&source, "b", 100).await;
    commit(&target, "a", 95).await;
    assert_eq!(objections(&target, GROUP).await, ["ahead:g"]);

    let (source, target) = linked().await;
    commit(&target, "a", 95).await;
    commit(&target, "b", 5).await;
    assert_eq!(objections(&target, GROUP).await, ["ahead:g", "stale:g"]);

    filled(&source, "c", &[], 10).await;
    commit(&source, "c", 5).await;
    is_at(&target, "c", 5).await;
    let partition = m::offset_delete_request::OffsetDeleteRequestPartition::default();
    let topic = m::offset_delete_request::OffsetDeleteRequestTopic::default()
        .with_name(m::TopicName("c".into()))
        .with_partitions(vec![partition]);
    let deletion = m::OffsetDeleteRequest::default()
        .with_group_id(m::GroupId("g".into()))
        .with_topics(vec![topic]);
    let cluster = Cluster::new(&source.address(), ClientOptions::default());
    let deleted = cluster.call_any("test", &deletion).await.unwrap();
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    assert_eq!(objections(&target, GROUP).await, ["ahead:g", "stale:g"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_whose_coordinator_is_down_at_the_source_are_unchecked() {
    let properties = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "1"),
    ];
    let mut source = strandline_tests::TestCluster::start_apart(2, &properties).await;
    source.create_on("a", &[1, 2]).await;
    let cluster = Cluster::new(&source.bootstrap(), ClientOptions::default());
    let offsets = [(("a".into(), 0), 0)].into();
    eventually("the group commits", || async {
        commit_offsets(&cluster, "g", ("", -1), &offsets).await.ok()
    })
    .await;
    let coordinator = source.partition("__consumer_offsets", 0).await.unwrap();
    source.stop(coordinator.leader).await;
    let target = TestBroker::start(&[(SERVERS, &source.address(3 - coordinator.leader))]).await;
    post(&target, &format!("{CREATE}&replication_factor=1")).await;
    shows(&target.http_address(), "/mirrors/0/state", "active").await;
    assert_eq!(objections(&target, "").await, ["unchecked"]);
    source.resume(coordinator.leader).await;
    eventually("the groups are checked", || async {
        objections(&target, "").await.is_empty().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_coordinator_is_down_in_this_cluster_is_unchecked() {
    let source = start_source(&[]).await;
    filled(&source, "a", &[], 100).await;
    commit(&source, "a", 80).await;
    let properties = [
        (SERVERS, &*source.address()),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "1"),
    ];
    let mut target = strandline_tests::TestCluster::start_apart(2, &properties).await;
    let create = format!("POST {CREATE}&replication_factor=2");
    request(&target.http_address(1), &create, "").await;
    shows(&target.http_address(1), "/groups/0/state", "exact").await;
    let offsets = target.partition("__consumer_offsets", 0).await.unwrap();
    target.stop(offsets.leader).await;
    let http = target.http_address(3 - offsets.leader);
    shows(&http, "/groups/0/state", "not copied").await;
    let (_, plan) = request(&http, "POST /links/promotion?name=old", "").await;
    let mut names = plan["objections"].as_array().unwrap().iter();
    assert!(
        names.any(|one| one["name"] == "unchecked:g" || one["name"] == "unchecked"),
        "{plan}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_commits_and_commits_without_a_member_are_both_active() {
    let source = start_source(&[]).await;
    filled(&source, "a", &[], 100).await;
    join(&source).await;
    let cluster = Cluster::new(&source.address(), ClientOptions::default());
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "a", LATEST, 100).await;
    let mut offset = 0;
    let found = strandline_tests::within(strandline_tests::PATIENCE, "both groups", async || {
        offset += 1;
        let offsets = [(("a".into(), 0), offset)].into();
        commit_offsets(&cluster, "flink", ("", -1), &offsets)
            .await
            .unwrap();
        let plan = post(
            &target,
            "/links/promotion?name=old&topic_pattern=a&dry_run=true",
        )
        .await;
        let names = [0, 1].map(|index| plan["objections"][index]["name"].clone());
        (names == ["active:flink", "active:g"]).then_some(())
    });
    found.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_read_here_does_not_get_old_offsets_after_a_new_copy() {
    let (source, target) = linked().await;
    let http = target.http_address();
    commit(&target, "a", 100).await;
    shows(&http, "/groups/0/state", "ahead").await;
    assert_eq!(
        post(&target, WAVE).await["objections"][0]["name"],
        "ahead:g"
    );
    delete_topic(&target.address(), "a").await;
    becomes_equal(&source.address(), &target.address(), "a").await;
    shows(&http, "/groups/0/state", "lost").await;
    shows(&http, "/problems", "group g has read in this cluster").await;
    let cluster = Cluster::new(&target.address(), ClientOptions::default());
    let offsets = committed(&cluster, "g", None).await.unwrap();
    assert!(!offsets.contains_key(&("a".into(), 0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_give_out_different_producer_ids_and_none_that_kafka_reaches() {
    let mut ids = Vec::new();
    for _ in 0..2 {
        let broker = TestBroker::start(&[]).await;
        let cluster = Cluster::new(&broker.address(), ClientOptions::default());
        let request = m::InitProducerIdRequest::default().with_transactional_id(None);
        let response = cluster.call_any("test", &request).await.unwrap();
        ids.push(response.producer_id.0);
    }
    assert!(ids[0].abs_diff(ids[1]) >= 1 << 20, "{ids:?}");
    assert!(
        ids.iter().all(|id| (1 << 48..1 << 53).contains(id)),
        "{ids:?}"
    );
}
