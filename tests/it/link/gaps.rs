//! The source deletes records before they are copied, or throttles the link.

use strandline_tests::allow_error;

use super::groups::{commit, is_at};
use super::*;

/// Writes 30 records at the source, and deletes the 10 oldest of them with all before.
async fn outrun(source: &TestBroker, topic: &str) {
    let end = offset_of(source, topic, LATEST).await;
    produce(&mut source.client().await, topic, 30, 200).await;
    let mut connection = Connection::open(&source.address()).await.unwrap();
    delete_records(&mut connection, topic, 0, end + 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_skips_what_it_would_have_deleted_unless_a_group_here_needs_it() {
    allow_error("a mirror has failed");
    let source = start_source(&[]).await;
    for topic in ["needed", "unread"] {
        filled(&source, topic, &[], 20).await;
        commit(&source, topic, 5).await;
    }
    assert!(
        run_tool(
            &source.address(),
            "kafka-topics",
            "--alter --topic needed --partitions 2"
        )
        .await
    );
    let mut target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    is_at(&target, "needed", 5).await;
    is_at(&target, "unread", 5).await;
    act(&target, "pause").await;
    let cluster = Cluster::new(&target.address(), ClientOptions::default());
    let moved = [(("needed".into(), 0), 15)].into();
    commit_offsets(&cluster, "moved", ("", -1), &moved)
        .await
        .unwrap();
    outrun(&source, "needed").await;
    outrun(&source, "unread").await;
    act(&target, "resume").await;

    becomes_equal(&source.address(), &target.address(), "unread").await;
    let problem = "deleted the offsets 20 to 29 before they were copied, and group moved has not";
    shows(&target.http_address(), "/mirrors/0/problem", problem).await;
    target.kill().await;
    target.resume().await;
    let http = target.http_address();
    shows(&http, "/mirrors/0/state", "failed").await;
    assert_eq!(values_of(&target, "needed").await.len(), 20);
    // The other partition of the failed mirror is still copied.
    let (mut theirs, records) = (source.client().await, [record("sibling")]);
    theirs
        .produce("needed", 1, Compression::None, &records)
        .await
        .unwrap();
    shows(&http, "/mirrors/0/offsets", "21").await;

    let planned = post(&target, "/links/repair?name=old").await;
    assert_eq!(
        json!([planned[0]["partition"], planned[1]]),
        json!([0, null])
    );
    shows(&http, "/mirrors/0/state", "failed").await;
    // The gap grows while the operator thinks.
    outrun(&source, "needed").await;
    let repaired = post(&target, "/links/repair?name=old&execute=true").await;
    assert!(
        repaired[0]["repair"]
            .to_string()
            .contains("skips the offsets 20 to 59")
    );
    becomes_equal(&source.address(), &target.address(), "needed").await;
    let (_, links) = request(&http, "GET /links", "").await;
    let skipped = [0, 1].map(|index| links[0]["mirrors"][index]["skipped_offsets"].clone());
    assert_eq!(skipped, [40, 10]);
    let cluster = Cluster::new(&target.address(), ClientOptions::default());
    let offsets = committed(&cluster, "moved", None).await.unwrap();
    assert_eq!(offsets[&("needed".into(), 0)].offset, 15);
    let metric = "\nstrandline_link_skipped_offsets_total{link=\"old\",topic=\"unread\"} 10\n";
    assert!(target.http_get("/metrics").await.contains(metric));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_keeps_its_records_across_an_accepted_gap_that_has_a_marker() {
    allow_error("a mirror has failed");
    let source = start_source(&[]).await;
    filled(&source, "t", &[], 0).await;
    let writer = producer(&source.address(), "p", None).await;
    let write = async |text| {
        writer.begin_transaction().unwrap();
        writer.send("t", Some(0), &record(text), 0).await.unwrap();
        writer.flush().await;
    };
    write("before").await;
    writer.commit_transaction().await.unwrap();
    write("aborted in the gap").await;
    let mut target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(
        &target,
        &format!("{CREATE}&settings={{%22retention.ms%22:%22-1%22}}"),
    )
    .await;
    wait_for_offset(&target, "t", LATEST, 3).await;
    act(&target, "pause").await;
    writer.abort_transaction().await.unwrap();
    write("lost").await;
    writer.commit_transaction().await.unwrap();
    write("after").await;
    writer.commit_transaction().await.unwrap();
    wait_for_offset(&source, "t", LATEST, 8).await;
    let mut connection = Connection::open(&source.address()).await.unwrap();
    delete_records(&mut connection, "t", 0, 6).await;
    act(&target, "resume").await;

    let problem = "offsets 3 to 5 before they were copied, and the mirror would keep them";
    shows(&target.http_address(), "/mirrors/0/problem", problem).await;
    post(
        &target,
        "/links/repair?name=old&topic=t&partition=0&execute=true",
    )
    .await;
    wait_for_offset(&target, "t", LATEST, 8).await;
    target.kill().await;
    target.resume().await;
    act(&target, "promote").await;
    shows(&target.http_address(), "/mirrors/0/state", "promoted").await;
    assert_eq!(
        committed_values(&target.address(), "t", 0).await,
        ["before", "after"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_of_the_source_is_no_fault() {
    let source = start_source(&[]).await;
    filled(&source, "busy", &[], 3000).await;
    filled(&source, "idle", &[], 0).await;
    let quota = "--alter --client strandline-link-old --add-config consumer_byte_rate=20000";
    assert!(run_tool(&source.address(), "kafka-configs", quota).await);
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    let http = target.http_address();
    shows(&http, "/mirrors/1/is_throttled", "true").await;
    for _ in 0..8 {
        let (_, links) = request(&http, "GET /links", "").await;
        let mirrors = &links[0]["mirrors"];
        let problems = json!([
            links[0]["problems"],
            mirrors[0]["problem"],
            mirrors[1]["problem"]
        ]);
        assert_eq!(problems, json!([[], null, null]));
    }
    let lifted = "--alter --client strandline-link-old --delete-config consumer_byte_rate";
    assert!(run_tool(&source.address(), "kafka-configs", lifted).await);
    becomes_equal(&source.address(), &target.address(), "busy").await;
}
