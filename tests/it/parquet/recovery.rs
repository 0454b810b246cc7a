//! Scrubs, clones, restores and salvages of Parquet files.

use super::*;
use crate::recovery::scrub::scrub;
use crate::recovery::{ON_REQUEST, finish, lose, post, take_point};
use crate::remote::manifest_pages::TINY_SEGMENTS;
use crate::replica::log_starts::delete_records;
use crate::server::restore::{run, serve};

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_replaces_faulty_files_and_side_objects_from_the_local_log() {
    let mut broker = start(&[]).await;
    filled(&broker, "t", &[TIERED[0], TIERED[1], PARQUET], 0).await;
    write_varied(&mut broker.client().await, "t", 0..1500).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 1000).await;
    let all = records(&broker, "t").await;
    let mut paths = objects(&broker, "log");
    paths.sort();
    assert!(scrub(&broker, "GET").await.faults.is_empty());
    std::fs::remove_file(&paths[0]).unwrap();
    let mut bytes = std::fs::read(&paths[1]).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&paths[1], bytes).unwrap();
    for path in [
        &paths[2],
        &paths[2].with_extension("side"),
        &paths[3].with_extension("side"),
    ] {
        std::fs::remove_file(path).unwrap();
    }
    broker.stop().await;
    serve(&mut broker, "t").await;
    let report = scrub(&broker, "POST").await;
    assert_eq!(
        (report.faults.len(), report.unrepaired()),
        (5, 0),
        "{report:#?}"
    );
    let ranks = objects(&broker, "log").into_iter().map(|path| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        u64::from_str_radix(&name.rsplit('-').next().unwrap()[..12], 16).unwrap()
    });
    assert!(ranks.min() > Some(0), "a repair keeps the upload number");
    set(&broker, TOPIC_RESOURCE, "t", &PROMPT).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1500).await;
    expect_table(&broker.http_address(), "t", &all).await;
    assert!(records(&broker, "t").await == all);
    assert!(scrub(&broker, "GET").await.faults.is_empty());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_file_is_an_error_for_its_own_offsets() {
    let mut broker = start(&[]).await;
    let values = filled(&broker, "t", &TABLE, 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let path = objects(&broker, "log").into_iter().min().unwrap();
    let intact = std::fs::read(&path).unwrap();
    std::fs::write(
        &path,
        [&intact[..70], &[!intact[70]], &intact[71..]].concat(),
    )
    .unwrap();
    let mut client = broker.client().await;
    let error = fetch_until_result(&mut client, "t", 0, 1)
        .await
        .unwrap_err();
    let corrupt = strandline_wire::ErrorCode::CorruptMessage;
    assert!(
        matches!(error, ClientError::Broker { code, .. } if code == corrupt),
        "{error}"
    );
    assert!(read_all(&mut client, "t", 90).await == values[90..]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_has_a_table_of_its_own_and_outlives_the_conversion_of_its_source() {
    let mut broker = start(&[ON_REQUEST]).await;
    let written = offloaded_history(&broker, PARQUET, 500).await;
    post(&broker, "/tier/clone?topic=t&to=clone").await;
    set(&broker, TOPIC_RESOURCE, "t", &[SEGMENT]).await;
    eventually("the source is converted", || async {
        let (_, tables) = request(&broker.http_address(), "GET /tier/tables", "").await;
        (tables.as_array()?.len() == 1 && tables[0]["topic"] == "clone").then_some(())
    })
    .await;
    delete_topic(&broker.address(), "t").await;
    expect_table(&broker.http_address(), "clone", &records_of(&written)).await;
    assert!(batches(&mut broker.client().await, "clone").await == written);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_format_has_lost_its_effect_is_cloned_and_undeleted() {
    let mut broker = start(&[ON_REQUEST]).await;
    let values = filled(&broker, "t", &[TIERED[0], PARQUET], 10).await;
    let untiered = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    set(&broker, TOPIC_RESOURCE, "t", &untiered).await;
    take_point(&broker.http_address()).await;
    post(&broker, "/tier/clone?topic=t&to=clone").await;
    delete_topic(&broker.address(), "t").await;
    post(&broker, "/tier/undelete?topic=t").await;
    for topic in ["t", "clone"] {
        assert!(read_all(&mut broker.client().await, topic, 0).await == values);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_salvage_bring_back_the_records_and_the_table() {
    for is_salvage in [false, true] {
        let mut broker = start(&[ON_REQUEST]).await;
        let all = records_of(&offloaded_history(&broker, PARQUET, 500).await);
        take_point(&broker.http_address()).await;
        lose(&mut broker).await;
        if is_salvage {
            std::fs::remove_dir_all(broker.path().join("remote/restore-points")).unwrap();
            let side = objects(&broker, "side").into_iter().min().unwrap();
            std::fs::remove_file(side).unwrap();
        }
        run(&broker.settings(), |_| {}).await.unwrap();
        serve(&mut broker, "t").await;
        assert!(records(&broker, "t").await == all);
        let http = broker.http_address();
        let status = async || request(&http, "GET /tier/tables", "").await.1[0].take();
        assert_eq!(status().await["waits_for_restore"], !is_salvage);
        finish(&broker).await;
        expect_table(&http, "t", &all).await;
        assert_eq!(status().await["waits_for_restore"], false);
        broker.stop().await;
    }
}

/// A salvage marks all files for examination. A run without a limit would wait for the hung file.
#[tokio::test(flavor = "multi_thread")]
async fn a_run_examines_only_some_salvaged_files_before_it_rewrites_those_that_do_not_fit() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let configs = [&TINY_SEGMENTS[..], &[PARQUET]].concat();
    filled(&broker, "t", &configs, 2000).await;
    for offset in [499, 999, 1499, 1989] {
        wait_for_offset(&broker, "t", LATEST_TIERED, offset).await;
    }
    lose(&mut broker).await;
    s3.remove("restore-points/");
    run(&broker.settings(), |_| {}).await.unwrap();
    let keys = |suffix| Vec::from_iter(s3.keys().into_iter().filter(|key| key.ends_with(suffix)));
    let salvaged = keys(".log");
    let hang = strandline_tests::Fault::Hang;
    s3.inject("GET", &keys(".side")[195], u32::MAX, hang);
    serve(&mut broker, "t").await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    delete_records(&mut connection, "t", 0, 5).await;
    // The examination may have reached the hung file already, and a restart begins it again.
    broker.stop().await;
    serve(&mut broker, "t").await;
    eventually("the first file is rewritten", || async {
        keys(".log").into_iter().find(|key| !salvaged.contains(key))
    })
    .await;
    s3.heal();
    broker.stop().await;
}

/// A restore point keeps the faulty files in the bucket.
#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_takes_the_repaired_files() {
    let mut broker = start(&[ON_REQUEST]).await;
    let values = filled(&broker, "t", &[TIERED[0], TIERED[1], PARQUET], 1000).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 989).await;
    let paused = [("remote.log.copy.disable", "true")];
    set(&broker, TOPIC_RESOURCE, "t", &paused).await;
    take_point(&broker.http_address()).await;
    let faulty = objects(&broker, "log");
    for path in &faulty {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[100] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    let report = scrub(&broker, "POST").await;
    assert!(
        report.faults.len() >= 8 && report.unrepaired() == 0,
        "{report:#?}"
    );
    lose(&mut broker).await;
    assert!(faulty.iter().all(|path| path.exists()));
    std::fs::remove_dir_all(broker.path().join("remote/restore-points")).unwrap();
    run(&broker.settings(), |_| {}).await.unwrap();
    serve(&mut broker, "t").await;
    assert!(read_all(&mut broker.client().await, "t", 0).await[..990] == values[..990]);
    broker.stop().await;
}

/// A plain segment in its place would count against `retention.bytes`.
#[tokio::test(flavor = "multi_thread")]
async fn a_repaired_file_does_not_grow() {
    let mut broker = start(&[]).await;
    filled(&broker, "t", &[TIERED[0], TIERED[1], PARQUET], 1000).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 989).await;
    // No conversion hides the repair's own result.
    set(
        &broker,
        TOPIC_RESOURCE,
        "t",
        &[("remote.log.copy.disable", "true")],
    )
    .await;
    let stored = || -> u64 {
        let files = objects(&broker, "log")
            .into_iter()
            .flat_map(std::fs::metadata);
        files.map(|file| file.len()).sum()
    };
    let before = stored();
    std::fs::remove_file(objects(&broker, "log").into_iter().max().unwrap()).unwrap();
    let report = scrub(&broker, "POST").await;
    assert_eq!((report.faults.len(), report.unrepaired()), (1, 0));
    assert_eq!(stored(), before);
    broker.stop().await;
}
