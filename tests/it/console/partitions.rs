//! The tiers of a partition, and the reasons for them.

use strandline_client::{ClientOptions, Cluster, Producer, ProducerOptions};
use strandline_tests::Fault;

use super::*;

/// Waits until a field of the layout of `t-0` has this text.
async fn explained(browser: &Browser, field: &str, text: &str) -> Value {
    eventually(text, || async {
        let layout = browser
            .ok("describe_partitions", json!({"topic": "t"}))
            .await["partitions"][0]["layout"]
            .take();
        layout[field].as_str()?.contains(text).then_some(layout)
    })
    .await
}

async fn set(browser: &Browser, name: &str, value: Option<&str>) {
    browser
        .ok(
            "change_setting",
            json!({"topic": "t", "name": name, "value": value}),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stage_of_a_segment_has_its_reason() {
    let s3 = S3Server::start().await;
    let (broker, mut client) = tiered_on(
        &s3,
        &[TIERED[0], TIERED[1], ("remote.copy.lag.ms", "86400000")],
    )
    .await;
    let browser = Browser::at(broker.http_address());
    explained(&browser, "upload", "Segment 0 is active").await;
    produce(&mut client, "t", 1000, 200).await;
    explained(&browser, "upload", "waits for remote.copy.lag.ms=86400000").await;
    explained(&browser, "local_deletion", "until its upload is committed").await;
    s3.inject("PUT", "", u32::MAX, Fault::Forbidden);
    set(&browser, "remote.copy.lag.ms", None).await;
    explained(&browser, "last_error", "copy: ").await;
    assert_eq!(
        explained(&browser, "upload", "Segment 0 is due").await["uploaded_until"],
        0
    );
    s3.heal();
    explained(&browser, "upload", "Segment 990 is active").await;
    explained(
        &browser,
        "local_deletion",
        "older than local.retention.ms=604800000",
    )
    .await;
    set(&browser, "local.retention.bytes", Some("1")).await;
    let layout = explained(&browser, "local_deletion", "Only the active segment").await;
    let offsets = [
        "log_start_offset",
        "local_start_offset",
        "uploaded_until",
        "high_watermark",
    ];
    assert_eq!(
        json!(offsets.map(|name| &layout[name])),
        json!([0, 990, 990, 1000])
    );

    let preview = browser
        .ok(
            "preview_setting",
            json!({"topic": "t", "name": "retention.ms", "value": "1000"}),
        )
        .await;
    assert!(
        preview["effects"][1]
            .as_str()
            .unwrap()
            .starts_with("1000 of the topic's 1000 offsets"),
        "{preview}"
    );
    explained(&browser, "deletion", "older than retention.ms=604800000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_holds_uploads_back_and_its_aborted_records_are_hidden() {
    let broker = TestBroker::start_tiered(&[("transaction.state.log.num.partitions", "1")]).await;
    let (browser, mut client) = (Browser::at(broker.http_address()), broker.client().await);
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let options = ProducerOptions {
        transactional_id: Some("x".into()),
        ..ProducerOptions::default()
    };
    let producer = Producer::new(
        Cluster::new(&broker.address(), ClientOptions::default()),
        options,
        |_| {},
    );
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer
        .send(
            "t",
            Some(0),
            &coordinators::transactions::record("aborted"),
            0,
        )
        .await
        .unwrap();
    producer.flush().await;
    let written = produce(&mut client, "t", 100, 200).await;
    explained(&browser, "upload", "open transaction at offset 0").await;
    let found = browser.ok("search", search(json!({}))).await;
    assert_eq!(
        json!([found["records"], found["unstable_offsets"]]),
        json!([[], 101])
    );
    producer.abort_transaction().await.unwrap();
    explained(&browser, "local_deletion", "Only the active segment").await;
    assert_eq!(
        values(&browser.ok("search", search(json!({}))).await),
        written
    );
    assert_eq!(
        values(
            &browser
                .ok(
                    "search",
                    search(json!({"isolation": "read_uncommitted", "limit": 1}))
                )
                .await
        ),
        ["aborted"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn destructive_actions_do_not_guess() {
    let broker =
        TestBroker::start_tiered(&[("strandline.remote.restore.point.interval.ms", "3600000")])
            .await;
    let (browser, topic) = (Browser::at(broker.http_address()), json!({"topic": "t"}));
    browser.ok("take_restore_point", json!({})).await;
    browser
        .ok("create_topic", json!({"topic": "t", "partitions": 2}))
        .await;
    browser
        .fails(
            "produce",
            json!({"topic": "t", "key": "Nw==", "value": null}),
            "needs the partition",
        )
        .await;
    browser
        .ok(
            "produce",
            json!({"topic": "t", "key": "Nw==", "value": null, "partition": 0}),
        )
        .await;
    assert_eq!(
        browser.ok("preview_deletion", topic.clone()).await["saved_at_ms"],
        Value::Null
    );
    let point = browser.ok("take_restore_point", json!({})).await;
    assert_eq!(
        browser.ok("preview_deletion", topic).await["saved_at_ms"],
        point["time_ms"]
    );

    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    strandline_client::commit_offsets(&cluster, "g", ("", -1), &[(("t".into(), 0), 9999)].into())
        .await
        .unwrap();
    let preview = browser
        .ok(
            "preview_reset",
            json!({"group": "g", "topic": "t", "to": "latest"}),
        )
        .await;
    assert_eq!(
        preview["changes"][0],
        json!({"partition": 0, "before": 9999, "after": 1, "shift": 0})
    );
}
