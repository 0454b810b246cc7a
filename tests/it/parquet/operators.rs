//! The checks of the settings, and the forecast of the size.

use strandline_tiering::cost::{CostReport, WhatIf};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_would_have_no_effect_is_rejected_with_what_it_needs() {
    let mut broker = start(&[]).await;
    let mut client = broker.client().await;
    for (configs, needed) in [
        (vec![PARQUET], "remote.storage.enable=true"),
        (vec![TIERED[0], JSON], "strandline.remote.format=parquet"),
        (vec![TIERED[0], (FORMAT, "orc")], "segment, parquet"),
    ] {
        let error = client.create_topic("t", 1, &configs).await.unwrap_err();
        assert!(error.to_string().contains(needed), "{error}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_if_predicts_the_size_in_both_directions() {
    let mut broker = start(&[]).await;
    let configs = [TIERED[0], ("internal.segment.bytes", "1000000"), TIERED[2]];
    filled(&broker, "t", &configs, 0).await;
    let mut client = broker.client().await;
    for first in (0..30_000).step_by(100) {
        let records = Vec::from_iter((first..first + 100).map(varied));
        client
            .produce("t", 0, Compression::None, &records)
            .await
            .unwrap();
    }
    set(&broker, TOPIC_RESOURCE, "t", &PROMPT[1..3]).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 30_000).await;
    for format in [PARQUET, SEGMENT] {
        let page = broker.http_get("/tier/usage?sample=true&topic=t").await;
        let what_if = WhatIf::from_pairs(&format!("{FORMAT}={}", format.1)).unwrap();
        let measured = serde_json::from_str(&page).unwrap();
        let report = CostReport::compute(&measured, Some("t"), what_if).unwrap();
        set(&broker, TOPIC_RESOURCE, "t", &[format]).await;
        converted(&broker, format).await;
        let files = objects(&broker, "log")
            .into_iter()
            .flat_map(std::fs::metadata);
        let stored: u64 = files.map(|file| file.len()).sum();
        let share = report.topics[0].remote_bytes as f64 / stored as f64;
        assert!((0.85..1.15).contains(&share), "{format:?}: {share}");
        assert_eq!(report.format_notes.len(), 1);
        if format == PARQUET {
            rows(&broker.http_address(), "t", 30_000).await;
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_tells_a_table_that_is_behind_and_a_conversion_that_is_paused() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &QUICK_TABLES).await;
    filled(&broker, "t", &TABLE, 0).await;
    let http = broker.http_address();
    let status = async || request(&http, "GET /tier/tables", "").await.1[0].take();
    eventually("the table is written", || async {
        status().await["table"]["rows"].as_u64()
    })
    .await;
    s3.inject(
        "PUT",
        "/tables/",
        u32::MAX,
        strandline_tests::Fault::SlowDown,
    );
    produce(&mut broker.client().await, "t", 1000, 200).await;
    eventually("the table is behind", || async {
        status().await["behind_since_ms"].as_i64()
    })
    .await;
    s3.heal();
    eventually("the table is complete", || complete_table(&http, "t", 990)).await;
    assert_eq!(status().await["behind_since_ms"], Value::Null);

    let paused = [
        ("remote.log.copy.disable", "true"),
        ("local.retention.bytes", "-2"),
    ];
    set(&broker, TOPIC_RESOURCE, "t", &[paused[0], paused[1], JSON]).await;
    // The conversion of another topic shows that this one has had its chance.
    filled(&broker, "probe", &TIERED, 1000).await;
    set(&broker, TOPIC_RESOURCE, "probe", &[PARQUET]).await;
    eventually("the probe is converted", || {
        complete_table(&http, "probe", 990)
    })
    .await;
    let (_, tables) = request(&http, "GET /tier/tables", "").await;
    assert_eq!(tables[1]["unconverted_segments"], 11, "{tables}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_of_a_conversion_does_not_wait_for_the_next_version_of_the_table() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &QUICK_TABLES).await;
    filled(&broker, "t", &TIERED, 1000).await;
    let http = broker.http_address();
    let status = async || request(&http, "GET /tier/tables", "").await.1[0].take();
    let paused = [
        ("remote.log.copy.disable", "true"),
        ("local.retention.bytes", "-2"),
        PARQUET,
    ];
    set(&broker, TOPIC_RESOURCE, "t", &paused).await;
    let plain_segments = eventually("the table is written", || async {
        status().await["table"]["plain_segments"].as_u64()
    })
    .await;
    assert!(plain_segments > 0);

    let slow_down = strandline_tests::Fault::SlowDown;
    s3.inject("PUT", "/tables/", u32::MAX, slow_down);
    let resumed = [("remote.log.copy.disable", "false")];
    set(&broker, TOPIC_RESOURCE, "t", &resumed).await;
    eventually("only the table has plain segments", || async {
        let status = status().await;
        let is_outdated = status["table"]["plain_segments"] == plain_segments;
        (is_outdated && status["unconverted_segments"] == 0).then_some(())
    })
    .await;
    s3.heal();
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_has_the_rows_of_a_table_whose_check_takes_too_long() {
    let s3 = strandline_tests::S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &QUICK_TABLES).await;
    filled(&broker, "t", &TABLE, 1000).await;
    let http = broker.http_address();
    eventually("the table is complete", || complete_table(&http, "t", 990)).await;
    s3.inject("GET", "list-type", u32::MAX, strandline_tests::Fault::Hang);
    let (_, tables) = request(&http, "GET /tier/tables", "").await;
    let status = &tables[0];
    assert!(
        status["is_unchecked"] == true && status["error"].is_null(),
        "{status}"
    );
    assert!(status["table"]["rows"].as_u64() >= Some(990), "{status}");
    s3.heal();
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_cannot_be_read_keeps_no_other_from_its_check() {
    let s3 = strandline_tests::S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &QUICK_TABLES).await;
    let http = broker.http_address();
    for topic in ["hung", "other"] {
        filled(&broker, topic, &TABLE, 1000).await;
        eventually("the table is complete", || {
            complete_table(&http, topic, 990)
        })
        .await;
    }
    let (_, tables) = request(&http, "GET /tier/tables", "").await;
    let location = tables[0]["location"].as_str().unwrap();
    let folder = location.trim_end_matches('/').rsplit('/').next().unwrap();
    s3.inject("GET", folder, u32::MAX, strandline_tests::Fault::Hang);
    let (_, tables) = request(&http, "GET /tier/tables", "").await;
    assert!(tables[0]["error"].is_string(), "{tables}");
    assert!(
        tables[1]["is_unchecked"] == false && tables[1]["error"].is_null(),
        "{tables}"
    );
    s3.heal();
    broker.stop().await;
}
