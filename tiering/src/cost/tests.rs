use strandline_metadata::config::{BrokerConfig, storage_classes};

use super::*;

const DAY_MS: i64 = 86_400_000;

const GIB: u64 = 1 << 30;

/// 100 GiB a day for 10 days, one of them local, in three replicas.
fn cluster() -> ClusterUsage {
    let settings = CostSettings {
        is_tiered: true,
        expires: true,
        retention_ms: 10 * DAY_MS,
        retention_bytes: -1,
        local_retention_ms: DAY_MS,
        local_retention_bytes: -2,
        segment_ms: DAY_MS,
        segment_bytes: 1_000_000,
        ..CostSettings::default()
    };
    let stored = StoredBytes {
        logs: [(19, (1_000_000, 1000 * GIB))].into(),
        ..StoredBytes::default()
    };
    let topic = TopicUsage {
        topic: "t".into(),
        settings,
        partitions: 1,
        replication_factor: 3,
        local_bytes: 300 * GIB,
        log_bytes: 1000 * GIB,
        stored,
        ingest: (100 * GIB) as f64 / 86_400.0,
        ..TopicUsage::default()
    };
    ClusterUsage {
        prices: PriceSheet::of_broker(&BrokerConfig::default()).unwrap(),
        provider: "s3".into(),
        topics: vec![topic],
        ..ClusterUsage::default()
    }
}

/// The checks take their whole budget, a hundredth of the storage, because the segments are small.
#[track_caller]
fn assert_parts(cluster: &ClusterUsage, what_if: &str, checks: f64, mut expected: [f64; 5]) {
    expected[2] += checks;
    let found = CostReport::new(cluster, None, WhatIf::parse(what_if).unwrap())
        .unwrap()
        .topics[0]
        .dollars
        .parts();
    assert!(
        found
            .iter()
            .zip(expected)
            .all(|(found, expected)| (found - expected).abs() < 0.01),
        "{found:?}"
    );
}

#[test]
fn sizes_follow_the_retention() {
    assert_parts(
        &cluster(),
        "retention.bytes=-1",
        0.23,
        [24.0, 23.0, 0.0, 0.0, 0.0],
    );
    assert_parts(
        &cluster(),
        "retention.ms=1728000000",
        0.46,
        [24.0, 46.0, 0.0, 0.0, 0.0],
    );
    assert_parts(
        &cluster(),
        "local.retention.ms=43200000",
        0.23,
        [12.0, 23.0, 0.0, 0.0, 0.0],
    );
    assert_parts(
        &cluster(),
        "remote.storage.enable=false",
        0.0,
        [240.0, 0.0, 0.0, 0.0, 0.0],
    );
}

#[test]
fn a_class_bills_its_minimum_duration_and_size_and_its_retrievals() {
    let (mut cluster, long) = (
        cluster(),
        "storage.class=STANDARD_IA,retention.ms=5184000000",
    );
    assert_parts(
        &cluster,
        "storage.class=STANDARD_IA",
        0.125,
        [24.0, 37.5, 0.0, 0.0, 0.0],
    );
    assert_parts(&cluster, long, 0.75, [24.0, 75.0, 0.0, 0.0, 0.0]);
    let topic = &mut cluster.topics[0];
    topic.stored.logs = [(16, ((1000 * GIB) >> 16, 1000 * GIB))].into();
    (
        topic.log_traffic.read_bytes,
        topic.log_traffic.puts,
        topic.cross_zone,
    ) = (GIB as f64 / 1000.0, 1.0, GIB as f64 / 1000.0);
    assert_parts(
        &cluster,
        long,
        0.75,
        [24.0, 150.0, 26.28 + 26.28, 0.0, 52.56],
    );
}

#[test]
fn savings_are_sorted_and_a_dearer_class_is_none() {
    let savings = CostReport::new(&cluster(), None, WhatIf::default())
        .unwrap()
        .savings;
    let changes: Vec<_> = savings
        .iter()
        .map(|saving| saving.command.rsplit(' ').next().unwrap())
        .collect();
    assert_eq!(
        changes,
        ["local.retention.ms=3600000", "retention.ms=432000000"]
    );
    let mut busy = cluster();
    busy.topics[0].log_traffic.puts = 10.0;
    assert!(
        CostReport::new(&busy, None, WhatIf::default())
            .unwrap()
            .savings[0]
            .command
            .ends_with("segment.bytes=134217728")
    );
}

#[test]
fn larger_segments_save_nothing_where_the_compaction_lag_rolls_them() {
    let suggests_larger_segments = |max_segment_ms| {
        let mut usage = cluster();
        let topic = &mut usage.topics[0];
        topic.log_traffic.puts = 10.0;
        topic.settings.segment_ms = 100;
        topic.settings.max_segment_ms = max_segment_ms;
        let report = CostReport::new(&usage, None, WhatIf::default()).unwrap();
        let mut savings = report.savings.iter();
        savings.any(|saving| saving.command.contains("segment.ms="))
    };
    assert!(suggests_larger_segments(None));
    assert!(!suggests_larger_segments(Some(100)));
}

#[test]
fn a_segment_size_that_no_topic_accepts_has_no_price() {
    let error = WhatIf::parse("segment.bytes=1048575").unwrap_err();
    assert!(
        error.contains("segment.bytes") && error.contains("1048576"),
        "{error}"
    );
    WhatIf::parse("segment.bytes=1048576").unwrap();
}

#[test]
fn the_compaction_lag_rolls_only_compacted_topics() {
    let roll_ms = |policy| {
        let settings = [
            ("cleanup.policy", policy),
            ("max.compaction.lag.ms", "500"),
            ("segment.ms", "9000"),
        ];
        let overrides =
            settings.map(|(key, value): (&str, &str)| (key.to_owned(), value.to_owned()));
        CostSettings::of(&overrides.into(), &BrokerConfig::default()).roll_ms()
    };
    assert_eq!((roll_ms("compact"), roll_ms("delete")), (500, 9000));
}

#[test]
fn what_if_is_rejected_for_an_internal_topic() {
    let mut usage = cluster();
    usage.topics[0].topic = "__transaction_state".into();
    let what_if = WhatIf::parse("retention.ms=1").unwrap();
    let error = CostReport::new(&usage, Some("__transaction_state"), what_if).unwrap_err();
    assert!(error.contains("internal"), "{error}");
    CostReport::new(&usage, Some("__transaction_state"), WhatIf::default()).unwrap();
}

#[test]
fn many_failed_uploads_are_reported_and_suggest_nothing() {
    let report = |failed_put_requests| {
        let usage = ClusterUsage {
            put_requests: 1000,
            failed_put_requests,
            ..cluster()
        };
        CostReport::new(&usage, None, WhatIf::default()).unwrap()
    };
    assert!(!report(20).has_failing_uploads() && !report(20).savings.is_empty());
    assert!(report(500).has_failing_uploads() && report(500).savings.is_empty());
}

#[test]
fn every_class_has_prices() {
    let mut classes = storage_classes("");
    classes.retain(|class| *class != "STANDARD");
    assert!(cluster().prices.storage_classes.keys().eq(classes));
}

#[test]
fn an_error_names_the_line_or_the_key() {
    let prices = cluster().prices;
    for (text, named) in [
        ("{\n\"nat_hour\": 0,5}", "line 2"),
        ("{\"disk\": 1}", "\"disk\""),
        ("{\"nat_hour\": -1}", "nat_hour"),
        ("{\"date\": \"soon\"}", "date"),
        ("[]", "JSON object"),
        (
            "{\"storage_classes\": {\"Cool\": {\"gb_month\": \"1\"}}}",
            "storage_classes.Cool.gb_month",
        ),
    ] {
        assert!(
            prices
                .with_text(text)
                .unwrap_err()
                .to_string()
                .contains(named),
            "{text}"
        );
    }
    assert_eq!(
        prices.with_text("\u{feff}{\"nat_hour\": 2}").unwrap(),
        PriceSheet {
            nat_hour: 2.0,
            ..prices
        }
    );
    for (text, named) in [
        ("retention.ms=7m", "retention.ms"),
        ("colour=red", "colour"),
        ("retention.ms", "KEY=VALUE"),
        ("retention.ms=1,retention.ms=2", "twice"),
        ("storage.class=GLACIER", "archive"),
    ] {
        assert!(WhatIf::parse(text).unwrap_err().contains(named), "{text}");
    }
}

#[test]
fn an_idle_archive_keeps_its_price_and_its_checks_keep_their_budget() {
    let mut usage = cluster();
    let topic = &mut usage.topics[0];
    topic.ingest = 0.0;
    topic.local_bytes = 0;
    topic.settings.retention_ms = -1;
    topic.settings.local_retention_ms = 0;
    topic.settings.storage_class = Some("GLACIER_IR".into());
    let report = CostReport::new(&usage, None, WhatIf::default()).unwrap();
    let topic = &report.topics[0];
    for dollars in [topic.dollars_per_month, topic.projected_dollars_per_month] {
        assert!((dollars - 4.1).abs() < 0.01, "{topic:?}");
    }
}

#[test]
fn a_new_topic_pays_for_a_month_of_bytes_with_and_without_tiering() {
    let mut usage = cluster();
    let topic = &mut usage.topics[0];
    topic.settings.retention_ms = -1;
    topic.stored = StoredBytes::default();
    topic.local_bytes = 0;
    topic.log_bytes = 0;
    let report = CostReport::new(&usage, None, WhatIf::default()).unwrap();
    let mean_gib = 100.0 * 365.0 / 12.0 / 2.0;
    let topic = &report.topics[0];
    assert!(
        (topic.dollars.remote_storage - mean_gib * 0.023).abs() < 0.01,
        "{topic:?}"
    );
    assert!(
        (topic.dollars_per_month_without_tiering - mean_gib * 3.0 * 0.08).abs() < 0.01,
        "{topic:?}"
    );
}

#[test]
fn each_cloud_has_the_price_of_its_own_default_class() {
    for (url, price) in [("s3://b", 0.023), ("gs://b", 0.02), ("az://b", 0.0184)] {
        let config = BrokerConfig {
            dynamic: [("strandline.remote.store.url".into(), url.into())].into(),
            ..BrokerConfig::default()
        };
        let prices = PriceSheet::of_broker(&config).unwrap();
        assert!((prices.class(None).gb_month - price).abs() < 1e-9, "{url}");
    }
}
