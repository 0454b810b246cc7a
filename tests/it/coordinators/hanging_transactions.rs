//! A transaction whose marker is lost, or that its coordinator has lost: the leader ends it, with
//! its true result where that can be known.

use strandline_client::Producer;
use strandline_tests::{SharedTier, TestCluster};

use crate::coordinators::transactions::{
    committed_values, decided, ends, producer, record, send_position, settled_position,
};
use crate::remote::cold_lineage::elect_uncleanly;
use crate::*;

/// The protocol without an epoch for each transaction, and the newest one.
const OLD: Option<i16> = Some(0);
const NEW: Option<i16> = None;

/// Replicas do not flush before they acknowledge, so a power loss takes acknowledged records.
const UNFLUSHED: (&str, &str) = ("flush.messages", "9223372036854775807");
const ONE_NODE: [(&str, &str); 5] = [
    ("default.replication.factor", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

/// Begins a transaction with one record.
async fn begin(producer: &Producer, value: &str) {
    producer.begin_transaction().unwrap();
    let record = record(value);
    producer.send("t", Some(0), &record, 0).await.unwrap();
    producer.flush().await;
}

/// A producer with an open transaction, whose record is the transactional id.
async fn open(cluster: &TestCluster, id: &str, version: Option<i16>) -> Producer {
    let producer = producer(&cluster.bootstrap(), id, version).await;
    begin(&producer, id).await;
    producer
}

/// Removes the files of a stopped node's partition from the segment at `from` on.
fn lose_segments(cluster: &TestCluster, partition: &str, from: i64) {
    let log_dir = cluster.path(1).join("log");
    for entry in std::fs::read_dir(log_dir.join(partition)).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        if stem.and_then(|stem| stem.parse().ok()) >= Some(from) {
            std::fs::remove_file(path).unwrap();
        }
    }
    for file in ["recovery-point-offset-checkpoint", ".kafka_cleanshutdown"] {
        std::fs::remove_file(log_dir.join(file)).unwrap();
    }
}

/// The records that a `read_committed` consumer gets once no transaction is open.
async fn committed(cluster: &TestCluster) -> Vec<String> {
    let leader = cluster.wait_for("t", "a broker leads", |_| true).await;
    let address = cluster.address(leader.leader);
    decided(&address, "t", 0).await;
    // The consumer must get past every marker.
    let mut client = cluster.client(leader.leader).await;
    let last = [record("last")];
    let sent = client.produce("t", 0, Compression::None, &last).await;
    sent.unwrap();
    let mut values = eventually("the consumer reads to the end", || async {
        let values = committed_values(&address, "t", 0).await;
        values.ends_with(&["last".into()]).then_some(values)
    })
    .await;
    values.pop();
    values
}

async fn ended_transactions(cluster: &TestCluster, node: i32) -> usize {
    let page = cluster.http_get(node, "/metrics").await;
    let mut lines = page.lines();
    let count = lines.find_map(|line| line.strip_prefix("strandline_hanging_transactions_total "));
    count.unwrap().parse().unwrap()
}

#[derive(Clone, Copy, PartialEq)]
enum Loss {
    AllSegments,
    ActiveSegment,
}

/// Four transactions begin in remote segments, and the disk loses their markers. Returns the
/// producers with the records that were committed.
async fn lose_markers_behind_the_tier(
    tier: &SharedTier,
    loss: Loss,
) -> (TestCluster, Vec<Producer>, Vec<String>) {
    let mut cluster = TestCluster::start(1, &tier.properties(&ONE_NODE)).await;
    let mut client = cluster.client(1).await;
    let configs = [TIERED[0], TIERED[1], UNFLUSHED];
    client.create_topic("t", 1, &configs).await.unwrap();
    let transactions = [
        ("old commits", OLD),
        ("old aborts", OLD),
        ("new commits", NEW),
        ("new aborts", NEW),
    ];
    let mut producers = Vec::new();
    for (id, version) in transactions {
        producers.push(open(&cluster, id, version).await);
    }
    // Two full segments, and ten records in the active one.
    let plain = produce(&mut client, "t", 190, 200).await;
    for (producer, (id, _)) in producers.iter().zip(transactions) {
        if id.ends_with("commits") {
            producer.commit_transaction().await.unwrap();
        } else {
            producer.abort_transaction().await.unwrap();
        }
        // The coordinator forgets the result with the next transaction.
        producer.begin_transaction().unwrap();
        send_position(producer, "g", 1).await;
        producer.abort_transaction().await.unwrap();
    }
    let remote_end = 184;
    eventually("both segments are uploaded", || async {
        let mut client = cluster.client(1).await;
        let last = client.list_offset("t", 0, LATEST_TIERED).await.unwrap();
        (last + 1 == remote_end).then_some(())
    })
    .await;
    cluster.stop(1).await;
    let is_total = loss == Loss::AllSegments;
    lose_segments(&cluster, "t-0", if is_total { 0 } else { remote_end });
    cluster.resume(1).await;
    let mut expected = vec!["old commits".to_owned(), "new commits".to_owned()];
    let text = |value: &Bytes| String::from_utf8(value.to_vec()).unwrap();
    expected.extend(plain[..180].iter().map(text));
    (cluster, producers, expected)
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_are_open_at_the_end_of_the_remote_log_keep_their_results() {
    for loss in [Loss::AllSegments, Loss::ActiveSegment] {
        let tier = SharedTier::default();
        let (cluster, _, expected) = lose_markers_behind_the_tier(&tier, loss).await;
        assert_eq!(committed(&cluster).await, expected);
        eventually("all four are counted", || async {
            (ended_transactions(&cluster, 1).await == 4).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_transaction_of_a_producer_does_not_decide_the_one_that_lost_its_marker() {
    for loss in [Loss::AllSegments, Loss::ActiveSegment] {
        let tier = SharedTier::default();
        let (cluster, producers, mut expected) = lose_markers_behind_the_tier(&tier, loss).await;
        // Each producer ends its next transaction with the other result.
        let next = producers.iter().zip(0..).map(async |(producer, index)| {
            begin(producer, "next").await;
            if index % 2 == 0 {
                producer.abort_transaction().await.unwrap();
            } else {
                producer.commit_transaction().await.unwrap();
            }
        });
        futures::future::join_all(next).await;
        expected.extend(["next".to_owned(), "next".to_owned()]);
        assert_eq!(committed(&cluster).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclean_leader_ends_the_transactions_that_lost_their_markers_and_no_other() {
    let partitions = ("transaction.state.log.num.partitions", "3");
    let mut cluster = TestCluster::start_apart(3, &[partitions]).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    let (behind, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let committing = open(&cluster, "committed", NEW).await;
    let aborting = open(&cluster, "aborted", NEW).await;
    let unknown = open(&cluster, "result unknown", OLD).await;
    let ongoing = [
        open(&cluster, "old ongoing", OLD).await,
        open(&cluster, "new ongoing", NEW).await,
    ];
    cluster.stop(behind).await;
    committing.commit_transaction().await.unwrap();
    aborting.abort_transaction().await.unwrap();
    unknown.abort_transaction().await.unwrap();
    // The coordinator's last result is a commit in the same epoch, but of another transaction.
    begin(&unknown, "lost with the election").await;
    unknown.commit_transaction().await.unwrap();
    eventually("the markers are committed", || async {
        (ends(&cluster.address(leader), "t", 0).await == (3, 10)).then_some(())
    })
    .await;
    for (id, state) in [
        ("committed", "CompleteCommit"),
        ("aborted", "CompleteAbort"),
        ("result unknown", "CompleteCommit"),
    ] {
        await_state(&cluster, [leader, third], id, state).await;
    }
    cluster.stop(third).await;
    cluster.stop(leader).await;
    cluster.resume(behind).await;
    assert_eq!(elect_uncleanly(&cluster).await, behind);
    cluster.resume_together(&[leader, third]).await;
    eventually("three transactions are ended", || async {
        (ends(&cluster.address(behind), "t", 0).await == (3, 8)).then_some(())
    })
    .await;
    for producer in ongoing {
        producer.commit_transaction().await.unwrap();
    }
    let expected = ["committed", "old ongoing", "new ongoing"];
    assert_eq!(committed(&cluster).await, expected);
    assert_eq!(ended_transactions(&cluster, behind).await, 3);
}

/// Waits until the coordinator of `id`, which is one of `nodes`, reports a state.
async fn await_state(cluster: &TestCluster, nodes: [i32; 2], id: &str, state: &str) {
    let id = m::TransactionalId(strandline_wire::text(id));
    let request = m::DescribeTransactionsRequest::default().with_transactional_ids(vec![id]);
    eventually(state, || async {
        for node in nodes {
            let mut connection = cluster.connection(node).await;
            let response = connection.call(ApiKey::DescribeTransactions, 0, &request);
            let response: m::DescribeTransactionsResponse = response.await.unwrap();
            if response.transaction_states[0].transaction_state.as_str() == state {
                return Some(());
            }
        }
        None
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_its_coordinator_has_lost_is_aborted_with_its_committed_offsets() {
    let mut cluster = TestCluster::start(1, &ONE_NODE).await;
    let mut client = cluster.client(1).await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let own = open(&cluster, "committed", NEW).await;
    send_position(&own, "g", 1).await;
    own.commit_transaction().await.unwrap();
    begin(&own, "lost").await;
    send_position(&own, "g", 2).await;
    cluster.stop(1).await;
    lose_segments(&cluster, "__transaction_state-0", 0);
    cluster.resume(1).await;
    assert_eq!(committed(&cluster).await, ["committed"]);
    assert_eq!(settled_position(&cluster.address(1), "g").await, 1);
}
