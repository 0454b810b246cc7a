//! A cluster loses all its disks, and its tiered topics are restored from the bucket.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use strandline_broker::restore::{RestoreError, RestoreOptions, RestoreReport, restore, undo};
use strandline_broker::settings::Settings;
use strandline_tests::{Fault, SharedTier, TestCluster, numbered};

use crate::remote::manifest_pages::{TINY_SEGMENTS, objects};
use crate::*;

pub(crate) async fn run(
    settings: &Settings,
    choose: impl FnOnce(&mut RestoreOptions),
) -> Result<RestoreReport, RestoreError> {
    let mut options = RestoreOptions::default();
    choose(&mut options);
    restore(settings, &options, &|_, _| {}).await
}

pub(crate) async fn error_of(settings: &Settings) -> String {
    run(settings, |_| {}).await.unwrap_err().to_string()
}

pub(crate) fn lose_disk(broker: &TestBroker) {
    fs::remove_dir_all(broker.path().join("log")).unwrap();
    let _ = fs::remove_dir_all(broker.settings().cache_dir);
}

/// A broker without its disk. The bucket has offsets 0 to 989 of `t`, in eleven segments.
async fn lost(mut broker: TestBroker) -> TestBroker {
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    produce(&mut client, "t", 1000, 200).await;
    assert_eq!(offloaded(&mut client, "t").await, 990);
    broker.stop().await;
    lose_disk(&broker);
    broker
}

pub(crate) async fn serve(broker: &mut TestBroker, topic: &str) -> Client {
    broker.resume().await;
    eventually("the partition has a leader", || async {
        let mut client = broker.client().await;
        client
            .list_offset(topic, 0, LATEST)
            .await
            .ok()
            .map(|_| client)
    })
    .await
}

fn values(numbers: std::ops::Range<usize>) -> Vec<Bytes> {
    numbers.map(|number| value_of(number, 200)).collect()
}

fn contents(broker: &TestBroker) -> BTreeMap<PathBuf, Vec<u8>> {
    let all = ["log", "side", "page"]
        .into_iter()
        .flat_map(|kind| objects(broker, kind));
    all.map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

fn bucket_of(archive: &str) -> TestBroker {
    let broker = TestBroker::prepare_tiered(&[("log.retention.ms", "1")]);
    let archive = format!(
        "{}/fixtures/formats/{archive}.tar.gz",
        env!("CARGO_MANIFEST_DIR")
    );
    let status = std::process::Command::new("tar")
        .args(["-xzf", &archive, "remote"])
        .current_dir(broker.path())
        .status();
    assert!(status.unwrap().success());
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_continues_its_log_and_can_be_restored_again() {
    let mut broker = lost(TestBroker::start_tiered(&[]).await).await;
    // The default retention would delete every record.
    broker.set_property("log.retention.ms", "1");
    broker.set_property("log.segment.bytes", "1048576");
    run(&broker.settings(), |_| {}).await.unwrap();
    let mut client = serve(&mut broker, "t").await;
    assert_eq!(
        client.list_offset("t", 0, timestamp(500)).await.unwrap(),
        500
    );
    let all = [values(0..990), produce(&mut client, "t", 200, 10_000).await].concat();
    let end = eventually("a new segment is uploaded", || async {
        let last = broker
            .client()
            .await
            .list_offset("t", 0, LATEST_TIERED)
            .await
            .unwrap();
        (last > 990).then_some(last as usize + 1)
    })
    .await;
    assert!(read_all(&mut client, "t", 0).await == all);
    broker.stop().await;
    assert!(
        error_of(&broker.settings())
            .await
            .contains("needs empty directories")
    );
    lose_disk(&broker);
    run(&broker.settings(), |_| {}).await.unwrap();
    let mut client = serve(&mut broker, "t").await;
    assert!(read_all(&mut client, "t", 0).await == all[..end]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bucket_of_every_released_level_is_restored_under_a_given_name() {
    for archive in ["level-1", "level-2"] {
        let mut broker = bucket_of(archive);
        let dry = run(&broker.settings(), |options| options.is_dry_run = true)
            .await
            .unwrap();
        assert_eq!(dry.topics[0].topic, dry.topics[0].id);
        assert!(dry.unusable_objects.is_empty() && !broker.path().join("log").exists());
        let pages = objects(&broker, "page").len();
        run(&broker.settings(), |options| {
            options.names = vec![format!("{}=named", dry.topics[0].id)];
        })
        .await
        .unwrap();
        assert_eq!(objects(&broker, "page").len(), pages + 1);
        let mut client = serve(&mut broker, "named").await;
        assert!(
            read_all(&mut client, "named", 0).await == values(0..1490),
            "{archive}"
        );
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_of_9169f6b_is_restored_under_its_topic_ids() {
    let mut broker = bucket_of("9169f6b-1-killed");
    let (report, stored) = (
        run(&broker.settings(), |_| {}).await.unwrap(),
        contents(&broker),
    );
    assert_eq!(report.topics.len(), 2);
    for topic in report.topics {
        let logs = stored.iter().filter(|(path, _)| {
            path.to_str().unwrap().contains(&topic.id) && path.extension().unwrap() == "log"
        });
        let mut batches: Bytes = logs.flat_map(|(_, bytes)| bytes.clone()).collect();
        let batches =
            kafka_protocol::records::RecordBatchDecoder::decode_all(&mut batches).unwrap();
        let expected: Vec<_> = batches
            .into_iter()
            .flat_map(|batch| batch.records)
            .map(|record| record.value.unwrap())
            .collect();
        let mut client = serve(&mut broker, &topic.id).await;
        assert!(
            read_all(&mut client, &topic.id, topic.partitions[0].start_offset).await == expected
        );
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_the_offsets_without_an_intact_log_object_are_lost() {
    let mut broker = lost(TestBroker::start_tiered(&[]).await).await;
    let [mut logs, mut sides] = ["log", "side"].map(|kind| objects(&broker, kind));
    logs.sort();
    sides.sort();
    for missing in [&logs[0], &logs[2], &sides[2], &sides[3], &logs[10]] {
        fs::remove_file(missing).unwrap();
    }
    fs::write(&sides[4], "not a side object").unwrap();
    fs::copy(&sides[1], &sides[5]).unwrap();
    fs::write(&logs[7], "truncated").unwrap();
    let before = contents(&broker);
    let report = run(&broker.settings(), |_| {}).await.unwrap();
    let lost = report.topics[0].partitions[0].lost.iter();
    let lost: Vec<_> = lost
        .map(|range| range.first_offset..=range.last_offset)
        .collect();
    assert_eq!(lost, [0..=89, 180..=269, 630..=719, 900..=989]);
    assert_eq!(report.unusable_objects.len(), 6, "{report:?}");

    let mut client = serve(&mut broker, "t").await;
    let last = client
        .fetch_bytes("t", 0, 900, 100_000, Duration::from_secs(10))
        .await
        .unwrap();
    let last = strandline_wire::batch::BatchHeader::decode(&last).unwrap();
    assert_eq!(
        (last.end_offset(), last.record_count),
        (990, 0),
        "a consumer reaches the end"
    );
    produce(&mut client, "t", 10, 200).await;
    let (mut offset, mut read) = (
        client.list_offset("t", 0, EARLIEST).await.unwrap(),
        Vec::new(),
    );
    while offset < 1000 {
        let records = client
            .fetch("t", 0, offset, 100_000, Duration::from_secs(10))
            .await
            .unwrap();
        offset = records
            .last()
            .unwrap_or_else(|| panic!("nothing at {offset}"))
            .offset
            + 1;
        read.extend(
            records
                .into_iter()
                .map(|record| (record.offset, record.value.unwrap())),
        );
    }
    let kept = (0..1000).filter(|offset| !lost.iter().any(|range| range.contains(offset)));
    assert!(
        read.into_iter()
            .eq(kept.map(|offset| (offset, value_of(offset as usize % 990, 200))))
    );
    assert_eq!(
        client.list_offset("t", 0, timestamp(200)).await.unwrap(),
        270
    );
    broker.stop().await;
    let after = contents(&broker);
    assert!(
        before
            .iter()
            .all(|(path, bytes)| after.get(path) == Some(bytes))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_store_stops_the_restore_and_the_same_command_resumes() {
    expected_errors::allow_failing_store();
    let s3 = S3Server::start().await;
    let mut broker = lost(TestBroker::start_on_s3(&s3.endpoint(), &[]).await).await;
    let puts = s3.count("PUT", "");
    run(&broker.settings(), |options| options.is_dry_run = true)
        .await
        .unwrap();
    s3.inject(
        "GET",
        ".side",
        u32::MAX,
        Fault::Error(403, "InvalidObjectState"),
    );
    let error = error_of(&broker.settings()).await;
    assert!(
        error.contains(".side") && error.contains("InvalidObjectState"),
        "{error}"
    );
    assert_eq!(s3.count("PUT", ""), puts);
    for object in [
        "restores/",
        "strandline-generation.json",
        "strandline-store.json",
    ] {
        s3.heal();
        s3.inject("PUT", object, u32::MAX, Fault::Forbidden);
        assert!(error_of(&broker.settings()).await.contains(object));
        assert!(
            broker
                .try_resume()
                .await
                .unwrap_err()
                .contains("unfinished restore")
        );
    }
    s3.heal();
    s3.inject("GET", ".side", 1, Fault::FlipBit);
    assert!(
        run(&broker.settings(), |_| {})
            .await
            .unwrap()
            .unusable_objects
            .is_empty()
    );
    let mut client = serve(&mut broker, "t").await;
    assert!(read_all(&mut client, "t", 0).await == values(0..990));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_cluster_owns_the_prefix_after_any_number_of_restores() {
    expected_errors::allow_lost_prefix();
    let tier = SharedTier::default();
    let prepare = || TestBroker::prepare(&tier.properties(&[]));
    assert!(
        error_of(&prepare().settings())
            .await
            .contains("no segment to restore")
    );
    let properties = tier.properties(&[("strandline.cluster.id", "old")]);
    let mut old = TestBroker::start(&properties).await;
    let mut client = old.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    assert!(
        error_of(&TestBroker::prepare(&properties).settings())
            .await
            .contains("strandline.cluster.id")
    );

    eventually("the bucket names the old cluster's listener", || async {
        let report = run(&prepare().settings(), |options| options.is_dry_run = true).await;
        report
            .unwrap()
            .warnings
            .pop()
            .filter(|warning| warning.contains("seems to be alive"))
    })
    .await;
    assert!(
        error_of(&prepare().settings())
            .await
            .contains(&old.address())
    );

    old.stop().await;
    let (one, two) = (prepare(), prepare());
    let (one, two) = (one.settings(), two.settings());
    let (one, two) = tokio::join!(run(&one, |_| {}), run(&two, |_| {}));
    assert!(one.is_err() || two.is_err());
    let any = prepare().settings();
    while undo(&any, &RestoreOptions::default()).await.is_ok() {}
    serve(&mut old, "t").await;
    let (mut replaced, mut new) = (prepare(), prepare());
    run(&replaced.settings(), |options| options.is_forced = true)
        .await
        .unwrap();
    assert!(
        error_of(&new.settings())
            .await
            .contains("has not started yet")
    );
    run(&new.settings(), |options| options.is_forced = true)
        .await
        .unwrap();
    assert!(
        replaced
            .try_resume()
            .await
            .unwrap_err()
            .contains("belongs to cluster")
    );

    // The old cluster still runs, and tries to delete everything.
    delete_topic(&old.address(), "t").await;
    eventually("the old cluster finds the new owner", || async {
        old.http_get("/metrics")
            .await
            .contains("strandline_remote_prefix_owned{store=\"\"} 0")
            .then_some(())
    })
    .await;
    old.stop().await;
    let mut client = serve(&mut new, "t").await;
    assert!(read_all(&mut client, "t", 0).await == values(0..990));
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_serve_the_bucket_of_one_and_outlive_the_restored_node() {
    let tier = SharedTier::default();
    let mut old =
        TestCluster::start(1, &tier.properties(&[("default.replication.factor", "1")])).await;
    let id = old.any();
    old.client(id)
        .await
        .create_topic("t", 1, &TINY_SEGMENTS)
        .await
        .unwrap();
    for batch in 0..5 {
        numbered::send(&old, "t", batch * 100..(batch + 1) * 100).await;
    }
    eventually("four segments are uploaded", || async {
        (old.client(id)
            .await
            .list_offset("t", 0, LATEST_TIERED)
            .await
            .unwrap()
            == 399)
            .then_some(())
    })
    .await;
    old.stop_all().await;

    let mut new = TestCluster::prepare(3, &tier.properties(&[]));
    run(&new.settings(2), |options| {
        options.replication_factor = Some(3);
    })
    .await
    .unwrap();
    new.resume(2).await;
    assert!(
        new.http_get(2, "/readyz")
            .await
            .contains("when 3 brokers are up")
    );
    let error = new
        .client(2)
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap_err();
    assert!(error.to_string().contains("restored cluster"), "{error}");
    new.stop(2).await;
    new.resume_together(&[1, 2, 3]).await;
    for id in [2, 1, 3] {
        new.wait_until_in_sync("t").await;
        new.stop(id).await;
        let end = numbered::read(&new, "t").await.len();
        numbered::send(&new, "t", end..end + 10).await;
        new.resume(id).await;
    }
    assert_eq!(numbered::read(&new, "t").await, numbered::expected(0..430));
    new.stop_all().await;
}
