//! An undelete has the records up to the deletion, or names those that it may lack.

use std::path::Path;

use strandline_tests::{Fault, SharedTier, TestCluster, numbered};

use super::*;
use crate::remote::compaction::{COMPACT, becomes, read, write};

fn kept_logs(node: &Path) -> usize {
    let names = fs::read_dir(node.join("log")).unwrap().flatten();
    names
        .filter(|entry| entry.file_name().to_string_lossy().ends_with("-stray"))
        .count()
}

async fn undelete(cluster: &TestCluster, query: &str) -> Value {
    let line = format!("POST /tier/undelete?{query}");
    let (status, report) = request(&cluster.http_address(cluster.any()), &line, "").await;
    assert_eq!(status, 200, "{report}");
    report
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_since_the_last_restore_point_come_back() {
    let long_name = "n".repeat(249);
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    for (topic, configs) in [("tiered", &TIERED[..]), (&long_name, &[])] {
        let mut values = filled(&broker, topic, configs, 10).await;
        take_point(&broker.http_address()).await;
        values.extend(produce(&mut broker.client().await, topic, 990, 200).await);
        if topic == "tiered" {
            offloaded(&mut broker.client().await, topic).await;
        }
        delete_topic(&broker.address(), topic).await;
        filled(&broker, topic, &[], 3).await;
        broker.kill().await;
        serve(&mut broker, topic).await;
        let report = post(&broker, &format!("/tier/undelete?topic={topic}&to=u")).await;
        assert_eq!(
            report["incomplete_partitions"],
            serde_json::json!([]),
            "{report}"
        );
        assert!(values_of(&broker, "u").await == values);
        delete_topic(&broker.address(), "u").await;
    }
    take_point(&broker.http_address()).await;
    eventually("the logs are removed", || async {
        (kept_logs(broker.path()) == 0).then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_can_undelete_a_topic_that_it_does_not_have() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    filled(&broker, "other", &[], 1).await;
    take_point(&broker.http_address()).await;
    let values = filled(&broker, "t", &[], 100).await;
    delete_topic(&broker.address(), "t").await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    assert_eq!(
        run(&broker.settings(), |_| {}).await.unwrap().topics.len(),
        1
    );
    serve(&mut broker, "other").await;
    finish(&broker).await;
    post(&broker, "/tier/undelete?topic=t").await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_supplies_the_log_of_a_leader_that_is_down() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&[ON_REQUEST])).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    numbered::send(&cluster, "t", 0..10).await;
    take_point(&cluster.http_address(1)).await;
    numbered::send(&cluster, "t", 10..50).await;
    delete_topic(&cluster.address(leader), "t").await;
    cluster.stop(leader).await;
    next_point(&cluster).await;
    let report = undelete(&cluster, "topic=t").await;
    assert_eq!(report["warnings"], serde_json::json!([]));
    assert_eq!(
        numbered::read(&cluster, "t").await,
        numbered::expected(0..50)
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_range_of_a_replica_that_is_down_is_named_and_comes_with_the_replica() {
    let tier = SharedTier::default();
    let properties = tier.properties(&[ON_REQUEST, ("default.replication.factor", "1")]);
    let mut cluster = TestCluster::start(3, &properties).await;
    cluster
        .client(1)
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    numbered::send(&cluster, "t", 0..10).await;
    take_point(&cluster.http_address(1)).await;
    numbered::send(&cluster, "t", 10..50).await;
    let leader = cluster.partition("t", 0).await.unwrap().leader;
    cluster.stop(leader).await;
    delete_topic(&cluster.address(cluster.any()), "t").await;
    assert_eq!(next_point(&cluster).await["complete"], true);
    let address = cluster.http_address(cluster.any());
    let (_, refusal) = request(&address, "POST /tier/undelete?topic=t", "").await;
    let reason = refusal["reason"].as_str().unwrap();
    assert!(reason.contains("t-0 from offset 10"), "{reason}");
    let point = next_point(&cluster).await["id"].take();
    let report = undelete(&cluster, &format!("topic=t&to=short&point={point}")).await;
    assert!(
        report["warnings"]
            .to_string()
            .contains("t-0 from offset 10"),
        "{report}"
    );
    assert_eq!(
        numbered::read(&cluster, "short").await,
        numbered::expected(0..10)
    );
    cluster.resume(leader).await;
    eventually("the replica has supplied its log", || async {
        next_point(&cluster).await;
        (kept_logs(cluster.path(leader)) == 0).then_some(())
    })
    .await;
    undelete(&cluster, "topic=t").await;
    assert_eq!(
        numbered::read(&cluster, "t").await,
        numbered::expected(0..50)
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_several_deleted_topics_of_one_name_comes_back() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    take_point(&broker.http_address()).await;
    let first = filled(&broker, "t", &[], 90).await;
    delete_topic(&broker.address(), "t").await;
    let second = filled(&broker, "t", &[], 3).await;
    delete_topic(&broker.address(), "t").await;
    let report = post(&broker, "/tier/undelete?topic=t").await;
    assert_eq!(values_of(&broker, "t").await, second);
    let warning = report["warnings"][0].as_str().unwrap();
    let (_, id) = warning.split_once("--topic-id=").unwrap();
    post(
        &broker,
        &format!("/tier/undelete?topic=t&to=u&topic_id={id}"),
    )
    .await;
    assert!(values_of(&broker, "u").await == first);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_compaction_has_erased_stay_erased() {
    let mut broker =
        TestBroker::start_tiered(&[ON_REQUEST, ("log.cleaner.backoff.ms", "20")]).await;
    take_point(&broker.http_address()).await;
    for policy in ["compact", "delete"] {
        filled(&broker, policy, &COMPACT[..1], 0).await;
        write(&broker, policy, &["gone=1", "kept=1"]).await;
        take_point(&broker.http_address()).await;
        write(&broker, policy, &["gone", "last=1"]).await;
        set(&broker, TOPIC_RESOURCE, policy, &COMPACT).await;
        becomes(&broker, policy, &["kept=1", "last=1"]).await;
        let configs = [
            ("cleanup.policy", policy),
            ("max.compaction.lag.ms", "3600000000"),
        ];
        set(&broker, TOPIC_RESOURCE, policy, &configs).await;
        delete_topic(&broker.address(), policy).await;
        post(&broker, &format!("/tier/undelete?topic={policy}")).await;
        assert_eq!(read(&broker, policy).await.unwrap(), ["kept=1", "last=1"]);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_fails_while_the_store_takes_no_upload_and_then_has_all_records() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let mut values = filled(&broker, "t", &[], 10).await;
    take_point(&broker.http_address()).await;
    values.extend(produce(&mut broker.client().await, "t", 90, 200).await);
    s3.inject("PUT", "", u32::MAX, Fault::Error(400, "RequestTimeout"));
    delete_topic(&broker.address(), "t").await;
    let (status, error) = request(&broker.http_address(), "POST /tier/undelete?topic=t", "").await;
    assert!(
        status != 200 && error.to_string().contains("Try again"),
        "{error}"
    );
    s3.heal();
    take_point(&broker.http_address()).await;
    post(&broker, "/tier/undelete?topic=t").await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_topic_of_the_name_does_not_stand_in_for_one_whose_bundle_is_lost() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    take_point(&broker.http_address()).await;
    let mut earlier = Vec::new();
    for count in [5, 3] {
        earlier = listed(&broker, "bundles");
        filled(&broker, "t", &[], count).await;
        delete_topic(&broker.address(), "t").await;
        take_point(&broker.http_address()).await;
    }
    for bundle in listed(&broker, "bundles") {
        if !earlier.contains(&bundle) {
            fs::remove_file(bundle).unwrap();
        }
    }
    let (status, error) = request(&broker.http_address(), "POST /tier/undelete?topic=t", "").await;
    assert!(
        status != 200 && error.to_string().contains("--topic-id="),
        "{error}"
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reads_of_an_undelete_do_not_grow_with_earlier_deletions() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let old = filled(&broker, "old", &[], 7).await;
    let replaced = filled(&broker, "replaced", &[], 5).await;
    take_point(&broker.http_address()).await;
    delete_topic(&broker.address(), "replaced").await;
    for _ in 0..20 {
        filled(&broker, "other", &[], 0).await;
        delete_topic(&broker.address(), "other").await;
        take_point(&broker.http_address()).await;
    }
    let young = filled(&broker, "replaced", &[], 3).await;
    let mut warnings = Vec::new();
    for (topic, values, points) in [("old", old, 3), ("replaced", young, 8)] {
        delete_topic(&broker.address(), topic).await;
        take_point(&broker.http_address()).await;
        // The topic counts as saved before this one begins, so the undelete takes no further one.
        take_point(&broker.http_address()).await;
        let before = s3.count("GET", ".complete");
        warnings
            .push(post(&broker, &format!("/tier/undelete?topic={topic}")).await["warnings"].take());
        // The leader reads the source's restore point too.
        assert_eq!(s3.count("GET", ".complete") - before, points + 1, "{topic}");
        assert!(values_of(&broker, topic).await == values);
    }
    assert_eq!(warnings[0], serde_json::json!([]));
    let [skipped, earlier] = [0, 1].map(|index| warnings[1][index].as_str().unwrap());
    assert!(skipped.contains("not all searched"), "{skipped}");
    let (_, id) = earlier.split_once("--topic-id=").unwrap();
    post(
        &broker,
        &format!("/tier/undelete?topic=replaced&to=u&topic_id={id}"),
    )
    .await;
    assert!(values_of(&broker, "u").await == replaced);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_of_stray_directories_spares_the_log_of_a_deleted_topic() {
    let mut broker = TestBroker::start_tiered(&[
        ON_REQUEST,
        ("strandline.stray.retention.ms", "0"),
        ("log.retention.check.interval.ms", "1"),
    ])
    .await;
    filled(&broker, "other", &[], 1).await;
    take_point(&broker.http_address()).await;
    let values = filled(&broker, "t", &[], 50).await;
    delete_topic(&broker.address(), "t").await;
    eventually("the log is set aside", || async {
        (kept_logs(broker.path()) == 1).then_some(())
    })
    .await;
    let expired = broker.path().join("log/unknown-0.1-stray");
    fs::create_dir(&expired).unwrap();
    eventually("retention has run", || async {
        (!expired.exists()).then_some(())
    })
    .await;
    assert_eq!(kept_logs(broker.path()), 1);
    broker.kill().await;
    serve(&mut broker, "other").await;
    post(&broker, "/tier/undelete?topic=t").await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

/// Deletes a topic `t` twice. Returns the records of both, and the ending of the key of the only
/// restore point that has the second.
async fn deleted_twice(broker: &TestBroker, s3: &S3Server) -> ([Vec<Bytes>; 2], String) {
    take_point(&broker.http_address()).await;
    let mut values = [Vec::new(), Vec::new()];
    for (values, count) in values.iter_mut().zip([5, 3]) {
        *values = filled(broker, "t", &[], count).await;
        delete_topic(&broker.address(), "t").await;
        take_point(&broker.http_address()).await;
    }
    let keys = s3.keys().into_iter();
    let newest = keys.filter(|key| key.ends_with(".complete")).max().unwrap();
    (values, newest.rsplit('/').next().unwrap().to_owned())
}

/// The reason for which an undelete of `t` fails.
async fn refusal(broker: &TestBroker) -> String {
    let (status, body) = request(&broker.http_address(), "POST /tier/undelete?topic=t", "").await;
    assert_ne!(status, 200, "{body}");
    body["reason"].as_str().unwrap().to_owned()
}

/// Undeletes the first topic that a message names, as `u`, and returns its records.
async fn named_topic(broker: &TestBroker, message: &str) -> Vec<Bytes> {
    let (_, rest) = message.split_once("--topic-id=").unwrap();
    let id = rest.split(';').next().unwrap();
    let path = format!("/tier/undelete?topic=t&to=u&topic_id={id}");
    post(broker, &path).await;
    values_of(broker, "u").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_topic_of_the_name_does_not_stand_in_for_one_whose_restore_point_is_lost() {
    for lose in [S3Server::remove, S3Server::corrupt] {
        let s3 = S3Server::start().await;
        let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
        let ([first, _], newest) = deleted_twice(&broker, &s3).await;
        lose(&s3, &newest);
        let reason = refusal(&broker).await;
        assert!(reason.contains(&newest), "{reason}");
        assert_eq!(named_topic(&broker, &reason).await, first);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_still_knows_of_a_lost_restore_point_after_a_repair() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let ([first, _], newest) = deleted_twice(&broker, &s3).await;
    s3.corrupt(&newest);
    let faults = super::scrub::scrub(&broker, "POST").await.faults;
    assert!(faults.len() == 1 && faults[0].dropped && faults[0].repaired_from.is_none());
    // Expiries follow the interval. Each lists the tail bundles when it has dealt with the restore points.
    set(&broker, BROKER_RESOURCE, "", &[(INTERVAL, "100")]).await;
    eventually("the corrupt object is deleted", || async {
        (!s3.keys().iter().any(|key| key.ends_with(&newest))).then_some(())
    })
    .await;
    let listings = || {
        let requests = s3.requests().into_iter();
        requests
            .filter(|(_, one)| one.contains("bundles%2F"))
            .count()
    };
    let before = listings();
    eventually("the expiry has ended", || async {
        (listings() > before).then_some(())
    })
    .await;
    let reason = refusal(&broker).await;
    assert_eq!(named_topic(&broker, &reason).await, first);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_still_knows_of_a_lost_restore_point_after_a_restore() {
    for is_dropped in [false, true] {
        let s3 = S3Server::start().await;
        let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
        filled(&broker, "other", &[], 1).await;
        let ([first, _], _) = deleted_twice(&broker, &s3).await;
        let before = s3.keys();
        // The second topic counts as saved before this one begins.
        take_point(&broker.http_address()).await;
        let points = before.iter().filter(|key| key.ends_with(".complete"));
        s3.remove(points.max().unwrap().rsplit('/').next().unwrap());
        if is_dropped {
            assert!(super::scrub::scrub(&broker, "POST").await.faults[0].dropped);
            take_point(&broker.http_address()).await;
        }
        lose(&mut broker).await;
        run(&broker.settings(), |_| {}).await.unwrap();
        serve(&mut broker, "other").await;
        finish(&broker).await;
        let reason = refusal(&broker).await;
        assert!(reason.contains("is lost"), "{reason}");
        assert_eq!(named_topic(&broker, &reason).await, first);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_topic_of_the_name_does_not_stand_in_for_one_that_has_opted_out() {
    let opted_out = ("strandline.remote.restore.point.enable", "false");
    let configs = [TIERED[0], TIERED[1], TIERED[2], opted_out];
    for is_in_point in [false, true] {
        let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
        take_point(&broker.http_address()).await;
        let first = filled(&broker, "t", &[], 5).await;
        delete_topic(&broker.address(), "t").await;
        take_point(&broker.http_address()).await;
        let second = filled(&broker, "t", &configs, 1000).await;
        assert_eq!(offloaded(&mut broker.client().await, "t").await, 990);
        if is_in_point {
            take_point(&broker.http_address()).await;
        }
        delete_topic(&broker.address(), "t").await;
        let report = post(&broker, "/tier/undelete?topic=t").await;
        assert!(offset_of(&broker, "t", LATEST).await >= 990, "{report}");
        let mut client = broker.client().await;
        // A gap may follow the remote segments.
        let mut values = Vec::new();
        while values.len() < 990 {
            let wait = std::time::Duration::from_millis(500);
            let offset = values.len() as i64;
            let records = client.fetch("t", 0, offset, 100_000, wait).await.unwrap();
            values.extend(records.into_iter().map(|record| record.value.unwrap()));
        }
        assert!(values == second[..990]);
        let warnings = report["warnings"].to_string();
        assert!(warnings.contains("only its remote segments"), "{warnings}");
        let earlier = report["warnings"][0].as_str().unwrap();
        assert_eq!(named_topic(&broker, earlier).await, first);
        eventually("the logs are removed", || async {
            (kept_logs(broker.path()) == 0).then_some(())
        })
        .await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_fails_while_the_store_does_not_return_the_last_topic() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let ([_, second], newest) = deleted_twice(&broker, &s3).await;
    for object in [&newest[..], "/bundles/"] {
        s3.inject("GET", object, u32::MAX, Fault::Forbidden);
        let reason = refusal(&broker).await;
        assert!(reason.contains("AccessDenied"), "{reason}");
        s3.heal();
    }
    post(&broker, "/tier/undelete?topic=t").await;
    assert_eq!(values_of(&broker, "t").await, second);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_topic_of_the_name_does_not_stand_in_for_one_whose_base_is_lost() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    take_point(&broker.http_address()).await;
    let first = filled(&broker, "t", &[], 5).await;
    delete_topic(&broker.address(), "t").await;
    take_point(&broker.http_address()).await;
    filled(&broker, "many", &TINY_SEGMENTS[..2], 600).await;
    wait_for_offset(&broker, "many", LATEST_TIERED, 589).await;
    let copies = eventually("a restore point has a base", || async {
        take_point(&broker.http_address()).await;
        let bundles = listed(&broker, "bundles");
        let contents: Vec<_> = bundles.iter().map(|path| fs::read(path).ok()).collect();
        let is_copy = |own: &Option<Vec<u8>>| contents.iter().filter(|one| *one == own).count() > 1;
        let all = bundles.iter().zip(&contents);
        let copies: Vec<_> = all.filter(|(_, own)| is_copy(own)).collect();
        let copies: Vec<_> = copies.into_iter().map(|(path, _)| path.clone()).collect();
        (!copies.is_empty()).then_some(copies)
    })
    .await;
    filled(&broker, "t", &[], 3).await;
    delete_topic(&broker.address(), "t").await;
    take_point(&broker.http_address()).await;
    for copy in copies {
        fs::write(copy, "corrupt").unwrap();
    }
    let reason = refusal(&broker).await;
    assert_eq!(named_topic(&broker, &reason).await, first);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_topic_whose_replica_comes_late_does_not_stand_in_for_the_last() {
    delete_twice_with_a_late_replica(async |_, _| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_topic_comes_back_if_both_deletions_follow_the_start_of_its_restore_point() {
    delete_twice_with_a_late_replica(async |cluster, s3| {
        // A requested restore point lists the bundles before it reads the metadata.
        let slow = Fault::SlowFirstByte(std::time::Duration::from_secs(3));
        s3.inject("GET", "bundles", u32::MAX, slow);
        let address = cluster.http_address(cluster.any());
        tokio::spawn(async move { request(&address, "POST /tier/restore-points", "").await });
        eventually("a restore point has started", || async {
            let image = cluster.quorum(cluster.any()).image();
            let last = image.recovery().points().next_back()?;
            (!last.is_finished()).then_some(())
        })
        .await;
    })
    .await;
}

/// The only replica of the first topic is down until the second one is saved.
async fn delete_twice_with_a_late_replica(before_deletions: impl AsyncFn(&TestCluster, &S3Server)) {
    let s3 = S3Server::start().await;
    let endpoint = s3.endpoint();
    let properties = [
        ON_REQUEST,
        ("default.replication.factor", "1"),
        ("remote.log.storage.system.enable", "true"),
        ("strandline.remote.store.url", "s3://cold/prefix"),
        ("strandline.remote.store.endpoint", &endpoint),
        ("strandline.remote.store.access.key.id", "id"),
        ("strandline.remote.store.secret.access.key", "secret"),
        ("strandline.remote.store.create.bucket", "true"),
    ];
    let mut cluster = TestCluster::start(3, &properties).await;
    take_point(&cluster.http_address(1)).await;
    let mut late = None;
    for records in [5, 3] {
        let mut client = cluster.client(cluster.any()).await;
        eventually("the name is free", || async {
            let image = cluster.quorum(cluster.any()).image();
            image.topic("t").is_none().then_some(())
        })
        .await;
        client.create_topic("t", 1, &[]).await.unwrap();
        numbered::send(&cluster, "t", 0..records).await;
        if late.is_none() {
            let leader = cluster.partition("t", 0).await.unwrap().leader;
            cluster.stop(leader).await;
            late = Some(leader);
            before_deletions(&cluster, &s3).await;
        }
        delete_topic(&cluster.address(cluster.any()), "t").await;
    }
    s3.heal();
    let unsaved = |cluster: &TestCluster| {
        let image = cluster.quorum(cluster.any()).image();
        image.unsaved_topics().count()
    };
    eventually("the last topic is saved", || async {
        next_point(&cluster).await;
        (unsaved(&cluster) == 1).then_some(())
    })
    .await;
    cluster.resume(late.unwrap()).await;
    eventually("the first topic is saved", || async {
        next_point(&cluster).await;
        (unsaved(&cluster) == 0).then_some(())
    })
    .await;
    undelete(&cluster, "topic=t").await;
    assert_eq!(
        numbered::read(&cluster, "t").await,
        numbered::expected(0..3)
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_search_for_earlier_topics_skips_the_life_of_the_last() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    take_point(&broker.http_address()).await;
    let first = filled(&broker, "t", &[], 5).await;
    delete_topic(&broker.address(), "t").await;
    take_point(&broker.http_address()).await;
    let second = filled(&broker, "t", &[], 3).await;
    for _ in 0..10 {
        filled(&broker, "other", &[], 0).await;
        delete_topic(&broker.address(), "other").await;
        take_point(&broker.http_address()).await;
    }
    delete_topic(&broker.address(), "t").await;
    let report = post(&broker, "/tier/undelete?topic=t").await;
    assert_eq!(values_of(&broker, "t").await, second);
    assert_eq!(report["warnings"].as_array().unwrap().len(), 1, "{report}");
    let warning = report["warnings"][0].as_str().unwrap();
    assert_eq!(named_topic(&broker, warning).await, first);
    broker.stop().await;
}
