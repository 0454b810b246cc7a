//! The repair of a partition whose source was truncated.

use strandline_client::{commit_offsets, committed};
use strandline_metadata::controller::Command;
use strandline_metadata::link::{LinkAction, LinkCommand, Repair};
use strandline_metadata::{CommandExtension, ControllerCommand};
use strandline_tests::{PATIENCE, SharedTier, TestCluster, allow_error};
use strandline_types::TopicIdPartition;

use super::*;
use crate::recovery::{ON_REQUEST, take_point};

const REPAIR: &str = "POST /links/repair?name=old&topic=t&execute=true";
const ARCHIVE: &str = "&settings={%22retention.ms%22:%22365d%22}";
/// A segment has 90 records, and only the active one stays local.
const EVICTED: &str =
    "&settings={%22internal.segment.bytes%22:%2220000%22,%22local.retention.bytes%22:%221%22}";

async fn source_with(configs: &[(&str, &str)], count: usize) -> (TestBroker, Vec<Bytes>) {
    allow_error("a mirror has failed");
    let source = start_source(&[]).await;
    let written = filled(&source, "t", configs, count).await;
    (source, written)
}

/// Replaces the directory `to` of a stopped source.
async fn copy_directory(source: &mut TestBroker, from: &str, to: &str) {
    source.stop().await;
    let to = source.path().join(to);
    if to.exists() {
        std::fs::remove_dir_all(&to).unwrap();
    }
    let mut copy = std::process::Command::new("cp");
    copy.arg("-a").args([source.path().join(from), to]);
    assert!(copy.status().unwrap().success());
    source.resume().await;
    offset_of(source, "t", LATEST).await;
}

async fn back_up(source: &mut TestBroker) {
    copy_directory(source, "log", "backup").await;
}

async fn restore(source: &mut TestBroker) {
    copy_directory(source, "backup", "log").await;
}

async fn write(source: &TestBroker, count: usize, size: usize) -> Vec<Bytes> {
    produce(&mut source.client().await, "t", count, size).await
}

async fn succeeds(http: &str, line: &str) {
    let (status, body) = request(http, line, "").await;
    assert_eq!(status, 200, "{line}: {body}");
}

async fn change_state(http: &str, action: &str) {
    succeeds(http, &format!("POST /links/state?name=old&action={action}")).await;
}

/// Leaves the link paused, so that the truncated log can be examined.
async fn repair(http: &str) {
    shows(http, "/mirrors/0/state", "failed").await;
    change_state(http, "pause").await;
    succeeds(http, REPAIR).await;
}

async fn has_values(bootstrap: &str, expected: &[Bytes]) {
    eventually("the mirror has the expected records", || async {
        let records = consume(bootstrap, "t", false).await?;
        let values = records.iter().filter_map(|record| record.value.as_ref());
        values.eq(expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_replaces_only_the_diverged_records_and_a_consumer_waits_for_them() {
    let (mut source, mut written) = source_with(&[], 130).await;
    let other = filled(&source, "u", &[], 20).await;
    back_up(&mut source).await;
    write(&source, 70, 200).await;
    let mut target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 200).await;
    let own = Cluster::new(&target.address(), ClientOptions::default());
    let offsets = [(("t".into(), 0), 180)].into();
    eventually("the group commits", || async {
        commit_offsets(&own, "g", ("", -1), &offsets).await.ok()
    })
    .await;
    act(&target, "pause").await;
    restore(&mut source).await;
    let newer = write(&source, 100, 99).await;
    act(&target, "resume").await;

    repair(&target.http_address()).await;
    target.kill().await;
    target.resume().await;
    has_values(&target.address(), &written).await;
    let mut client = target.client().await;
    let wait = Duration::from_millis(200);
    let early = client.fetch("t", 0, 180, 1 << 20, wait).await.unwrap();
    assert_eq!(early, []);
    act(&target, "resume").await;
    written.extend(newer);
    has_values(&target.address(), &written).await;
    target.kill().await;
    target.resume().await;
    has_values(&target.address(), &written).await;
    assert!(values_of(&target, "u").await == other);
    let own = Cluster::new(&target.address(), ClientOptions::default());
    let offsets = eventually("the group is loaded", || async {
        committed(&own, "g", None).await.ok()
    });
    assert_eq!(offsets.await.values().next().unwrap().offset, 180);

    // This time the source is only shorter.
    restore(&mut source).await;
    repair(&target.http_address()).await;
    has_values(&target.address(), &written[..130]).await;
    act(&target, "failover").await;
    eventually("an ordinary topic rejects the offset", || async {
        let mut client = target.client().await;
        let error = client.fetch("t", 0, 180, 1 << 20, wait).await.err()?;
        error
            .to_string()
            .contains("OFFSET_OUT_OF_RANGE")
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_source_that_has_lost_one_record_is_noticed_and_repaired() {
    let (mut source, written) = source_with(&[], 30).await;
    back_up(&mut source).await;
    write(&source, 1, 200).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 31).await;
    restore(&mut source).await;
    repair(&target.http_address()).await;
    has_values(&target.address(), &written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_keeps_the_records_that_its_source_has_expired() {
    let (mut source, mut written) = source_with(&[], 50).await;
    back_up(&mut source).await;
    write(&source, 50, 200).await;
    let target = TestBroker::start(&[(SERVERS, &source.address())]).await;
    post(&target, &format!("{CREATE}{ARCHIVE}")).await;
    wait_for_offset(&target, "t", LATEST, 100).await;
    act(&target, "pause").await;
    restore(&mut source).await;
    written.extend(write(&source, 80, 99).await);
    let mut connection = Connection::open(&source.address()).await.unwrap();
    delete_records(&mut connection, "t", 0, 50).await;
    act(&target, "resume").await;
    repair(&target.http_address()).await;
    act(&target, "resume").await;
    has_values(&target.address(), &written).await;
}

async fn put(source: &TestBroker, key: &str, value: &str) {
    let keyed = [RecordToWrite {
        key: Some(key.to_owned().into()),
        ..record(value)
    }];
    let mut client = source.client().await;
    let produced = client.produce("t", 0, Compression::None, &keyed).await;
    produced.unwrap();
}

/// The source's backup has 20 records, and the key `k` is the first. A segment has 12 records.
async fn compacted_mirror() -> (TestBroker, TestBroker) {
    let compact = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "1000"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let (mut source, _) = source_with(&compact, 0).await;
    put(&source, "k", "kept").await;
    for number in 1..20 {
        put(&source, &format!("other-{number}"), "kept").await;
    }
    back_up(&mut source).await;
    let properties = [
        (SERVERS, &*source.address()),
        ("log.cleaner.backoff.ms", "50"),
    ];
    let target = TestBroker::start(&properties).await;
    let settings = "&settings={%22internal.segment.bytes%22:%221000%22,%22min.cleanable.dirty.ratio%22:%220%22}";
    post(&target, &format!("{CREATE}{settings}")).await;
    wait_for_offset(&target, "t", LATEST, 20).await;
    (source, target)
}

/// Consumers keep the offsets up to `kept`, during the new copy and after it.
async fn is_copied_again(mut source: TestBroker, mut target: TestBroker, kept: i64) {
    restore(&mut source).await;
    repair(&target.http_address()).await;
    eventually("the log is empty", || async {
        (offset_of(&target, "t", LATEST).await == 0).then_some(())
    })
    .await;
    assert_eq!(epoch_end(&target, -1).await, kept);
    assert_eq!(epoch_end(&target, 2).await, 0, "for a follower");
    act(&target, "resume").await;
    becomes_equal(&source.address(), &target.address(), "t").await;
    act(&target, "failover").await;
    target.kill().await;
    target.resume().await;
    assert_eq!(epoch_end(&target, -1).await, kept);
    becomes_equal(&source.address(), &target.address(), "t").await;
    assert_eq!(offset_of(&target, "t", LATEST).await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_a_diverged_record_has_replaced_is_copied_and_read_again() {
    let (source, target) = compacted_mirror().await;
    eventually("the mirror removes the first value", || async {
        put(&source, "k", "lost").await;
        let records = consume(&target.address(), "t", false).await?;
        (records.first()?.offset > 0).then_some(())
    })
    .await;
    is_copied_again(source, target, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_keep_their_offsets_if_no_diverged_record_can_have_replaced_a_value() {
    let (source, target) = compacted_mirror().await;
    put(&source, "k", "lost").await;
    put(&source, "other-1", "lost").await;
    wait_for_offset(&target, "t", LATEST, 22).await;
    is_copied_again(source, target, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_go_back_if_an_earlier_leader_has_had_the_diverged_records() {
    let (source, mut target) = compacted_mirror().await;
    put(&source, "k", "lost").await;
    wait_for_offset(&target, "t", LATEST, 21).await;
    target.stop().await;
    target.resume().await;
    is_copied_again(source, target, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_go_back_to_a_compacted_transaction_whose_commit_the_source_has_lost() {
    let (mut source, target) = compacted_mirror().await;
    let transactional = producer(&source.address(), "p", None).await;
    transactional.begin_transaction().unwrap();
    let keyed = RecordToWrite {
        key: Some("k".into()),
        ..record("open")
    };
    transactional.send("t", Some(0), &keyed, 0).await.unwrap();
    transactional.flush().await;
    back_up(&mut source).await;
    transactional.commit_transaction().await.unwrap();
    wait_for_offset(&target, "t", LATEST, 22).await;
    restore(&mut source).await;
    repair(&target.http_address()).await;
    eventually("the log is empty", || async {
        (offset_of(&target, "t", LATEST).await == 0).then_some(())
    })
    .await;
    assert_eq!(epoch_end(&target, -1).await, 20);
}

/// A consumer goes back to this offset if it has read further in the first leader epoch.
async fn epoch_end(target: &TestBroker, replica_id: i32) -> i64 {
    use m::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
    let partition = OffsetForLeaderPartition::default()
        .with_current_leader_epoch(-1)
        .with_leader_epoch(0);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(m::TopicName("t".into()))
        .with_partitions(vec![partition]);
    let request = m::OffsetForLeaderEpochRequest::default()
        .with_replica_id(m::BrokerId(replica_id))
        .with_topics(vec![topic]);
    let cluster = Cluster::new(&target.address(), ClientOptions::default());
    eventually("the leader responds", || async {
        let response = cluster.call_any("test", &request).await.ok()?;
        let found = &response.topics[0].partitions[0];
        (found.error_code == 0).then_some(found.end_offset)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_after_a_repair_has_no_diverged_record() {
    let (mut source, written) = source_with(&[], 130).await;
    back_up(&mut source).await;
    write(&source, 70, 200).await;
    let mut target = TestBroker::start_tiered(&[(SERVERS, &source.address()), ON_REQUEST]).await;
    post(&target, CREATE).await;
    wait_for_offset(&target, "t", LATEST, 200).await;
    take_point(&target.http_address()).await;
    restore(&mut source).await;
    repair(&target.http_address()).await;
    delete_topic(&target.address(), "t").await;
    target.kill().await;
    target.resume().await;
    let report = post(&target, "/tier/undelete?topic=t&to=u").await;
    assert_eq!(report["incomplete_partitions"], json!([]), "{report}");
    assert!(values_of(&target, "u").await == written);
}

/// The mirror has 100 equal and 100 diverged records on three brokers, and the source has 150
/// others. Returns the source's values.
async fn diverged_cluster(properties: &[(&str, &str)]) -> (TestBroker, TestCluster, Vec<Bytes>) {
    let (mut source, mut written) = source_with(&[], 100).await;
    back_up(&mut source).await;
    write(&source, 100, 200).await;
    let from = source.address();
    let properties = [properties, &[(SERVERS, &*from)]].concat();
    let target = TestCluster::start_apart(3, &properties).await;
    let http = target.http_address(1);
    succeeds(&http, &format!("POST {CREATE}&replication_factor=3")).await;
    shows(&http, "/mirrors/0/state", "active").await;
    target.wait_until_in_sync("t").await;
    becomes_equal(&from, &target.bootstrap(), "t").await;
    change_state(&http, "pause").await;
    restore(&mut source).await;
    written.extend(write(&source, 150, 99).await);
    change_state(&http, "resume").await;
    (source, target, written)
}

/// Each replica leads once, and serves these values.
async fn every_replica_has(target: &mut TestCluster, expected: &[Bytes]) {
    target.wait_until_in_sync("t").await;
    for id in 1..=3 {
        let others: Vec<_> = (1..=3).filter(|other| *other != id).collect();
        for other in &others {
            target.stop(*other).await;
        }
        target
            .wait_for("t", "the replica leads", |p| p.leader == id)
            .await;
        has_values(&target.address(id), expected).await;
        target.resume_together(&others).await;
        target.wait_until_in_sync("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_down_and_a_new_leader_lose_their_diverged_records() {
    let (_source, mut target, written) = diverged_cluster(&[]).await;
    let leader = target.wait_until_in_sync("t").await;
    let down = leader % 3 + 1;
    let third = down % 3 + 1;
    target.stop(down).await;
    repair(&target.http_address(third)).await;
    target.stop(leader).await;
    target
        .wait_for("t", "the replica leads", |p| p.leader == third)
        .await;
    has_values(&target.address(third), &written[..100]).await;
    target.resume(leader).await;
    change_state(&target.http_address(third), "resume").await;
    has_values(&target.address(third), &written).await;
    target.resume(down).await;
    every_replica_has(&mut target, &written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_of_all_brokers_after_the_decision_loses_only_the_diverged_records() {
    let (_source, mut target, written) = diverged_cluster(&[]).await;
    repair(&target.http_address(1)).await;
    let mut all = target.ids();
    all.extend(target.controllers());
    all.sort_unstable();
    all.dedup();
    target.kill_all().await;
    target.resume_together(&all).await;
    every_replica_has(&mut target, &written[..100]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_replica_that_is_elected_after_the_link_is_deleted_has_no_diverged_record() {
    let unclean = [("unclean.leader.election.enable", "true")];
    let (_source, mut target, written) = diverged_cluster(&unclean).await;
    target.stop(3).await;
    target
        .wait_for("t", "another leads", |p| p.leader != 3)
        .await;
    let http = target.http_address(1);
    repair(&http).await;
    change_state(&http, "failover").await;
    succeeds(&http, "DELETE /links?name=old").await;
    target.stop(1).await;
    target.stop(2).await;
    target.resume(3).await;
    target
        .wait_for("t", "the replica leads", |p| p.leader == 3)
        .await;
    assert!(read_all(&mut target.client(3).await, "t", 0).await == written[..100]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_gets_no_diverged_record_from_a_replica_that_has_missed_the_repair() {
    let (mut source, written) = source_with(&[], 130).await;
    back_up(&mut source).await;
    write(&source, 70, 200).await;
    let (from, tier) = (source.address(), SharedTier::default());
    let properties = tier.properties(&[(SERVERS, &from), ON_REQUEST]);
    let mut target = TestCluster::start_apart(1, &properties).await;
    let create = format!("POST {CREATE}&replication_factor=1");
    succeeds(&target.http_address(1), &create).await;
    becomes_equal(&from, &target.bootstrap(), "t").await;
    take_point(&target.http_address(1)).await;
    restore(&mut source).await;
    shows(&target.http_address(1), "/mirrors/0/state", "failed").await;
    target.stop(1).await;

    let quorum = target.quorum(target.controllers()[0]);
    let image = quorum.current_image(PATIENCE).await.unwrap();
    let topic_id = image.topic("t").unwrap().id;
    let mirror = image.links().mirror(topic_id).unwrap();
    let (partition, fault) = mirror.faults().next().unwrap();
    let id = TopicIdPartition {
        topic_id,
        partition,
    };
    let repair = LinkCommand::Repair(id, fault.clone(), Repair::Truncate(130, 130));
    let pause = LinkCommand::Act(LinkAction::Pause, "old".into(), None);
    for command in [pause, repair] {
        let command = ControllerCommand::Extension(CommandExtension::Link(Box::new(command)));
        quorum.submit_command(command).await.unwrap();
    }
    quorum.submit(Command::DeleteTopic(topic_id)).await.unwrap();
    target.resume(1).await;
    succeeds(&target.http_address(1), "POST /tier/undelete?topic=t&to=u").await;
    assert!(read_all(&mut target.client(1).await, "u", 0).await == written);
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_records_that_are_only_remote_are_replaced_on_every_replica() {
    let (mut source, mut written) = source_with(&[], 130).await;
    back_up(&mut source).await;
    write(&source, 870, 200).await;
    let from = source.address();
    let tier = SharedTier::default();
    let mut target = TestCluster::start_apart(3, &tier.properties(&[(SERVERS, &from)])).await;
    let http = target.http_address(1);
    succeeds(
        &http,
        &format!("POST {CREATE}&replication_factor=3{EVICTED}"),
    )
    .await;
    shows(&http, "/mirrors/0/state", "active").await;
    target.wait_until_in_sync("t").await;
    let is_evicted = async |target: &TestCluster, least| {
        eventually("the records are only remote", || async {
            let leader = target.partition("t", 0).await?.leader;
            let mut client = target.client(leader).await;
            let start = client.list_offset("t", 0, EARLIEST_LOCAL).await.ok()?;
            (start >= least).then_some(())
        })
        .await;
    };
    is_evicted(&target, 900).await;
    has_values(&target.bootstrap(), &values_of(&source, "t").await).await;
    change_state(&http, "pause").await;
    target.stop(3).await;
    restore(&mut source).await;
    let newer = write(&source, 1070, 199).await;
    change_state(&http, "resume").await;
    repair(&http).await;
    has_values(&target.address(1), &written).await;
    change_state(&http, "resume").await;
    written.extend(newer);
    has_values(&target.address(1), &written).await;
    is_evicted(&target, 1100).await;
    target.resume(3).await;
    every_replica_has(&mut target, &written).await;
}

/// The backup has an open transaction from offset 40. Also returns the values before it.
async fn source_with_commit_after_backup() -> (TestBroker, Vec<Bytes>) {
    let (mut source, before) = source_with(&[], 40).await;
    let from = source.address();
    let transactional = producer(&from, "p", None).await;
    transactional.begin_transaction().unwrap();
    let sent = transactional.send("t", Some(0), &record("open"), 0).await;
    sent.unwrap();
    transactional.flush().await;
    write(&source, 200, 200).await;
    back_up(&mut source).await;
    transactional.commit_transaction().await.unwrap();
    (source, before)
}

async fn paused_tiered_mirror(from: &str) -> TestBroker {
    let target = TestBroker::start_tiered(&[(SERVERS, from)]).await;
    post(&target, &format!("{CREATE}{EVICTED}")).await;
    wait_for_offset(&target, "t", EARLIEST_LOCAL, 400).await;
    becomes_equal(from, &target.address(), "t").await;
    act(&target, "pause").await;
    target
}

/// The repair keeps only the values `before`, and the copy then equals the source.
async fn is_repaired_from(target: &TestBroker, from: &str, before: &[Bytes]) {
    act(target, "resume").await;
    repair(&target.http_address()).await;
    has_values(&target.address(), before).await;
    act(target, "resume").await;
    wait_for_offset(target, "t", EARLIEST_LOCAL, 500).await;
    becomes_equal(from, &target.address(), "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_transaction_whose_commit_the_source_has_lost_ends_as_at_the_source() {
    let (mut source, before) = source_with_commit_after_backup().await;
    let from = source.address();
    write(&source, 300, 200).await;
    let target = paused_tiered_mirror(&from).await;
    restore(&mut source).await;
    // The new producer aborts the transaction.
    producer(&from, "p", None).await;
    write(&source, 400, 199).await;
    is_repaired_from(&target, &from, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_transaction_whose_abort_the_source_has_lost_is_committed_as_at_the_source() {
    // The history with the commit is written first, while the producer is not fenced.
    let (mut source, before) = source_with_commit_after_backup().await;
    let from = source.address();
    write(&source, 400, 199).await;
    copy_directory(&mut source, "log", "committed").await;
    restore(&mut source).await;
    // The new producer aborts the transaction.
    producer(&from, "p", None).await;
    write(&source, 300, 200).await;
    let target = paused_tiered_mirror(&from).await;
    copy_directory(&mut source, "committed", "log").await;
    eventually("the source shows the committed record", || async {
        let records = consume(&from, "t", true).await?;
        (records.get(40)?.value.as_deref()? == b"open").then_some(())
    })
    .await;
    is_repaired_from(&target, &from, &before).await;
}
