//! From the creation of a link to its promotion or failover.

use strandline_client::{Producer, ProducerOptions};
use strandline_tests::{SharedTier, TestCluster};

use super::*;
use crate::recovery::{ON_REQUEST, lose, take_point};

async fn send_idempotently(bootstrap: &str, text: &str) {
    let cluster = Cluster::new(bootstrap, ClientOptions::default());
    let producer = Producer::new(cluster, ProducerOptions::default(), |_| {});
    producer.send("t", Some(0), &record(text), 0).await.unwrap();
    producer.flush().await;
}

async fn offset_of_group(cluster: &Cluster, expected: i64) {
    eventually(&format!("the group is at {expected}"), || async {
        let offsets = committed(cluster, "g", None).await.ok()?;
        (offsets.values().next()?.offset == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_groups_and_settings_move_and_the_promoted_topic_takes_new_producers() {
    let source = start_source(&[]).await;
    let (from, mut client) = (source.address(), source.client().await);
    filled(&source, "t", &[("retention.ms", "777000000")], 100).await;
    // The first producer id of each cluster is the same.
    send_idempotently(&from, "first id").await;
    for codec in [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        client
            .produce("t", 0, codec, &[record("a"), record("b")])
            .await
            .unwrap();
    }
    let transactional = producer(&from, "p", None).await;
    for text in ["committed", "aborted", "committed"] {
        transactional.begin_transaction().unwrap();
        transactional
            .send("t", Some(0), &record(text), 0)
            .await
            .unwrap();
        transactional.flush().await;
        match text {
            "aborted" => transactional.abort_transaction().await.unwrap(),
            _ => transactional.commit_transaction().await.unwrap(),
        }
    }
    wait_for_offset(&source, "t", LATEST, 115).await;
    produce(&mut client, "t", 10, 20).await;
    delete_records(&mut Connection::open(&from).await.unwrap(), "t", 0, 25).await;
    let old = Cluster::new(&from, ClientOptions::default());
    let commit = async |offset| {
        commit_offsets(&old, "g", ("", -1), &[(("t".into(), 0), offset)].into())
            .await
            .unwrap();
    };
    commit(60).await;

    let target = TestBroker::start(&[(SERVERS, &from)]).await;
    let (to, http) = (target.address(), target.http_address());
    let plan = post(&target, &format!("{CREATE}&dry_run=true")).await;
    let planned = &plan["topics"][0];
    assert_eq!(
        json!([
            planned["topic"],
            planned["offsets"],
            planned["problem"],
            plan["groups"]
        ]),
        json!(["t", 100, null, ["g"]])
    );
    assert!(planned["bytes"].as_i64() > Some(20_000));
    rejects(&target, "GET /links?name=old", "does not exist").await;
    post(&target, CREATE).await;
    becomes_equal(&from, &to, "t").await;
    let new = Cluster::new(&to, ClientOptions::default());
    offset_of_group(&new, 60).await;
    let verified =
        json!([{"topic": "t", "equal_records": 100, "uncompared_offsets": 0, "faults": []}]);
    assert_eq!(post(&target, "/links/verify?name=old").await, verified);

    let rejected = target
        .client()
        .await
        .produce("t", 0, Compression::None, &[record("x")])
        .await;
    assert!(
        rejected
            .unwrap_err()
            .to_string()
            .contains("read-only mirror")
    );
    assert!(!run_tool(&to, "kafka-topics", "--alter --topic t --partitions 3").await);
    rejects(&target, "DELETE /links?name=old", "t is still a mirror").await;

    act(&target, "pause").await;
    // An override counts even if it has the source's value.
    set(
        &target,
        TOPIC_RESOURCE,
        "t",
        &[("max.message.bytes", "1048588")],
    )
    .await;
    set(
        &source,
        TOPIC_RESOURCE,
        "t",
        &[
            ("retention.ms", "888000000"),
            ("max.message.bytes", "2000000"),
            ("segment.bytes", "77000000"),
        ],
    )
    .await;
    assert!(run_tool(&from, "kafka-topics", "--alter --topic t --partitions 2").await);
    filled(&source, "u", &[], 10).await;
    shows(&http, "/problems", "u matches, but is not copied").await;
    shows(&http, "/problems", "the source has t-1").await;
    assert_eq!(
        post(&target, "/links/verify?name=old&topic=t").await[0]["faults"],
        json!(["the source has more partitions"])
    );
    act(&target, "resume").await;
    becomes_equal(&from, &to, "u").await;
    shows(&http, "/mirrors/0/partitions", "2").await;
    let browser = crate::console::Browser::at(http.clone());
    // Settings are compared less often than partitions.
    let settings = eventually("the mirror has the source's new settings", || async {
        let settings = browser.ok("describe_settings", json!({"topic": "t"})).await;
        let has_arrived = settings.to_string().contains(r#""value":"77000000""#);
        has_arrived.then_some(settings)
    })
    .await;
    let value = |key: &str| {
        settings["settings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|one| one["name"] == key)
            .unwrap()["value"]
            .clone()
    };
    assert_eq!(
        [value("retention.ms"), value("max.message.bytes")],
        ["-1", "1048588"]
    );
    browser
        .until(
            "list_links",
            json!({}),
            "/links/0/groups/0/state",
            json!("exact"),
        )
        .await;

    assert!(
        run_tool(
            &to,
            "kafka-configs",
            "--alter --topic t --delete-config max.message.bytes"
        )
        .await
    );
    let settings = browser.ok("describe_settings", json!({"topic": "t"})).await;
    assert!(settings.to_string().contains(r#""value":"2000000""#));

    act(&target, "promote").await;
    shows(&http, "/promotion_obstacle", "no records for 5 s").await;
    produce(&mut client, "t", 10, 20).await;
    shows(
        &http,
        "/mirrors/0/cancellation",
        "producers still write to t-0",
    )
    .await;
    commit(130).await;
    act(&target, "promote").await;
    shows(&http, "/mirrors/1/state", "promoted").await;
    offset_of_group(&new, 130).await;
    let settings = browser.ok("describe_settings", json!({"topic": "t"})).await;
    assert!(settings.to_string().contains(r#""value":"888000000""#));
    becomes_equal(&from, &to, "t").await;

    send_idempotently(&to, "new").await;
    let last = consume(&to, "t", true).await.unwrap().pop().unwrap();
    assert_eq!((last.offset, last.value), (135, Some("new".into())));
    assert_eq!(
        post(&target, "/links/verify?name=old&topic=t").await[0]["equal_records"],
        110
    );
    produce(&mut client, "t", 10, 20).await;
    shows(
        &http,
        "/problems",
        "t-0 has got records at the source since its promotion at offset 135",
    )
    .await;
    assert!(
        target
            .http_get("/metrics")
            .await
            .contains("\nstrandline_link_problems 1\n")
    );
    assert_eq!(
        request(&http, "DELETE /links?name=old", "").await,
        (200, json!([]))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_holds_a_promotion_back_and_a_failover_aborts_it() {
    let mut source = start_source(&[]).await;
    filled(&source, "t", &[], 0).await;
    send_idempotently(&source.address(), "before").await;
    let open = producer(&source.address(), "p", None).await;
    open.begin_transaction().unwrap();
    open.send("t", Some(0), &record("open"), 0).await.unwrap();
    open.flush().await;
    let mut target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 2).await;
    // A new leader inherits the transaction, which no coordinator here knows.
    target.kill().await;
    target.resume().await;
    act(&target, "promote").await;
    shows(
        &target.http_address(),
        "/promotion_obstacle",
        "open transaction from offset 1",
    )
    .await;
    source.stop().await;
    shows(
        &target.http_address(),
        "/problems",
        "the source cannot be read",
    )
    .await;
    assert_eq!(offset_of(&target, "t", LATEST).await, 2);
    act(&target, "failover").await;
    wait_for_offset(&target, "t", LATEST, 3).await;
    send_idempotently(&target.address(), "after").await;
    assert_eq!(
        committed_values(&target.address(), "t", 0).await,
        ["before", "after"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replicated_mirror_continues_under_each_leader_and_after_a_restart_of_its_source() {
    let mut source = start_source(&[]).await;
    let from = source.address();
    filled(&source, "t", &[], 300).await;
    let tier = SharedTier::default();
    let mut target = TestCluster::start(3, &tier.properties(&[(SERVERS, &from)])).await;
    let create = format!("POST {CREATE}&replication_factor=3");
    assert_eq!(request(&target.http_address(2), &create, "").await.0, 200);
    shows(&target.http_address(1), "/mirrors/0/state", "active").await;
    for round in 0..3 {
        let leader = target.wait_until_in_sync("t").await;
        produce(&mut source.client().await, "t", 200, 200).await;
        target.stop(leader).await;
        if round == 1 {
            source.kill().await;
            source.resume().await;
            offset_of(&source, "t", LATEST).await;
        }
        produce(&mut source.client().await, "t", 100, 200).await;
        becomes_equal(&from, &target.bootstrap(), "t").await;
        target.resume(leader).await;
    }
    for id in target.ids() {
        shows(&target.http_address(id), "/mirrors/0", r#""offsets":1200"#).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_keeps_what_its_source_deletes_and_is_restored_paused() {
    let source = start_source(&[]).await;
    let mut written = filled(&source, "t", &[("retention.bytes", "100000")], 1000).await;
    let mut target = TestBroker::start_tiered(&[(SERVERS, &source.address()), ON_REQUEST]).await;
    let settings =
        r#"{"retention.ms":"365d","internal.segment.bytes":"20000","local.retention.bytes":"1"}"#;
    post(
        &target,
        &format!("{CREATE}&settings={}", settings.replace('"', "%22")),
    )
    .await;
    wait_for_offset(&target, "t", EARLIEST_LOCAL, 900).await;
    delete_records(
        &mut Connection::open(&source.address()).await.unwrap(),
        "t",
        0,
        995,
    )
    .await;
    written.extend(produce(&mut source.client().await, "t", 50, 200).await);
    wait_for_offset(&target, "t", LATEST, 1050).await;
    take_point(&target.http_address()).await;
    lose(&mut target).await;
    written.extend(produce(&mut source.client().await, "t", 50, 200).await);
    crate::server::restore::run(&target.settings(), |_| {})
        .await
        .unwrap();
    target.resume().await;
    shows(&target.http_address(), "/mirrors/0/state", "paused").await;
    assert_eq!(offset_of(&target, "t", LATEST).await, 1050);
    act(&target, "resume").await;
    wait_for_offset(&target, "t", LATEST, 1100).await;
    assert!(values_of(&target, "t").await == written);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gaps_of_a_compacted_source_stay() {
    let source = start_source(&[("log.cleaner.backoff.ms", "50")]).await;
    let compact = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "1000"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    filled(&source, "t", &compact, 0).await;
    let mut client = source.client().await;
    for number in 0..200 {
        let keyed = |key: usize| RecordToWrite {
            key: Some(key.to_string().into()),
            ..record(&number.to_string())
        };
        let batch = [
            keyed(number % 7),
            keyed(if number % 30 == 0 { 100 + number } else { 7 }),
        ];
        client
            .produce("t", 0, Compression::None, &batch)
            .await
            .unwrap();
    }
    let from = source.address();
    eventually("the source is compacted", || async {
        (consume(&from, "t", false).await?.len() < 45).then_some(())
    })
    .await;
    let target = TestBroker::start(&[(SERVERS, &from)]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 400).await;
    let copied = consume(&target.address(), "t", false).await.unwrap();
    assert!(
        copied.len() < 45
            && consume(&from, "t", false)
                .await
                .unwrap()
                .iter()
                .all(|record| copied.contains(record))
    );
    assert_eq!(
        post(&target, "/links/verify?name=old").await[0]["faults"],
        json!([])
    );
}
