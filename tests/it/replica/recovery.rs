//! Recovery of log directories after a crash.

use std::fs;
use std::path::PathBuf;

use crate::coordinators::transactions::{committed_values, producer, record};
use crate::*;

fn first_segment(broker: &TestBroker) -> PathBuf {
    broker.path().join(format!("log/t-0/{:020}.log", 0))
}

fn truncate(path: &Path, bytes: u64) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_len(bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_crashed_log_directory_has_the_records_of_its_journal() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let mut values = produce(&mut client, "t", 10, 100).await;
    let flushed_bytes = fs::metadata(first_segment(&broker)).unwrap().len();
    values.extend(produce(&mut client, "t", 10, 200).await);
    // The harness puts a copy in the directory's place.
    broker.kill().await;
    truncate(&first_segment(&broker), flushed_bytes);
    broker.resume().await;
    assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_point_above_the_log_end_does_not_outlive_a_start() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let mut values = produce(&mut client, "t", 10, 100).await;
    let kept_bytes = fs::metadata(first_segment(&broker)).unwrap().len();
    produce(&mut client, "t", 30, 100).await;
    broker.stop().await;
    // A crash between a follower's truncation and its checkpoint leaves these files.
    truncate(&first_segment(&broker), kept_bytes);
    fs::remove_file(broker.path().join("log/.kafka_cleanshutdown")).unwrap();
    broker.resume().await;
    broker.kill().await;
    // The second crash tears the next append.
    truncate(&first_segment(&broker), kept_bytes + 100);
    broker.resume().await;
    let mut client = broker.client().await;
    values.extend(produce(&mut client, "t", 10, 200).await);
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_stay_hidden_after_the_indexes_are_removed() {
    let mut broker = TestBroker::start(&[
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ])
    .await;
    let configs = [("internal.segment.bytes", "1024")];
    let mut client = broker.client().await;
    client.create_topic("t", 1, &configs).await.unwrap();
    let writer = producer(&broker.address(), "writer", None).await;
    let mut wanted = Vec::new();
    for number in 0..13 {
        let value = format!("{number:0400}");
        writer.begin_transaction().unwrap();
        writer.send("t", Some(0), &record(&value), 0).await.unwrap();
        writer.flush().await;
        if number % 3 == 0 {
            writer.commit_transaction().await.unwrap();
            wanted.push(value);
        } else {
            writer.abort_transaction().await.unwrap();
        }
    }
    assert_eq!(committed_values(&broker.address(), "t", 0).await, wanted);
    let directory = broker.path().join("log/t-0");
    for suffix in [".txnindex", "index"] {
        broker.stop().await;
        assert!(directory.join("transaction-index-checkpoint").exists());
        for entry in fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            if path.to_str().unwrap().ends_with(suffix) {
                fs::remove_file(path).unwrap();
            }
        }
        broker.resume().await;
        assert_eq!(committed_values(&broker.address(), "t", 0).await, wanted);
    }
    broker.stop().await;
}
