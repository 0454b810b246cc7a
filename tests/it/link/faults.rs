//! A source that changes under its link. No fault deletes or mixes records, or stops another mirror.

use strandline_tests::allow_error;

use super::*;

fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp")
        .arg("-a")
        .args([from, to])
        .status();
    assert!(status.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_of_the_source_fails_only_its_own_mirror() {
    allow_error("a mirror has failed");
    let mut source = start_source(&[]).await;
    let failures = [
        ("a-again", "deleted and created again"),
        ("b-expired", "deleted the offsets 40 to 44"),
        ("c-regrown", "other records at offset 30"),
        ("d-truncated", "ends at offset 20 and the mirror at 40"),
    ];
    for topic in failures
        .map(|(topic, _)| topic)
        .into_iter()
        .chain(["e-well", "taken"])
    {
        filled(&source, topic, &[], 20).await;
    }
    source.stop().await;
    let (log, backup) = (source.path().join("log"), source.path().join("backup"));
    copy(&log, &backup);
    source.resume().await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    let own = filled(&target, "taken", &[], 5).await;
    let plan = post(&target, CREATE).await;
    assert!(
        plan["topics"][5]["problem"]
            .to_string()
            .contains("exists in this cluster")
    );
    let mut before = Vec::new();
    for (topic, _) in failures {
        offset_of(&source, topic, LATEST).await;
        produce(&mut source.client().await, topic, 20, 200).await;
        wait_for_offset(&target, topic, LATEST, 40).await;
        before.push(values_of(&target, topic).await);
    }
    act(&target, "pause").await;
    super::groups::commit(&target, "b-expired", 40).await;

    source.stop().await;
    std::fs::remove_dir_all(&log).unwrap();
    copy(&backup, &log);
    source.resume().await;
    let mut client = source.client().await;
    for topic in ["b-expired", "c-regrown", "e-well"] {
        offset_of(&source, topic, LATEST).await;
        produce(&mut client, topic, 30, 99).await;
    }
    delete_records(
        &mut Connection::open(&source.address()).await.unwrap(),
        "b-expired",
        0,
        45,
    )
    .await;
    delete_topic(&source.address(), "a-again").await;
    filled(&source, "a-again", &[], 60).await;
    let verified = post(&target, "/links/verify?name=old&topic=c-regrown").await;
    assert_eq!(
        verified[0]["faults"],
        json!(["c-regrown-0: the records at offset 20 differ"])
    );
    act(&target, "resume").await;

    let http = target.http_address();
    for (index, (topic, reason)) in failures.into_iter().enumerate() {
        shows(&http, &format!("/mirrors/{index}/state"), "failed").await;
        shows(&http, &format!("/mirrors/{index}/problem"), reason).await;
        assert!(values_of(&target, topic).await == before[index], "{topic}");
    }
    becomes_equal(&source.address(), &target.address(), "e-well").await;
    shows(
        &http,
        "/problems",
        "taken matches, but is not copied: a topic with this name exists in this cluster",
    )
    .await;
    assert!(values_of(&target, "taken").await == own);
    rejects(
        &target,
        "POST /links/state?name=old&action=promote&accept=[%22missing%22]",
        "has failed",
    )
    .await;
    let verified = post(&target, "/links/verify?name=old&topic=b-expired").await;
    assert!(
        verified[0]["faults"]
            .to_string()
            .contains("b-expired has failed")
    );
    delete_topic(&target.address(), "c-regrown").await;
    becomes_equal(&source.address(), &target.address(), "c-regrown").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_copied_from_another_cluster_at_the_address() {
    let mut source = start_source(&[]).await;
    let address = source.address();
    let mut written = filled(&source, "t", &[], 20).await;
    let target = TestBroker::start(&[(SERVERS, &address)]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 20).await;
    source.stop().await;
    let mut other = TestBroker::start(&[("listeners", &format!("PLAINTEXT://{address}"))]).await;
    filled(&other, "t", &[], 50).await;
    shows(
        &target.http_address(),
        "/mirrors/0/problem",
        "another cluster is at the address",
    )
    .await;
    other.stop().await;
    source.resume().await;
    offset_of(&source, "t", LATEST).await;
    written.extend(produce(&mut source.client().await, "t", 10, 7).await);
    wait_for_offset(&target, "t", LATEST, 30).await;
    assert!(values_of(&target, "t").await == written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_request_or_setting_is_named() {
    let source = start_source(&[]).await;
    let mut target = TestBroker::start(&[
        (SERVERS, &source.address()),
        ("strandline.link.down.bootstrap.servers", "127.0.0.1:1"),
    ])
    .await;
    post(&target, CREATE).await;
    for (line, expected) in [
        ("POST /links?name=old&topics=a", "link old exists"),
        (
            "POST /links?name=new&topics=a",
            "strandline.link.new.bootstrap.servers",
        ),
        ("POST /links?name=down&topics=a", "no broker responds"),
        ("POST /links?name=down&topics=*", "no regular expression"),
        (
            "POST /links/state?name=old&action=pause&topic=x",
            "x is no mirror",
        ),
        ("POST /links/verify?name=old", "no such mirror"),
        ("DELETE /links?name=new", "does not exist"),
    ] {
        rejects(&target, line, expected).await;
    }
    assert_eq!(
        request(&target.http_address(), "DELETE /links?name=old", "")
            .await
            .0,
        200
    );
    rejects(
        &target,
        &format!("POST {CREATE}&settings={{%22retention%22:%221%22}}"),
        "Unknown topic config",
    )
    .await;
    rejects(
        &target,
        &format!("POST {CREATE}&replication_factor=0"),
        "at least 1",
    )
    .await;
    target.stop().await;
    target.set_property("strandline.link.old.ssl.truststore.location", "/ca.pem");
    assert!(
        target
            .try_resume()
            .await
            .unwrap_err()
            .contains("would ignore")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_before_the_first_copied_record_is_counted() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[], 0).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    shows(&target.http_address(), "/mirrors/0/state", "active").await;
    act(&target, "pause").await;
    produce(&mut source.client().await, "t", 100, 20).await;
    delete_records(
        &mut Connection::open(&source.address()).await.unwrap(),
        "t",
        0,
        60,
    )
    .await;
    act(&target, "resume").await;
    shows(&target.http_address(), "/mirrors/0/skipped_offsets", "60").await;
    becomes_equal(&source.address(), &target.address(), "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_batch_holds_its_mirror_until_the_source_is_repaired() {
    crate::expected_errors::allow_corrupt_log();
    let mut source = start_source(&[]).await;
    let written = filled(&source, "t", &[("internal.segment.bytes", "5000")], 100).await;
    filled(&source, "well", &[], 10).await;
    source.stop().await;
    let file = source.path().join("log/t-0/00000000000000000000.log");
    let intact = std::fs::read(&file).unwrap();
    let mut corrupt = intact.clone();
    *corrupt.last_mut().unwrap() ^= 1;
    std::fs::write(&file, corrupt).unwrap();
    source.resume().await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    shows(
        &target.http_address(),
        "/mirrors/0/problem",
        "partition 0: the source: CORRUPT_MESSAGE",
    )
    .await;
    becomes_equal(&source.address(), &target.address(), "well").await;
    assert!(offset_of(&target, "t", LATEST).await < 20);
    source.stop().await;
    std::fs::write(&file, intact).unwrap();
    source.resume().await;
    wait_for_offset(&target, "t", LATEST, 100).await;
    assert!(values_of(&target, "t").await == written);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_retention_limit_of_a_mirror_lifts_the_other() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[("retention.bytes", "777000")], 10).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 10).await;
    set(
        &target,
        TOPIC_RESOURCE,
        "t",
        &[("retention.ms", "31536000000")],
    )
    .await;
    act(&target, "failover").await;
    let browser = crate::console::Browser::at(target.http_address());
    let settings = browser
        .ok("describe_settings", json!({"topic": "t"}))
        .await
        .to_string();
    assert!(settings.contains("31536000000") && !settings.contains("777000"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_a_restore_leaves_with_a_gap_fails() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[], 10).await;
    let mut target =
        TestBroker::start_tiered(&[(SERVERS, &source.address()), crate::recovery::ON_REQUEST])
            .await;
    post(
        &target,
        &format!("{CREATE}&settings={{%22strandline.remote.restore.point.enable%22:%22false%22}}"),
    )
    .await;
    wait_for_offset(&target, "t", LATEST, 10).await;
    crate::recovery::take_point(&target.http_address()).await;
    crate::recovery::lose(&mut target).await;
    crate::server::restore::run(&target.settings(), |_| {})
        .await
        .unwrap();
    target.resume().await;
    shows(
        &target.http_address(),
        "/mirrors/0/problem",
        "the restore point lacked",
    )
    .await;
}
