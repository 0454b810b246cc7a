//! Traffic, the deletion of records, previews of moves, and the read-only console.

use strandline_tests::{Fault, SharedTier, TestCluster};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_charts_the_traffic_of_all_and_names_one_that_is_down() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &TIERED).await;
    cluster.create_in_sync("idle", &[]).await;
    let mut client = cluster.client(leader).await;
    produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    read_all(&mut client, "t", 0).await;
    let other = leader % 3 + 1;
    let browser = Browser::at(cluster.http_address(other));
    let peaks = async |topic: Value| {
        let traffic = browser
            .ok("describe_traffic", json!({"topic": topic}))
            .await;
        ["bytes_in", "bytes_out", "remote_bytes"].map(|series| {
            let steps = traffic[series].as_array().unwrap();
            assert_eq!(steps.len(), 120);
            steps.iter().filter_map(Value::as_f64).reduce(f64::max)
        })
    };
    for topic in [json!("t"), Value::Null] {
        let [_, bytes_out, remote] = eventually("all three are sampled", || async {
            // A step has at most 35 s of samples, and the 200 kB fall into at most two steps.
            let peaks = peaks(topic.clone()).await.map(Option::unwrap_or_default);
            peaks.iter().all(|rate| *rate > 2000.0).then_some(peaks)
        })
        .await;
        assert!(remote <= bytes_out);
    }
    assert_eq!(peaks(json!("idle")).await, [Some(0.0); 3]);
    cluster.stop(leader).await;
    let warning = format!("broker {leader} is down, so the charts lack its traffic");
    browser
        .until("describe_traffic", json!({}), "/warnings", json!([warning]))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chart_has_the_upload_lag_of_a_store_that_hangs() {
    let s3 = S3Server::start().await;
    let (broker, mut client) = tiered_on(&s3, &TIERED).await;
    s3.inject("PUT", "", u32::MAX, Fault::Hang);
    produce(&mut client, "t", 1000, 200).await;
    let browser = Browser::at(broker.http_address());
    eventually("the chart has the lag of the metric", || async {
        let metrics = broker.http_get("/metrics").await;
        let lag = crate::admin::monitoring::sample(&metrics, "strandline_remote_copy_lag_bytes{");
        let traffic = browser.ok("describe_traffic", json!({"topic": "t"})).await;
        (lag > 100_000 && traffic["copy_lag_bytes"][119] == lag as f64).then_some(())
    })
    .await;
    s3.heal();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_removes_the_records_of_its_preview_and_no_later_ones() {
    let cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    let mut client = cluster.client(leader).await;
    produce(&mut client, "t", 100, 20).await;
    for (group, offset) in [("behind", 99), ("done", 100)] {
        let reset =
            format!("--group {group} --topic t --reset-offsets --to-offset {offset} --execute");
        assert!(run_tool(&cluster.bootstrap(), "kafka-consumer-groups", &reset).await);
    }
    let browser = Browser::at(cluster.http_address(leader % 3 + 1));
    let query = |before: Value| json!({"topic": "t", "before": before});
    browser
        .fails(
            "preview_record_deletion",
            query(json!({"offset": 101})),
            "t-0 ends at offset 100",
        )
        .await;
    browser
        .until(
            "preview_record_deletion",
            query(json!({"time": timestamp(40)})),
            "/partitions/0/before",
            json!(40),
        )
        .await;
    browser
        .until(
            "preview_record_deletion",
            query(json!("latest")),
            "/groups_behind",
            json!(["behind"]),
        )
        .await;
    let preview = browser
        .ok("preview_record_deletion", query(json!("latest")))
        .await;
    assert_eq!(
        preview["partitions"],
        json!([{"partition": 0, "start": 0, "before": 100, "end": 100}])
    );

    let later = produce(&mut client, "t", 10, 20).await;
    let deletion =
        |id: &Value, offset: i64| json!({"topic": "t", "topic_id": id, "offsets": {"0": offset}});
    let id = &preview["topic_id"];
    for (request, expected) in [
        (deletion(id, -1), "at least 0"),
        (deletion(id, 111), "OFFSET_OUT_OF_RANGE"),
        (deletion(&json!(uuid::Uuid::new_v4()), 100), "created again"),
    ] {
        browser.fails("delete_records", request, expected).await;
    }
    assert_eq!(read_all(&mut client, "t", 0).await.len(), 110);
    let ranges = browser.ok("search", search(json!({"limit": 30}))).await["ranges"].take();
    browser.ok("delete_records", deletion(id, 100)).await;
    assert_eq!(
        browser
            .ok("search", search(json!({"ranges": ranges})))
            .await["deleted_offsets"],
        70
    );
    assert_eq!(
        values(&browser.ok("search", search(json!({}))).await),
        later
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preview_of_a_decommission_changes_nothing_and_fails_as_its_start_would() {
    let cluster = TestCluster::start(3, &[]).await;
    let browser = Browser::at(cluster.http_address(1));
    let topic = |name: &str, factor: i32| json!({"topic": name, "partitions": 6, "replication_factor": factor, "settings": {"retention.ms": "7d"}});
    browser.ok("create_topic", topic("t", 2)).await;
    let settings = browser.ok("describe_settings", json!({"topic": "t"})).await;
    let mut settings = settings["settings"].as_array().unwrap().iter();
    assert_eq!(
        settings.find(|one| one["name"] == "retention.ms").unwrap()["value"],
        "604800000"
    );
    let broker = json!({"broker": 3});
    browser
        .until("preview_decommission", broker.clone(), "/copies", json!(4))
        .await;
    let plan = browser.ok("preview_decommission", broker.clone()).await;
    let brokers = plan["brokers"].as_array().unwrap().iter();
    let after: Vec<_> = brokers.map(|broker| &broker["after"]["replicas"]).collect();
    assert_eq!(json!(after), json!([6, 6, 0]));
    let status = browser.ok("describe_cluster", json!({})).await;
    assert_eq!(status["status"]["operations"]["decommissions"], json!([]));

    browser.ok("create_topic", topic("wide", 3)).await;
    for operation in ["preview_decommission", "start_decommission"] {
        browser
            .fails(
                operation,
                broker.clone(),
                "topic wide has a replication factor of 3",
            )
            .await;
        browser.fails(operation, json!({"broker": 9}), "404").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_decommission_is_not_cancelled() {
    let mut cluster = TestCluster::start(1, &[]).await;
    cluster.add_broker(2).await;
    let browser = Browser::at(cluster.http_address(1));
    let broker = json!({"broker": 2});
    let finished = "/status/operations/decommissions/0/finished";
    browser.ok("start_decommission", broker.clone()).await;
    browser
        .until("describe_cluster", json!({}), finished, json!(true))
        .await;
    browser
        .fails("cancel_decommission", broker, "has already finished")
        .await;
    let status = browser.ok("describe_cluster", json!({})).await;
    assert_eq!(status.pointer(finished), Some(&json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_console_serves_nothing_but_views_and_previews() {
    let broker = TestBroker::start(&[("strandline.console.read.only", "true")]).await;
    append(&broker, "t", &[record(None, Some(b"v"), &[])]).await;
    let browser = Browser::at(broker.http_address());
    let reason = "the console is read-only (strandline.console.read.only)";
    // The page's own table, so that a new operation cannot be forgotten.
    let table = include_str!("../../../src/broker/web/types.d.ts")
        .split("\n}")
        .next()
        .unwrap();
    let operations = table
        .lines()
        .filter_map(|line| Some(line.strip_prefix("  ")?.split_once(": [")?.0));
    let mut changes = 0;
    for operation in operations {
        let reads = [
            "describe_",
            "list_",
            "preview_",
            "search",
            "cost",
            "session",
            "log",
        ];
        let is_change = !reads.iter().any(|prefix| operation.starts_with(prefix));
        let error = browser
            .call(operation, json!({}))
            .await
            .err()
            .unwrap_or_default();
        assert_eq!(
            error == format!("403 {reason}"),
            is_change,
            "{operation}: {error}"
        );
        assert!(!error.contains("no such operation"), "{operation}");
        changes += usize::from(is_change);
    }
    assert_eq!(changes, 20);
    let topic = browser.ok("describe_topic", json!({"topic": "t"})).await;
    assert!(
        topic["denials"]
            .as_object()
            .unwrap()
            .values()
            .all(|denial| denial == reason)
    );
    let found = browser.ok("search", search(json!({}))).await;
    assert_eq!(
        (values(&found), &found["resend_denial"]),
        (vec!["v".into()], &json!(reason))
    );
}
