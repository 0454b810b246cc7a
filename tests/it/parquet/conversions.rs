//! A change of the format converts the existing segments.

use super::*;
use crate::recovery::{BROKER_RESOURCE, values_of};
use crate::remote::manifest_pages::TINY_SEGMENTS;

async fn wait_for_status(broker: &TestBroker, text: &str) {
    eventually(text, || async {
        broker.http_get("/tier/status").await.find(text)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_become_a_table_and_plain_again_with_the_same_batches() {
    let mut broker = start(&[]).await;
    let written = offloaded_history(&broker, SEGMENT, 1000).await;
    for format in [PARQUET, SEGMENT, PARQUET] {
        set(&broker, TOPIC_RESOURCE, "t", &[format]).await;
        assert!(batches(&mut broker.client().await, "t").await == written);
        converted(&broker, format).await;
        broker.kill().await;
        crate::server::restore::serve(&mut broker, "t").await;
        assert!(batches(&mut broker.client().await, "t").await == written);
        assert_eq!(offset_of(&broker, "t", timestamp(555)).await, 555);
        if format == PARQUET {
            expect_table(&broker.http_address(), "t", &records_of(&written)).await;
        }
    }
    delete_topic(&broker.address(), "t").await;
    eventually("the table leaves the bucket with its topic", || async {
        let has_metadata = crate::remote::compaction::has(&broker.path().join("remote/tables"), "");
        (objects(&broker, "log").is_empty() && !has_metadata).then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_of_a_topic_that_was_deleted_while_no_broker_published_leaves_the_bucket() {
    let mut broker = start(&[]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    broker.stop().await;
    let folder = broker.path().join("remote/tables").join("a".repeat(32));
    let hint = folder.join("metadata/version-hint.text");
    std::fs::create_dir_all(hint.parent().unwrap()).unwrap();
    std::fs::write(&hint, "1").unwrap();
    let foreign = folder.join("data.csv");
    std::fs::write(&foreign, "1").unwrap();
    crate::server::restore::serve(&mut broker, "t").await;
    eventually("the table is gone", || async {
        (!hint.exists()).then_some(())
    })
    .await;
    assert!(foreign.exists());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_in_pages_are_converted_in_both_directions() {
    let mut broker = start(&[]).await;
    let values = filled(&broker, "t", &TINY_SEGMENTS, 2000).await;
    for offset in [499, 999, 1499, 1989] {
        wait_for_offset(&broker, "t", LATEST_TIERED, offset).await;
    }
    eventually("a page is written", || async {
        objects(&broker, "page").pop()
    })
    .await;
    let all = records(&broker, "t").await;
    set(&broker, TOPIC_RESOURCE, "t", &[PARQUET]).await;
    converted(&broker, PARQUET).await;
    expect_table(&broker.http_address(), "t", &all[..1990]).await;
    set(&broker, TOPIC_RESOURCE, "t", &[SEGMENT]).await;
    converted(&broker, SEGMENT).await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_that_would_exceed_retention_bytes_is_rejected_and_deletes_nothing() {
    let mut broker = start(&[]).await;
    let values = filled(&broker, "t", &TABLE, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let limit = ("retention.bytes", "100000");
    set(&broker, TOPIC_RESOURCE, "t", &[limit, SEGMENT]).await;
    wait_for_status(&broker, "would exceed retention.bytes").await;
    assert_eq!(formats(&broker).1, 0);
    assert!(values_of(&broker, "t").await == values);
    set(
        &broker,
        TOPIC_RESOURCE,
        "t",
        &[("retention.bytes", "300000")],
    )
    .await;
    converted(&broker, SEGMENT).await;
    assert!(values_of(&broker, "t").await == values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_segment_does_not_grow_beyond_retention_bytes_as_a_parquet_file() {
    let mut broker = start(&[]).await;
    let configs = [&PROMPT[..], &[("retention.bytes", "500")]].concat();
    filled(&broker, "t", &configs, 0).await;
    crate::remote::compaction::write(&broker, "t", &["k=v"]).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1).await;
    set(&broker, TOPIC_RESOURCE, "t", &[PARQUET]).await;
    wait_for_status(&broker, "would exceed retention.bytes").await;
    assert_eq!(values_of(&broker, "t").await, ["v"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_segment_stays_and_is_named_while_the_others_are_converted() {
    let mut broker = start(&[]).await;
    filled(&broker, "t", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let mut paths = objects(&broker, "log");
    paths.sort();
    let mut bytes = std::fs::read(&paths[3]).unwrap();
    bytes[500] ^= 1;
    std::fs::write(&paths[3], bytes).unwrap();
    set(&broker, TOPIC_RESOURCE, "t", &[PARQUET]).await;
    wait_for_status(&broker, "another checksum").await;
    eventually("the table lacks only that segment", || async {
        let (_, tables) = request(&broker.http_address(), "GET /tier/tables", "").await;
        let missing = tables[0]["table"]["missing_offsets"].as_array()?;
        let offsets =
            |range: &Value| (range["start_offset"].as_i64(), range["end_offset"].as_i64());
        let missing = Vec::from_iter(missing.iter().map(offsets));
        (missing == [(Some(270), Some(360))] && tables[0]["table"]["rows"] == 900).then_some(())
    })
    .await;
    assert!(paths[3].exists());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_has_begun_can_read_its_files_until_their_retention_ends() {
    let mut broker = start(&[(FILE_RETENTION, "3600000")]).await;
    let written = offloaded_history(&broker, PARQUET, 300).await;
    let http = broker.http_address();
    let planned = eventually("the table is complete", || complete_table(&http, "t", 300)).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    crate::replica::log_starts::delete_records(&mut connection, "t", 0, 295).await;
    let all = records_of(&written);
    expect_table(&http, "t", &all[295..]).await;
    collect_a_plain_topic(&broker).await;
    let get = |url: &str| Some(std::fs::read(url.strip_prefix("file://")?).ok()?.into());
    let rows = rows_of(&planned, get).unwrap();
    assert!(rows.iter().map(|row| &row.record).eq(&all));

    set(&broker, BROKER_RESOURCE, "", &[(FILE_RETENTION, "0")]).await;
    eventually("only the last file and its metadata stay", || async {
        let list = planned["snapshots"][0]["manifest-list"].as_str()?;
        (formats(&broker) == (1, 0) && get(list).is_none()).then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_interval_takes_effect_on_a_running_broker() {
    const INTERVAL: &str = "strandline.table.interval.ms";
    let mut broker = start(&[(INTERVAL, "3600000")]).await;
    filled(&broker, "t", &TABLE, 0).await;
    let http = broker.http_address();
    eventually("the empty table is written", || async {
        let (status, _) = request(&http, "GET /iceberg/v1/namespaces/kafka/tables/t", "").await;
        (status == 200).then_some(())
    })
    .await;
    produce(&mut broker.client().await, "t", 1000, 200).await;
    offloaded(&mut broker.client().await, "t").await;
    assert_eq!(complete_table(&http, "t", 1).await, None);
    set(&broker, BROKER_RESOURCE, "", &[(INTERVAL, "100")]).await;
    assert_eq!(rows(&http, "t", 990).await.len(), 990);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_stays_until_the_next_version_of_its_table_is_due() {
    let mut broker = start(&[]).await;
    let all = records_of(&offloaded_history(&broker, PARQUET, 300).await);
    set(
        &broker,
        BROKER_RESOURCE,
        "",
        &[(QUICK_TABLES[0].0, "3600000")],
    )
    .await;
    // A new publisher writes once, and then waits for the whole interval.
    broker.stop().await;
    std::fs::remove_dir_all(broker.path().join("remote/tables")).unwrap();
    crate::server::restore::serve(&mut broker, "t").await;
    let http = broker.http_address();
    expect_table(&http, "t", &all).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    crate::replica::log_starts::delete_records(&mut connection, "t", 0, 300).await;
    eventually("the table is outdated", || async {
        let (_, tables) = request(&http, "GET /tier/tables", "").await;
        (tables[0]["is_outdated"] == true).then_some(())
    })
    .await;
    collect_a_plain_topic(&broker).await;
    expect_table(&http, "t", &all).await;
    broker.stop().await;
}

/// Plain segments that are released later show that the collector has had its chance.
async fn collect_a_plain_topic(broker: &TestBroker) {
    filled(broker, "probe", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "probe").await;
    delete_topic(&broker.address(), "probe").await;
    converted(broker, PARQUET).await;
}
