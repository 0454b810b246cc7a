//! Consumers and the table get the records that were written.

use strandline_tests::{Fault, SharedTier, TestCluster};

use super::*;
use crate::coordinators::transactions::{committed_values, producer};
use crate::remote::compaction::{COMPACT, becomes, keyed, write};
use crate::replica::log_starts::delete_records;

#[tokio::test(flavor = "multi_thread")]
async fn batches_of_every_codec_return_and_are_found_by_offset_and_by_time() {
    let mut broker = start(&[]).await;
    let written = offloaded_history(&broker, PARQUET, 1000).await;
    assert_eq!(formats(&broker).1, 0);
    let mut client = broker.client().await;
    assert!(batches(&mut client, "t").await == written);
    let all = records_of(&written);
    for number in [0, 9, 10, 333, 999] {
        let found = fetch_until_result(&mut client, "t", number as i64, 1).await;
        assert_eq!(found.unwrap()[0], all[number]);
        let found = client.list_offset("t", 0, timestamp(number) - 1).await;
        assert_eq!(found.unwrap(), number as i64);
    }
    assert_eq!(offset_of(&broker, "t", MAX_TIMESTAMP).await, 999);
    expect_table(&broker.http_address(), "t", &all).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_many_blocks_and_parts_survives_faults_of_the_store() {
    let s3 = S3Server::start().await;
    let configs = [&LARGE_SEGMENTS[..], &[PARQUET]].concat();
    let (mut broker, mut client) = tiered_on(&s3, &configs).await;
    s3.inject("PUT", ".log", 1, Fault::DropAfter);
    s3.inject("GET", ".log", 2, Fault::FlipBit);
    let mut values = Vec::new();
    for number in 0..300 {
        let mut value = vec![0; 100_000];
        rand::fill(&mut value[..]);
        let record = RecordToWrite {
            timestamp: timestamp(number),
            value: Some(value.into()),
            ..RecordToWrite::default()
        };
        values.extend(record.value.clone());
        let produced = client.produce("t", 0, Compression::None, &[record]).await;
        produced.unwrap();
    }
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1).await;
    assert_eq!(s3.count("PUT", ".log"), 3, "two parts, and one retry");
    let read = eventually("the store's bytes are right again", || async {
        let mut client = broker.client().await;
        fetch_until_result(&mut client, "t", 0, 1).await.ok()
    });
    assert_eq!(read.await[0].value.as_ref(), values.first());
    s3.heal();
    assert!(read_all(&mut client, "t", 0).await == values);
    assert_eq!(offset_of(&broker, "t", timestamp(222)).await, 222);
    assert_eq!(s3.open_uploads(), 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_has_the_committed_records_and_consumers_choose_their_isolation() {
    let mut broker = start(&[]).await;
    filled(&broker, "t", &[TIERED[0], PARQUET], 0).await;
    let address = broker.address();
    let (good, bad) = (producer(&address, "a", None), producer(&address, "b", None));
    let (good, bad) = (good.await, bad.await);
    good.begin_transaction().unwrap();
    bad.begin_transaction().unwrap();
    for (writer, line) in [(&good, "k=0"), (&bad, "k=1"), (&good, "k=2"), (&bad, "k=3")] {
        writer.send("t", Some(0), &keyed(line), 0).await.unwrap();
        writer.flush().await;
        // The markers are in a later segment than the first records.
        if line == "k=1" {
            set(&broker, TOPIC_RESOURCE, "t", &PROMPT[1..2]).await;
        }
    }
    bad.abort_transaction().await.unwrap();
    good.commit_transaction().await.unwrap();
    wait_for_offset(&broker, "t", LATEST, 6).await;
    let written = batches(&mut broker.client().await, "t").await;
    set(&broker, TOPIC_RESOURCE, "t", &PROMPT).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 6).await;
    assert_eq!(batches(&mut broker.client().await, "t").await, written);
    assert_eq!(committed_values(&address, "t", 0).await, ["0", "2"]);
    let all = records_of(&written);
    let committed = [all[0].clone(), all[2].clone()];
    expect_table(&broker.http_address(), "t", &committed).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_and_compacted_records_leave_the_table_and_the_bucket() {
    let mut broker = start(&[("log.cleaner.backoff.ms", "20")]).await;
    let configs = [
        TIERED[0],
        ("internal.segment.bytes", "1300"),
        TIERED[2],
        PARQUET,
    ];
    filled(&broker, "t", &configs, 0).await;
    let lines = Vec::from_iter((0..500).map(|number| format!("k{:04}={number:05}", number % 100)));
    write(&broker, "t", &lines).await;
    set(&broker, TOPIC_RESOURCE, "t", &PROMPT[1..2]).await;
    let http = broker.http_address();
    let all = records(&broker, "t").await;
    expect_table(&http, "t", &all).await;

    let mut connection = Connection::open(&broker.address()).await.unwrap();
    delete_records(&mut connection, "t", 0, 123).await;
    expect_table(&http, "t", &all[123..]).await;
    assert_eq!(records(&broker, "t").await, all[123..]);

    set(&broker, TOPIC_RESOURCE, "t", &COMPACT).await;
    expect_table(&http, "t", &all[400..]).await;
    eventually("the bucket has only live records", || async {
        let files = objects(&broker, "log").into_iter().flat_map(std::fs::read);
        let rows = files.flat_map(|file| table::rows_in(file.into()));
        (rows.count() == 100).then_some(())
    })
    .await;
    assert_eq!(records(&broker, "t").await, all[400..]);

    // A topic without a log start offset inside its records is compacted as well.
    filled(&broker, "u", &[&configs[..], &COMPACT].concat(), 0).await;
    write(&broker, "u", &lines).await;
    becomes(&broker, "u", &lines[400..]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_segments_of_two_leaders_overlap_and_the_table_has_each_record_once() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&QUICK_TABLES)).await;
    let configs = [TIERED[0], PARQUET, ("retention.ms", "-1")];
    let first = cluster.create_in_sync("t", &configs).await;
    let mut client = cluster.client(first).await;
    write_varied(&mut client, "t", 0..100).await;
    // The stopped followers keep these records in the active segment, and only the leader rolls it.
    let second = cluster.ids().into_iter().find(|id| *id != first).unwrap();
    cluster.stop(second).await;
    let mut admin = cluster.connection(first).await;
    let set_configs = crate::cluster::three_brokers::set_configs;
    set_configs(&mut admin, TOPIC_RESOURCE, "t", &PROMPT[1..2]).await;
    rows(&cluster.http_address(first), "t", 100).await;
    set_configs(
        &mut admin,
        TOPIC_RESOURCE,
        "t",
        &[("segment.ms", "86400000")],
    )
    .await;
    cluster.resume(second).await;
    write_varied(&mut client, "t", 100..200).await;
    cluster.wait_until_in_sync("t").await;
    let written = batches(&mut client, "t").await;
    let third = cluster.ids().into_iter().sum::<i32>() - first - second;
    cluster.stop(third).await;
    cluster
        .wait_for("t", "two replicas are in sync", |state| {
            state.isr.len() == 2
        })
        .await;
    cluster.resume(third).await;
    cluster.stop(first).await;
    let leader = cluster
        .wait_for("t", "another broker leads", |state| {
            state.leader > 0 && state.leader != first
        })
        .await
        .leader;
    let mut admin = cluster.connection(leader).await;
    set_configs(&mut admin, TOPIC_RESOURCE, "t", &PROMPT).await;
    expect_table(&cluster.http_address(leader), "t", &records_of(&written)).await;
    assert!(batches(&mut cluster.client(leader).await, "t").await == written);
    cluster.stop_all().await;
}
