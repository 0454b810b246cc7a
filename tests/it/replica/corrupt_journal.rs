//! A broker is killed, and one bit of its flush journal is wrong at the next start.

use std::fs;
use std::path::PathBuf;

use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{TestCluster, allow_error};

use crate::cluster::three_brokers::set_configs;
use crate::recovery::TOPIC_RESOURCE;
use crate::*;

const RECORDS: usize = 20;
const REPORT: &str = "corrupt flush journal";

/// A frame of the journal with an append, as `docs/FORMATS.md` describes it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Append {
    generation: usize,
    frame_end: usize,
    journal: PathBuf,
    segment_position: usize,
    base_offset: usize,
}

fn appends(journal: &Path) -> Vec<Append> {
    let bytes = fs::read(journal).unwrap_or_default();
    let number = |at: usize, length: usize| {
        let digits = bytes[at..at + length].iter();
        digits.fold(0, |number, digit| number << 8 | usize::from(*digit))
    };
    let mut all = Vec::new();
    let mut at = 0;
    while bytes[at..].starts_with(b"STRJRNL1") && number(at + 8, 8) == number(8, 8) {
        let frame_end = at + 32 + number(at + 24, 4);
        let mut entry = at + 32;
        if entry < frame_end && number(entry, 8) == 0 {
            // The segment's name.
            entry += 28 + number(entry + 24, 4);
        }
        if entry < frame_end {
            all.push(Append {
                generation: number(8, 8),
                frame_end,
                journal: journal.to_path_buf(),
                segment_position: number(entry + 16, 8),
                base_offset: number(entry + 28, 8),
            });
        }
        at = frame_end;
    }
    all
}

/// Corrupts the last append but one, which the segment and the checkpoint do not have yet. Returns
/// the number of records in front of it.
fn corrupt_journal(node: &Path) -> usize {
    allow_error("the flush journal is corrupt");
    let log_dir = node.join("log");
    let files = ["flush-journal-2", "flush-journal-3"].map(|name| log_dir.join(name));
    let mut all: Vec<_> = files.iter().flat_map(|file| appends(file)).collect();
    all.sort();
    let append = &all[all.len() - 2];
    let mut bytes = fs::read(&append.journal).unwrap();
    bytes[append.frame_end - 1] ^= 1;
    fs::write(&append.journal, bytes).unwrap();
    let segment = log_dir.join(format!("t-0/{:020}.log", 0));
    let mut bytes = fs::read(&segment).unwrap();
    bytes.truncate(append.segment_position);
    fs::write(segment, bytes).unwrap();
    fs::write(log_dir.join("replication-offset-checkpoint"), "0\n0\n").unwrap();
    append.base_offset
}

async fn send_singly(cluster: &TestCluster) {
    for number in 0..RECORDS {
        send(cluster, "t", number..number + 1).await;
    }
}

async fn is_reported(cluster: &TestCluster, id: i32) -> bool {
    let status = cluster.http_get(id, "/cluster/status").await;
    status.contains(REPORT)
}

async fn start_and_see_it_wait(cluster: &mut TestCluster, id: i32) {
    cluster.resume(id).await;
    eventually("the replica waits for the others", || async {
        let status = cluster.http_get(id, "/cluster/status").await;
        let others = (1..=3).filter(|other| *other != id);
        let others: Vec<_> = others.map(|other| other.to_string()).collect();
        let brokers = others.join(", ");
        let problem = format!("t-0 waits for its replica(s) on broker(s) {brokers}");
        status.contains(&problem).then_some(())
    })
    .await;
    let status = cluster.http_get(id, "/cluster/status").await;
    assert!(status.contains(r#""health":"unavailable""#), "{status}");
    let metrics = cluster.http_get(id, "/metrics").await;
    for gauge in ["underreplicatedpartitions", "underminisrpartitioncount"] {
        let sample = format!("kafka_server_replicamanager_{gauge} 1");
        assert!(metrics.lines().any(|line| line == sample), "{sample}");
    }
    let mut client = cluster.client(id).await;
    assert!(client.list_offset("t", 0, LATEST).await.is_err());
}

/// The returned broker has written alone, and is down with a corrupt journal. Also returns the
/// number of records that it has left.
async fn crash_ahead_of_the_others(configs: &[(&str, &str)]) -> (TestCluster, i32, usize) {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    let last = cluster.create_in_sync("t", configs).await;
    cluster.stop_all_but(last, "t").await;
    send_singly(&cluster).await;
    cluster.kill_all().await;
    let left = corrupt_journal(cluster.path(last));
    assert!(left > 0);
    cluster.resume_together(&cluster.controllers()).await;
    (cluster, last, left)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_journal_hands_no_partition_to_replicas_that_are_behind() {
    for unclean in ["false", "true"] {
        let configs = [("unclean.leader.election.enable", unclean)];
        let (mut cluster, last, left) = crash_ahead_of_the_others(&configs).await;
        cluster.resume(last).await;
        let others: Vec<_> = (1..=3).filter(|id| *id != last).collect();
        cluster.resume_together(&others).await;
        cluster.wait_until_in_sync("t").await;
        cluster.stop_all_but(others[0], "t").await;
        assert_eq!(read(&cluster, "t").await, expected(0..left));
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unclean_elections_end_the_wait_for_replicas_that_are_gone() {
    let (mut cluster, last, left) = crash_ahead_of_the_others(&[]).await;
    cluster.set_properties(last, &[("replica.lag.time.max.ms", "1000")]);
    start_and_see_it_wait(&mut cluster, last).await;
    let unclean = [("unclean.leader.election.enable", "true")];
    let mut connection = cluster.connection(last).await;
    set_configs(&mut connection, TOPIC_RESOURCE, "t", &unclean).await;
    assert_eq!(read(&cluster, "t").await, expected(0..left));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_corrupt_journal_does_not_lead_until_it_has_its_records_again() {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    let last = cluster
        .create_in_sync("t", &[("min.insync.replicas", "2")])
        .await;
    send_singly(&cluster).await;
    cluster.stop_all_but(last, "t").await;
    cluster.kill_all().await;
    assert!(corrupt_journal(cluster.path(last)) < RECORDS);
    cluster.resume_together(&cluster.controllers()).await;
    allow_error("is known to have the records from offset");
    // The second start has no journal.
    start_and_see_it_wait(&mut cluster, last).await;
    cluster.stop(last).await;
    start_and_see_it_wait(&mut cluster, last).await;
    assert!(is_reported(&cluster, last).await);
    let others: Vec<_> = (1..=3).filter(|id| *id != last).collect();
    cluster.resume_together(&others).await;
    assert_eq!(read(&cluster, "t").await, expected(0..RECORDS));

    cluster.stop(last).await;
    cluster.resume(last).await;
    cluster.wait_until_in_sync("t").await;
    cluster.stop_all_but(last, "t").await;
    assert_eq!(read(&cluster, "t").await, expected(0..RECORDS));
    // The repair outlasts a restart.
    cluster.stop(last).await;
    cluster.resume(last).await;
    assert_eq!(read(&cluster, "t").await, expected(0..RECORDS));
    cluster.stop_all().await;
}

/// The first of the returned brokers has a corrupt journal, the second is an eligible leader replica
/// with all records, and the third has none. All are down.
async fn crash_beside_an_eligible_replica(unclean: &str) -> (TestCluster, [i32; 3]) {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    let configs = [
        ("min.insync.replicas", "2"),
        ("unclean.leader.election.enable", unclean),
    ];
    let corrupt = cluster.create_in_sync("t", &configs).await;
    let eligible = corrupt % 3 + 1;
    let stale = eligible % 3 + 1;
    cluster.stop(stale).await;
    send_singly(&cluster).await;
    cluster.stop(eligible).await;
    let alone = cluster.wait_for("t", "one replica is in sync", |p| p.isr == [corrupt]);
    alone.await;
    cluster.kill_all().await;
    assert!(corrupt_journal(cluster.path(corrupt)) < RECORDS);
    cluster.resume_together(&cluster.controllers()).await;
    allow_error("is known to have the records from offset");
    (cluster, [corrupt, eligible, stale])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspect_successor_does_not_wait_for_the_replica_that_has_resigned() {
    let (mut cluster, [corrupt, eligible, stale]) = crash_beside_an_eligible_replica("false").await;
    let suspects = cluster
        .path(eligible)
        .join("log/suspect-replica-checkpoint");
    fs::write(suspects, "0\n1\nt 0 0\n").unwrap();
    start_and_see_it_wait(&mut cluster, corrupt).await;
    cluster.resume_together(&[eligible, stale]).await;
    assert_eq!(read(&cluster, "t").await, expected(0..RECORDS));
    send(&cluster, "t", RECORDS..RECORDS + 1).await;
    cluster.stop(corrupt).await;
    cluster.resume(corrupt).await;
    cluster.wait_until_in_sync("t").await;
    cluster.stop_all_but(corrupt, "t").await;
    assert_eq!(read(&cluster, "t").await, expected(0..RECORDS + 1));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unclean_elections_lose_no_records_that_an_eligible_replica_has() {
    let (mut cluster, [corrupt, eligible, stale]) = crash_beside_an_eligible_replica("true").await;
    cluster.set_properties(corrupt, &[("replica.lag.time.max.ms", "600000")]);
    start_and_see_it_wait(&mut cluster, corrupt).await;
    cluster.resume_together(&[eligible, stale]).await;
    assert_eq!(read(&cluster, "t").await, expected(0..RECORDS));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_leads_and_the_loss_is_reported_until_the_journal_is_removed() {
    let mut cluster = TestCluster::start(1, &[("default.replication.factor", "1")]).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    send_singly(&cluster).await;
    cluster.kill_all().await;
    let left = corrupt_journal(cluster.path(1));
    cluster.resume(1).await;
    assert_eq!(read(&cluster, "t").await, expected(0..left));
    assert!(is_reported(&cluster, 1).await);
    for entry in fs::read_dir(cluster.path(1).join("log")).unwrap().flatten() {
        if entry.file_name().to_string_lossy().starts_with("corrupt-") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    eventually("the report ends", || async {
        (!is_reported(&cluster, 1).await).then_some(())
    })
    .await;
    cluster.stop_all().await;
}
