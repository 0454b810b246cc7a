//! The requests of readers, storage classes, and the usage report beside the store's own counts.

use std::time::Duration;

use strandline_tests::{Fault, SharedTier, TestCluster};
use strandline_tiering::cost::{CostReport, WhatIf};

use crate::recovery::{filled, wait_for_offset};
use crate::*;

const CLASS: &str = "strandline.remote.storage.class";

fn report(page: &str) -> CostReport {
    CostReport::new(
        &serde_json::from_str(page).unwrap(),
        None,
        WhatIf::default(),
    )
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_look_up_is_one_get_and_a_scan_takes_large_ranges_even_if_one_breaks() {
    for fault in [None, Some(Fault::TruncateBody)] {
        let s3 = S3Server::start().await;
        let mut broker = TestBroker::start_on_s3(
            &s3.endpoint(),
            &[("strandline.remote.chunk.bytes", "262144")],
        )
        .await;
        let mut client = broker.client().await;
        client.create_topic("t", 1, &LARGE_SEGMENTS).await.unwrap();
        let values = produce(&mut client, "t", 6000, 5000).await;
        wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1).await;
        while client
            .fetch("t", 0, 0, 100_000, Duration::ZERO)
            .await
            .unwrap()
            .is_empty()
        {}
        assert_eq!(s3.count("GET", ".log"), 1);
        fault
            .into_iter()
            .for_each(|fault| s3.inject("GET", ".log", 2, fault));
        assert!(read_all(&mut client, "t", 0).await == values);
        assert!(
            s3.count("GET", ".log") <= 10,
            "{} GETs for 107 chunks",
            s3.count("GET", ".log")
        );
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_objects_have_the_class_of_their_topic_and_the_report_has_the_stores_counts() {
    let s3 = S3Server::start().await;
    let (mut broker, mut client) = tiered_on(
        &s3,
        &[&LARGE_SEGMENTS[..], &[(CLASS, "glacier_ir")]].concat(),
    )
    .await;
    for class in ["GLACIER", "DEEP_ARCHIVE", "Cool", "cheap"] {
        assert!(
            client
                .create_topic("u", 1, &[(CLASS, class)])
                .await
                .unwrap_err()
                .to_string()
                .contains(CLASS)
        );
    }
    produce(&mut client, "t", 300, 100_000).await;
    filled(
        &broker,
        "u",
        &[&TIERED[..], &[(CLASS, "STANDARD_IA")]].concat(),
        1000,
    )
    .await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1).await;
    offloaded(&mut client, "u").await;
    read_all(&mut client, "u", 0).await;
    assert_eq!(
        s3.storage_classes(),
        [("GLACIER_IR".into(), 1), ("STANDARD_IA".into(), 11)].into()
    );

    let report = report(&broker.http_get("/tier/usage").await);
    let stored: usize = s3
        .keys()
        .iter()
        .filter(|key| key.contains("segments/"))
        .map(|key| s3.object(key).unwrap().len())
        .sum();
    assert_eq!(
        (report.bucket_bytes, report.partial),
        (stored as u64, false)
    );
    let billed = s3
        .requests()
        .iter()
        .filter(|(method, path)| method != "DELETE" && !path.contains("?delete"))
        .count();
    assert!(
        (report.put_requests + report.get_requests).abs_diff(billed as u64) <= 2,
        "{billed}: {report:?}"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_reports_the_cluster_and_names_one_that_is_down() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start_in_racks(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    produce(&mut cluster.client(leader).await, "t", 100, 1000).await;
    let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let whole = report(&cluster.http_get(other, "/tier/usage").await);
    assert!(
        !whole.partial
            && whole.topics[0].local_bytes > 300_000
            && whole.topics[0].dollars.cross_zone > 0.0,
        "{whole:?}"
    );
    cluster.stop(leader).await;
    let partial = report(&cluster.http_get(other, "/tier/usage").await);
    assert!(
        partial.partial && partial.missing[0].starts_with(&format!("broker {leader}")),
        "{partial:?}"
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_budget_of_the_checks_follows_the_prices_and_its_setting() {
    let prices = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&prices, r#"{"bucket_gb_month": 1e9}"#).unwrap();
    let mut broker = TestBroker::start_tiered(&[(
        "strandline.cost.prices.file",
        prices.path().to_str().unwrap(),
    )])
    .await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    for percent in [1.0, 50.0] {
        let setting = [(
            "strandline.remote.scrub.budget.percent",
            &*percent.to_string(),
        )];
        crate::replica::compaction_settings::set(&broker, 4, "", &setting).await;
        eventually("the budget is that share of the storage", || async {
            let status: serde_json::Value =
                serde_json::from_str(&broker.http_get("/cluster/tier").await).unwrap();
            let storage =
                status["partitions"][0]["remote_bytes"].as_f64()? / f64::from(1 << 30) * 1e9;
            let budget = status["scrub"]["schedule"]["budget_dollars_per_month"].as_f64()?;
            ((budget / storage * 100.0 - percent).abs() < 0.01).then_some(())
        })
        .await;
    }
    broker.stop().await;
}
