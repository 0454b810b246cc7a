//! The objections to a promotion, and the selection of topics.

use strandline_tests::TestCluster;

use super::groups::{commit, is_at};
use super::*;

fn names(objections: &Value) -> Vec<&str> {
    let all = objections.as_array().unwrap().iter();
    all.map(|one| one["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_four_commands_name_what_was_never_copied_and_a_promotion_needs_each_accepted() {
    let source = start_source(&[]).await;
    for topic in ["__debezium-heartbeat.db", "copied", "left-out", "taken"] {
        filled(&source, topic, &[], 10).await;
    }
    commit(&source, "copied", 3).await;
    commit(&source, "left-out", 4).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    filled(&target, "taken", &[], 1).await;
    let (http, create) = (target.http_address(), format!("{CREATE}&exclude=left-.*"));
    let expected = ["missing:taken", "partial:g"];

    let plan = post(&target, &format!("{create}&dry_run=true")).await;
    assert_eq!(names(&plan["objections"]), expected);
    post(&target, &create).await;
    becomes_equal(
        &source.address(),
        &target.address(),
        "__debezium-heartbeat.db",
    )
    .await;
    shows(&http, "/groups/0/state", "partial: it also reads left-out").await;
    let (_, links) = request(&http, "GET /links", "").await;
    assert_eq!(names(&links[0]["objections"]), expected);
    assert_eq!(links[0]["mirrors"].as_array().unwrap().len(), 2);
    let verified = post(&target, "/links/verify?name=old").await;
    assert!(
        verified[2]["faults"][0]
            .to_string()
            .contains("taken matches, but is not copied")
    );
    rejects(
        &target,
        "POST /links/state?name=old&action=promote",
        "2 objection(s)",
    )
    .await;
    let promotion = "/links/promotion?name=old&accept=[%22missing%22,%22partial:other%22]";
    assert_eq!(
        names(&post(&target, promotion).await["objections"]),
        ["partial:g"]
    );
    shows(&http, "/mirrors/1/state", "active").await;

    post(&target, "/links/patterns?name=old&exclude=taken").await;
    is_at(&target, "left-out", 4).await;
    assert_eq!(
        post(&target, "/links/promotion?name=old").await["objections"],
        json!([])
    );
    shows(&http, "/mirrors/2/state", "promoted").await;
    becomes_equal(&source.address(), &target.address(), "left-out").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mirror_of_another_link_is_outside_and_a_failover_is_no_promotion() {
    let source = start_source(&[]).await;
    for topic in ["a", "b"] {
        filled(&source, topic, &[], 10).await;
        commit(&source, topic, 3).await;
    }
    let from = source.address();
    let second = ("strandline.link.two.bootstrap.servers", &*from);
    let target = TestBroker::start(&[(SERVERS, &from), second]).await;
    post(&target, "/links?name=two&topics=b&groups=none").await;
    wait_for_offset(&target, "b", LATEST, 10).await;
    post(&target, "/links?name=old&topics=a").await;
    is_at(&target, "a", 3).await;
    super::groups::join(&source).await;
    let plan = post(&target, "/links/promotion?name=old").await;
    assert_eq!(names(&plan["objections"]), ["partial:g", "active:g"]);
    rejects(
        &target,
        "POST /links/repair?name=old&topic=a&partition=7",
        "no partition 7",
    )
    .await;
    act(&target, "failover").await;
    shows(&target.http_address(), "/mirrors/0/is_failed_over", "true").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_of_level_4_keeps_its_topics_and_names_the_others() {
    let source = start_source(&[]).await;
    for topic in ["__connect", "a"] {
        filled(&source, topic, &[], 10).await;
    }
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    let (to, http) = (target.address(), target.http_address());
    assert!(
        run_tool(
            &to,
            "kafka-features",
            "downgrade --feature strandline.version=4"
        )
        .await
    );
    rejects(
        &target,
        &format!("POST {CREATE}&exclude=x"),
        "needs strandline.version 5",
    )
    .await;
    let plan = post(&target, CREATE).await;
    assert_eq!(names(&plan["objections"]), ["missing:__connect"]);
    assert!(plan["warnings"].to_string().contains("below level 5"));
    wait_for_offset(&target, "a", LATEST, 10).await;

    assert!(
        run_tool(
            &to,
            "kafka-features",
            "upgrade --feature strandline.version=5"
        )
        .await
    );
    post(&target, "/links/patterns?name=old&exclude_groups=x").await;
    let (_, links) = request(&http, "GET /links", "").await;
    assert_eq!(names(&links[0]["objections"]), ["missing:__connect"]);
    assert_eq!(links[0]["problems"], json!([]));
    post(&target, "/links/patterns?name=old&topics=.*").await;
    becomes_equal(&source.address(), &to, "__connect").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_is_as_durable_as_its_source_or_the_check_objects() {
    let mut source = TestCluster::start(2, &[]).await;
    let from = source.bootstrap();
    let create = "--create --topic t --partitions 1 --replication-factor 2 --config min.insync.replicas=2 --config segment.bytes=2000000";
    assert!(run_tool(&from, "kafka-topics", create).await);
    let defaults = [
        (SERVERS, &*from),
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
    ];
    for (brokers, replicas, objections) in [(3, 2, &[][..]), (1, 1, &["replication:t"])] {
        let mut target = TestCluster::start(brokers, &defaults).await;
        let http = target.http_address(1);
        let (_, plan) = request(&http, &format!("POST {CREATE}"), "").await;
        assert_eq!(names(&plan["objections"]), objections);
        shows(&http, "/mirrors/0/state", "active").await;
        let image = target.quorum(1).image();
        assert_eq!(
            image.topic("t").unwrap().partitions[&0].replicas.len(),
            replicas
        );
        let setting = |key| {
            image
                .topic_configs("t")
                .get(key)
                .map_or("1", String::as_str)
        };
        assert_eq!(setting("min.insync.replicas"), replicas.to_string());
        assert_eq!(setting("segment.bytes"), "2000000");
        target.stop_all().await;
    }
    source.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_is_never_exact_with_an_offset_that_the_source_has_replaced() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[], 100).await;
    commit(&source, "t", 10).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    shows(&target.http_address(), "/groups/0/state", "exact").await;
    commit(&source, "t", 20).await;
    let (_, links) = request(&target.http_address(), "GET /links", "").await;
    let cluster = Cluster::new(&target.address(), ClientOptions::default());
    let own = committed(&cluster, "g", None).await.unwrap()[&("t".into(), 0)].offset;
    assert!(
        own == 20 || links[0]["groups"][0]["state"] != "exact",
        "{links}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_compares_its_share_and_says_what_it_has_left_out() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[], 1000).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 1000).await;
    assert_eq!(
        post(&target, "/links/verify?name=old&sample=2.5").await,
        json!([{"topic": "t", "equal_records": 25, "uncompared_offsets": 975, "faults": []}])
    );
    for wrong in ["0", "101", "NaN"] {
        let line = format!("POST /links/verify?name=old&sample={wrong}");
        rejects(&target, &line, "at most 100 percent").await;
    }
}
